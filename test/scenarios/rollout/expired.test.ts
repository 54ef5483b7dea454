import { existsSync, mkdirSync, readlinkSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { alive, begin, parsed, readyPods, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, listAt, mapAt, textAt } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 155 s
const NODES = ['cp1', 'cp2', 'cp3'];
const PODS = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
const WRITTEN = '/api/v1/namespaces/default/configmaps';
const DAY = 86_400;

/** Process ids of etcd's members. */
const members = (world: World) => NODES.map((node) => alive(world, node).pods['etcd']);

/** Ends all members at once and waits until their kubelets have started them again: old connections are gone then. */
async function restartEtcd(world: World, nodes: readonly string[] = NODES): Promise<void> {
  const before = members(world);
  for (const node of nodes) process.kill(alive(world, node).pods['etcd'] ?? 0, 'SIGKILL');
  const isNew = (node: string) => {
    const pid = alive(world, node).pods['etcd'];
    return pid !== 0 && pid !== before[NODES.indexOf(node)];
  };
  await eventually('etcd runs again', () => nodes.every(isNew));
}

async function write(world: World, name: string): Promise<void> {
  const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name }, data: { written: 'before' } };
  expect((await world.api().request(WRITTEN, { method: 'POST', body })).status).toBe(201);
}

const written = async (world: World, name: string) =>
  textAt((await world.api().request(`${WRITTEN}/${name}`)).body, 'data', 'written');

/**
 * As if the kubelet of a node had renewed its certificate by itself: a file of its own, and a link to it.
 * @returns whether that file is still what it uses
 */
function kubeletOwn(world: World, name: string): () => boolean {
  const node = world.node(name);
  const folder = join(node.root, 'var/lib/kubelet/pki');
  const current = join(folder, 'kubelet-client-current.pem');
  const pair = ['crt', 'key'].map((ending) => node.read(`/etc/kubernetes/pki/kubelet/client.${ending}`)).join('');
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'kubelet-client-2020-01-01-00-00-00.pem'), pair, { mode: 0o600 });
  symlinkSync('kubelet-client-2020-01-01-00-00-00.pem', current);
  return () => existsSync(current) && readlinkSync(current).includes('2020');
}

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'expired certificates of control-plane nodes',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);

    test('are reported by status', async () => {
      const world = given();
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await write(world, 'first');
      await world.age(-5 * DAY);
      await restartEtcd(world);

      const status = run(world.dir, ['status'], { status: 2 });
      expect(status.stdout.replace(/\s+/g, ' ')).toMatch(
        /error certificates of cp1, cp2 and cp3 have expired, the first 5 days ago: .* - etcd: .* what to do: `bootstrap apply` issues new ones.* do not remove etcd members or data/,
      );
      expect(status.stdout).not.toContain('rollback');
    });

    test('are not renewed if the cluster file has other changes, or only on some nodes', () => {
      const world = given();
      const before = members(world);
      world.clusterFile({ etcd: { local: { extraArgs: { 'heartbeat-interval': '200' } } } });
      const { stderr } = run(world.dir, ['apply', '--yes'], { status: 76 });
      expect(stderr).toMatch(
        /certificates of cp1, cp2, cp3 have expired \(etcd\/.*\), but other files would change too: cp1: \/etc\/kubernetes\/manifests\/etcd\.yaml/,
      );
      expect(stderr).toContain('renew them first: `bootstrap certs renew --apply`');
      world.clusterFile();
      const one = run(world.dir, ['apply', '--yes', '--node', 'cp2'], { status: 64 });
      expect(one.stderr).toContain('certificates have also expired on cp1, cp3');
      expect(members(world)).toEqual(before);
    });

    test('are renewed by one command, even if it is interrupted; no pod restarts and no data is lost', async () => {
      const world = given();
      const before = members(world);
      const first = begin(world.dir, ['apply', '--yes']);
      await first.says(/ installed/);
      await first.kill();
      expect(first.said().replace(/\s+/g, ' ')).toMatch(
        /expired certificates of cp1, cp2, cp3: .*etcd\/peer, etcd\/server.* order in parallel: cp1, cp2, cp3 \(etcd members with new certificates .* etcd 3 members, 2 needed, none healthy now; none restarts/,
      );
      run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(members(world)).toEqual(before);
      expect(await written(world, 'first')).toBe('before');
      await write(world, 'second');
    });

    test('are also renewed while the cluster is running or one node has valid certificates; a kubelet replaces its own', async () => {
      const world = given();
      const own = kubeletOwn(world, 'cp2');
      await world.age(-5 * DAY, (path) => !path.startsWith('nodes/cp1/'));
      const before = NODES.map((node) => alive(world, node).pods);
      const json = parsed(run(world.dir, ['plan', '-o', 'json'], { status: 2 }));
      expect(textAt(json, 'mode')).toBe('renewal');
      expect(
        Object.entries(mapAt(json, 'expired')).map(([node, expired]) => [node, textAt(expired, 'kubelet')]),
      ).toEqual([
        ['cp2', 'own'],
        ['cp3', 'delivered'],
      ]);
      for (const node of listAt(json, 'nodes').filter((each) => textAt(each, 'node') !== 'cp1')) {
        expect(listAt(node, 'pods')).toEqual([]);
        expect(at(node, 'kubelet')).toEqual({ action: 'restart', why: ['its client certificate has expired'] });
      }
      run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(NODES.map((node) => alive(world, node).pods)).toEqual(before);
      expect(own()).toBe(false);
      expect(await written(world, 'second')).toBe('before');
    });

    test('are renewed one node at a time if a quorum of nodes has valid certificates', async () => {
      const world = given();
      await world.age(-5 * DAY, (path) => path.startsWith('nodes/cp3/'));
      await restartEtcd(world, ['cp3']);
      const before = members(world);
      const { stderr } = run(world.dir, ['apply', '--yes'], { status: 0 });
      // so it does where it rolls; together none is to be seen
      expect(stderr.replace(/\s+/g, ' ')).toContain('3 members, 2 needed, 2 healthy, none restarts');
      expect(members(world)).toEqual(before);
      const { stdout } = run(world.dir, ['status']);
      expect(stdout).toMatch(/\nNo problems found\.\n$/);
      expect(await readyPods(world)).toEqual(PODS.flatMap((pod) => NODES.map((node) => `${pod}-${node}`)).sort());
    });

    test('are not reported for the nodes if only the certificates of the cluster directory have expired', async () => {
      const world = given();
      await world.age(-5 * DAY, (path) => !path.startsWith('nodes/'));
      const before = NODES.map((node) => alive(world, node).pods);
      expect(run(world.dir, ['status'], { status: 0 }).stdout).toMatch(/\nNo problems found\.\n$/);
      run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(NODES.map((node) => alive(world, node).pods)).toEqual(before);
    });
  },
);
