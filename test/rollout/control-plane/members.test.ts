import fc from 'fast-check';
import { expect, test } from 'vitest';
import type { ManagedNode } from '../../../src/health/managed-node.ts';
import { etcdSetting } from '../../../src/health/process.ts';
import type { EtcdMemberView } from '../../../src/health/quorum.ts';
import { makeNodeFiles, type NodeFile } from '../../../src/node-files/node-files.ts';
import { runningWith } from '../../../src/rollout/changes/running.ts';
import {
  memberChanges,
  memberSteps,
  NO_MEMBER_CHANGES,
  withFirstFlags,
} from '../../../src/rollout/control-plane/members.ts';
import type { Survey } from '../../../src/rollout/survey.ts';
import { UNTOLD } from '../../support/member-fixtures.ts';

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

const wanted = (names: readonly string[]) => ({
  controlPlane: names.map((name) => ({ name, fileSet: bundleOf(name) }) as ManagedNode),
  nodes: names,
  chosen: new Set(names),
});

test('for any sequence of cluster files and any minority of lost disks, there is always a quorum, and the final members match the file', () => {
  const sizes = fc.constantFrom(1, 3, 5);
  const pick = fc
    .tuple(sizes, fc.shuffledSubarray(MACHINES, { minLength: 7 }))
    .map(([size, all]) => all.slice(0, size));
  fc.assert(
    fc.property(pick, pick, fc.nat(), (before, after, seed) => {
      const lost = before.slice(0, seed % Math.ceil(before.length / 2));
      const data = new Set(before.filter((name) => !lost.includes(name)));
      const found = seen({ members: before, up: new Set(before), data });
      const changes = memberChanges(wanted(after), found);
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
      const flags = withFirstFlags(wanted(after).controlPlane, changes, found);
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
  expect(() => memberChanges(wanted(['cp1', 'cp2', 'cp4']), seen(three))).toThrow(
    /^cp4 has etcd data, but is no longer a member/,
  );
  const lost = { ...three, data: new Set(['cp1']) };
  expect(memberChanges(wanted(['cp1', 'cp2', 'cp3']), seen(lost))).toEqual(NO_MEMBER_CHANGES);
});

test('a member that runs at a different address than the others expect is reported, unless its manifest changes anyway', () => {
  const names = ['cp1', 'cp2', 'cp3'];
  const found = seen({ members: names, up: new Set(names), data: new Set(names) });
  const { members } = found.view.etcd;
  const moved = members.map((member) =>
    member.name === 'cp2' ? { ...member, peerUrls: ['https://10.0.0.99:2380'] } : member,
  );
  const after = { ...found, view: { ...found.view, etcd: { ...found.view.etcd, members: moved } } };
  const changes = memberChanges(wanted(names), after);
  expect(changes).toMatchObject({ misplaced: ['cp2'], dead: [], joining: [], leaving: [] });
  expect(memberSteps(changes, moved)).toMatchObject([{ kind: 'moves', name: 'cp2', voters: 3, up: 3 }]);
  expect(memberChanges(wanted(names), found).misplaced).toEqual([]);
  const elsewhere = new Map(found.nodes).set('cp2', {
    ...found.nodes.get('cp2'),
    running: runningWith(bundleOf('cp9')),
  } as never);
  expect(memberChanges(wanted(names), { ...after, nodes: elsewhere }).misplaced).toEqual([]);
});
