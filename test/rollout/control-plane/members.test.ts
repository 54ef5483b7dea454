import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import type { EtcdMemberView } from '../../../src/health/etcd/quorum.ts';
import { makeNodeFiles, type NodeFile } from '../../../src/node-files/node-files.ts';
import { etcdSetting } from '../../../src/render/manifests/process.ts';
import {
  memberChanges,
  memberSteps,
  movedMember,
  outsiders,
  withInitialClusterFlags,
} from '../../../src/rollout/control-plane/members.ts';
import type { Survey } from '../../../src/rollout/survey.ts';
import { desiredMembers } from '../../../src/rules/desired-members.ts';
import { runningWith } from '../../../src/rules/running.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { UNTOLD } from '../../support/member-fixtures.ts';
import { printed } from '../../support/printed.ts';

const MACHINES = ['cp1', 'cp2', 'cp3', 'cp4', 'cp5', 'cp6', 'cp7'];
const urlOf = (name: string) => `https://10.0.0.1${name.slice(2)}:2380`;

const manifest = (name: string): NodeFile => ({
  path: '/etc/kubernetes/manifests/etcd.yaml',
  content: Buffer.from(`apiVersion: v1
kind: Pod
metadata: {name: etcd, annotations: {bootstrap/inputs-digest: a}}
spec:
  containers:
  - name: etcd
    command: [etcd, --name=${name}, --initial-advertise-peer-urls=${urlOf(name)}, --initial-cluster=x=https://x:2380]
`),
  mode: 0o600,
  owner: 'root:root',
  sensitive: false,
  effect: { kind: 'manifest', pod: 'etcd' },
});

const bundleOf = (name: string) => makeNodeFiles(name, [], [manifest(name)]);

/** A simulated cluster: its etcd members, which of them run, and which have data. */
interface Model {
  readonly members: readonly string[];
  readonly up: ReadonlySet<string>;
  readonly data: ReadonlySet<string>;
}

function seen({ members, up, data }: Model) {
  const isUp = (name: string) => up.has(name) && data.has(name);
  const healthy = members.filter(isUp);
  const hasQuorum = healthy.length > members.length / 2;
  const views = members.map(
    (name): EtcdMemberView => ({
      ...UNTOLD,
      name,
      id: name.slice(2),
      voter: true,
      learner: false,
      lag: 0,
      dbSize: 0,
      alarms: [],
      healthy: hasQuorum && isUp(name),
      leader: hasQuorum && name === healthy[0],
      peerUrls: [urlOf(name)],
    }),
  );
  const facts = (name: string) => ({ etcdData: data.has(name) ? ['/var/lib/etcd'] : [] });
  return {
    nodes: new Map(
      MACHINES.map((name) => [name, { facts: facts(name), contents: new Map(), running: runningWith(bundleOf(name)) }]),
    ),
    view: { etcd: { members: views, leader: hasQuorum ? healthy[0] : undefined, answering: new Set(healthy) } },
  } as unknown as Pick<Survey, 'nodes' | 'view'>;
}

const desired = (names: readonly string[]) => ({
  controlPlane: names.map((name) => ({ name, fileSet: bundleOf(name) }) as ManagedNode),
  nodes: names,
  chosen: new Set(names),
});

test('for any sequence of cluster files and any minority of lost disks, there is always a quorum, and the final members match the file', async () => {
  const sizes = fc.constantFrom(1, 3, 5);
  const pick = fc
    .tuple(sizes, fc.shuffledSubarray(MACHINES, { minLength: 7 }))
    .map(([size, all]) => all.slice(0, size));
  await fc.assert(
    fc.property(pick, pick, fc.nat(), (before, after, seed) => {
      const lost = before.slice(0, seed % Math.ceil(before.length / 2));
      const data = new Set(before.filter((name) => !lost.includes(name)));
      const found = seen({ members: before, up: new Set(before), data });
      const changes = memberChanges(desired(after), found);
      const steps = memberSteps(changes, found.view.etcd.members);
      const members = new Set(before);
      for (const { kind, name, voters, needed, up } of steps) {
        if (kind === 'joins') members.add(name);
        else members.delete(name);
        expect(voters).toBe(members.size);
        expect(up).toBeGreaterThanOrEqual(needed);
      }
      expect([...members].sort()).toEqual([...after].sort());
      // etcd does not start if this list differs from its members at that time
      const flags = withInitialClusterFlags(desired(after).controlPlane, changes, found);
      const there = new Set(before.filter((name) => !changes.dead.some((member) => member.name === name)));
      for (const { node } of changes.joining) {
        there.add(node);
        const own = flags.find(({ name }) => name === node);
        const process = own && runningWith(own.fileSet).processes.get('etcd');
        const cluster = process && etcdSetting(process, 'initial-cluster');
        expect(cluster?.split(',').sort()).toEqual([...there].map((name) => `${name}=${urlOf(name)}`).sort());
        expect(process && etcdSetting(process, 'initial-cluster-state')).toBe('existing');
      }
    }),
  );
});

test('a removed member does not return with its old data, and the membership does not change without a quorum', () => {
  const all = new Set(MACHINES);
  const three = { members: ['cp1', 'cp2', 'cp3'], up: all, data: new Set(['cp1', 'cp2', 'cp3', 'cp4']) };
  expect(() => memberChanges(desired(['cp1', 'cp2', 'cp4']), seen(three))).toThrow(
    /^cp4 has etcd data, but is no longer a member/,
  );
  const lost = { ...three, data: new Set(['cp1']) };
  expect(memberChanges(desired(['cp1', 'cp2', 'cp3']), seen(lost))).toEqual({
    dead: [],
    joining: [],
    leaving: [],
    misplaced: [],
  });
  expect(outsiders(desired(['cp4']).controlPlane, seen({ ...three, up: new Set() }))).toEqual([]);
  const refusal = (...names: readonly string[]) => {
    try {
      return memberChanges(desired(names), seen({ ...three, data: all }));
    } catch (error) {
      return error instanceof BootstrapError && `${error.message} | ${error.hint}`;
    }
  };
  expect(printed(refusal('cp1', 'cp4'))).toMatch(/its old data \| `bootstrap nodes replace cp4` .* adds a new member$/);
  expect(printed(refusal('cp4', 'cp5'))).toMatch(
    /^cp4 and cp5 have .* are .* their old data \| `bootstrap recover` .* new members$/,
  );
});

test('a member that runs at a different address than the others expect is reported, unless its manifest changes anyway', () => {
  const names = ['cp1', 'cp2', 'cp3'];
  const found = seen({ members: names, up: new Set(names), data: new Set(names) });
  const { members } = found.view.etcd;
  const moved = members.map((member) =>
    member.name === 'cp2' ? { ...member, peerUrls: ['https://10.0.0.99:2380'] } : member,
  );
  const after = { ...found, view: { ...found.view, etcd: { ...found.view.etcd, members: moved } } };
  const changes = memberChanges(desired(names), after);
  expect(changes).toMatchObject({ misplaced: ['cp2'], dead: [], joining: [], leaving: [] });
  expect(memberSteps(changes, moved)).toMatchObject([{ kind: 'moves', name: 'cp2', voters: 3, up: 3 }]);
  expect(memberChanges(desired(names), found).misplaced).toEqual([]);
  const elsewhere = new Map(found.nodes).set('cp2', {
    ...found.nodes.get('cp2'),
    running: runningWith(bundleOf('cp9')),
  } as never);
  expect(memberChanges(desired(names), { ...after, nodes: elsewhere }).misplaced).toEqual([]);
});

describe('with three members and a fourth machine', () => {
  const [THREE, FOUR] = [MACHINES.slice(0, 3), MACHINES.slice(0, 4)];
  type Found = ReturnType<typeof seen>;
  const running = (members: readonly string[], up = members, data = up) =>
    seen({ members, up: new Set(up), data: new Set(data) });
  const withEtcd = (found: Found, etcd: Partial<Found['view']['etcd']>): Found => ({
    ...found,
    view: { ...found.view, etcd: { ...found.view.etcd, ...etcd } },
  });
  const changed = (found: Found, name: string, change: Partial<EtcdMemberView>) =>
    withEtcd(found, {
      members: found.view.etcd.members.map((one) => (one.name === name ? { ...one, ...change } : one)),
    });
  const LEARNER = changed(running(FOUR), 'cp4', { learner: true, voter: false });
  const UNSTARTED = changed(running(FOUR, THREE), 'cp4', { name: '', learner: true, voter: false });
  const ADDED = 'joins cp4 4/4: it was already added';

  test.each<[string, ReturnType<typeof desired>, Found, readonly string[]]>([
    ['a learner goes on joining', desired(FOUR), LEARNER, [ADDED]],
    ['so does one that has not started', desired(FOUR), UNSTARTED, [ADDED]],
    [
      'and one that was added as a voter',
      desired(FOUR),
      changed(running(FOUR, THREE), 'cp4', { name: '' }),
      ['joins cp4 4/5: it was already added'],
    ],
    [
      'it joins before the others',
      desired(['cp5', ...FOUR, 'cp6']),
      UNSTARTED,
      [ADDED, 'joins cp5 5/5: it is not a member yet', 'joins cp6 6/6: it is not a member yet'],
    ],
    [
      'a learner that is not wanted is removed at once',
      desired(THREE),
      LEARNER,
      ['leaves cp4 3/3: it is not in the cluster file, and does not respond'],
    ],
    [
      'a healthy voter leaves last',
      desired(['cp1', 'cp2', 'cp4']),
      running(THREE),
      ['joins cp4 4/4: it is not a member yet', 'leaves cp3 3/3: it is not in the cluster file'],
    ],
    [
      'a member without data is replaced',
      desired(THREE),
      running(THREE, ['cp1', 'cp2']),
      ['leaves cp3 2/2: its data is lost', 'joins cp3 3/3: it is not a member yet'],
    ],
    [
      'so is a learner that has lost its data',
      desired(FOUR),
      changed(running(FOUR, THREE), 'cp4', { learner: true, voter: false }),
      ['leaves cp4 3/3: its data is lost', 'joins cp4 4/4: it is not a member yet'],
    ],
    ['one that is only down is not', desired(THREE), running(THREE, ['cp1', 'cp2'], THREE), []],
    [
      'nor one that responds',
      desired(THREE),
      withEtcd(running(THREE, ['cp1', 'cp2']), { answering: new Set(THREE) }),
      [],
    ],
    ['a node that is not chosen does not join', { ...desired(FOUR), chosen: new Set(THREE) }, running(THREE), []],
    ['no member leaves while a node is not chosen', { ...desired(THREE), chosen: new Set(['cp1']) }, running(FOUR), []],
    ['or unreachable', { ...desired(THREE), controlPlane: desired(['cp1', 'cp2']).controlPlane }, running(THREE), []],
    [
      'a member is recognized by one of its addresses',
      desired(FOUR),
      changed(UNSTARTED, '', { peerUrls: ['https://x:2380', urlOf('cp4')] }),
      [ADDED],
    ],
    [
      'nothing is concluded about a node that was not read',
      desired(THREE),
      { ...changed(running(THREE), 'cp2', { peerUrls: ['https://x:2380'] }), nodes: new Map() },
      [],
    ],
  ])('%s', (_, request, found, expected) => {
    const steps = memberSteps(memberChanges(request, found), found.view.etcd.members);
    expect(steps.map(({ kind, name, up, voters, why }) => `${kind} ${name} ${up}/${voters}: ${why}`)).toEqual(expected);
  });

  test('a new member lists those that were already added once, and one that has started keeps its flags', () => {
    const clusters = (names: readonly string[], found: Found) =>
      withInitialClusterFlags(desired(names).controlPlane, memberChanges(desired(names), found), {
        ...found,
        nodes: new Map(),
      }).map(({ fileSet }) => {
        const process = runningWith(fileSet).processes.get('etcd');
        return process && etcdSetting(process, 'initial-cluster')?.replace(/=[^,]*/g, '');
      });
    expect(clusters(FOUR, LEARNER)).toEqual(['x', 'x', 'x', 'x']);
    const five = changed(changed(running(MACHINES.slice(0, 5), THREE), 'cp4', { name: '' }), 'cp5', { name: '' });
    expect(clusters(MACHINES.slice(0, 6), five).slice(3)).toEqual([
      'cp1,cp2,cp3,cp4,cp5',
      'cp1,cp2,cp3,cp4,cp5',
      'cp1,cp2,cp3,cp4,cp5,cp6',
    ]);
  });

  test('a single member needs no new address, a member has the name in its manifest, and an external etcd has none', () => {
    const node = { name: 'node1', fileSet: bundleOf('cp1') } as ManagedNode;
    expect(movedMember(node, changed(running(['cp1']), 'cp1', { peerUrls: [] }).view.etcd.members)).toBeUndefined();
    expect(desiredMembers(node)).toMatchObject([{ node: 'node1', entries: [`cp1=${urlOf('cp1')}`] }]);
    const content = Buffer.from(
      manifest('cp1')
        .content.toString()
        .replace(/--initial-advertise[^,]*/, '"$&, https://b:2380"'),
    );
    const twice = { ...node, fileSet: makeNodeFiles('node1', [], [{ ...manifest('cp1'), content }]) };
    expect(desiredMembers(twice)).toMatchObject([{ peerUrls: [urlOf('cp1'), 'https://b:2380'] }]);
    const external = { ...node, fileSet: makeNodeFiles('node1', [], []) };
    expect(desiredMembers(external)).toEqual([]);
  });
});

test('the learner for a new machine does not hide the data of the old one', () => {
  const names = ['cp1', 'cp2', 'cp3'];
  const { nodes, view } = seen({ members: names, up: new Set(['cp1', 'cp2']), data: new Set(names) });
  const changes = (name: string, replaced: string) => {
    const members = view.etcd.members.map((each) =>
      each.id === '3' ? { ...each, name, learner: true, voter: false } : each,
    );
    return memberChanges(
      { ...desired(names), replaced },
      { nodes, view: { ...view, etcd: { ...view.etcd, members } } },
    );
  };
  expect(() => changes('', 'cp3')).toThrow('cp3 has etcd data, but is no longer a member');
  expect(changes('cp3', 'cp3').joining).toHaveLength(1);
  expect(changes('', 'cp2').joining).toHaveLength(1);
});
