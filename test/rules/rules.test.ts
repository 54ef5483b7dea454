import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { parsePath } from '../../src/config/merge/set-option.ts';
import type { ClusterChange } from '../../src/rollout/evidence/cluster-change.ts';
import { rejectionsOf } from '../../src/rollout/evidence/evidence.ts';
import { rejectAll } from '../../src/rules/reject-changes.ts';
import { suggest } from '../../src/util/advice.ts';
import type { Json } from '../../src/util/json.ts';
import { changed, type State, type States, startStates } from '../support/field-changes.ts';
import { SITES } from '../support/field-samples.ts';
import { objectsServer } from '../support/objects-server.ts';
import { apiOf, changeBetween } from './change.ts';

const ISSUER = 'spec.apiServer.extraArgs.service-account-issuer';
const ISSUERS = ['https://kubernetes.default.svc.cluster.local', 'https://tokens.example.com'];

describe('a change', () => {
  let states: States;
  beforeAll(async () => {
    states = await startStates(SITES.plain);
  });
  afterAll(() => states.end());
  const state = (...changes: readonly (readonly [path: string, value: Json])[]): Promise<State> =>
    states.next(changes.reduce<Json>((now, [path, value]) => changed(now, parsePath(path), value), states.document));
  const fields = async (change: ClusterChange) => [...new Set((await rejectionsOf(change)).map(({ field }) => field))];
  /** The first control-plane node already has the change, the others do not. */
  const halfWay = (from: State, to: State, desired: State): ClusterChange => {
    const [was, is] = [changeBetween(from, desired), changeBetween(to, desired)];
    const controlPlane = was.controlPlane.map((controlPlaneNode, i) =>
      i === 0 ? (is.controlPlane[0] ?? controlPlaneNode) : controlPlaneNode,
    );
    return { ...was, controlPlane, running: new Map(controlPlane.map(({ node, now }) => [node, now])) };
  };

  test('may be continued or reverted if some control-plane nodes already have it', async () => {
    const { first } = states;
    const other = await state(
      [ISSUER, 'https://tokens.example.com'],
      ['spec.apiServer.extraArgs.etcd-prefix', '/other'],
    );
    expect(await fields(changeBetween(first, other))).toContain(ISSUER);
    expect(await fields(halfWay(first, other, other))).toEqual([]);
    expect(await fields(halfWay(first, other, first))).toEqual([]);
  });

  test('is allowed if it reverts something that was never confirmed', async () => {
    const change = changeBetween(await state(['spec.etcd.local.dataDir', '/var/lib/other']), states.first);
    const controlPlane = change.controlPlane.map((controlPlaneNode) => ({ ...controlPlaneNode, isRollback: true }));
    expect(await fields(change)).toEqual(['spec.etcd.local.dataDir']);
    expect(await fields({ ...change, controlPlane })).toEqual([]);
  });

  test('is allowed if the issuer of tokens is replaced step by step', async () => {
    const both = await state([ISSUER, ISSUERS]);
    const turned = await state([ISSUER, ISSUERS.toReversed()]);
    const last = await state([ISSUER, ISSUERS.slice(1)]);
    expect(await fields(changeBetween(states.first, both))).toEqual([]);
    expect(await fields(changeBetween(both, turned))).toEqual([]);
    expect(await fields(changeBetween(turned, last))).toEqual([]);
    expect(await fields(changeBetween(both, last))).toEqual([ISSUER]);
  });

  test('is allowed if the etcd manifest was removed and is restored', async () => {
    const change = changeBetween(states.first, states.first);
    const controlPlane = change.controlPlane.map((controlPlaneNode) => {
      const processes = new Map([...controlPlaneNode.now.processes].filter(([name]) => name !== 'etcd'));
      return { ...controlPlaneNode, now: { ...controlPlaneNode.now, processes }, etcdData: ['/var/lib/etcd'] };
    });
    const running = new Map(controlPlane.map(({ node, now }) => [node, now]));
    expect(await fields({ ...change, controlPlane, running })).toEqual([]);
  });

  test('is allowed if an API server connects to its local etcd with a different name', async () => {
    const named = await state(['spec.apiServer.extraArgs.etcd-servers', 'https://localhost:2379']);
    expect(await fields(changeBetween(states.first, named))).toEqual([]);
    expect(await fields(changeBetween(named, states.first))).toEqual([]);
  });

  test('is allowed if a control-plane node gets a different address', async () => {
    const moved = await state(['spec.nodes[1].addresses', ['10.0.0.19']]);
    expect(await fields(changeBetween(states.first, moved))).toEqual([]);
  });

  test('is allowed if it fixes a member with the wrong data directory', async () => {
    const wrong = await state(['spec.etcd.local.dataDir', '/var/lib/wrong']);
    const change = changeBetween(wrong, states.first);
    const controlPlane = change.controlPlane.map((controlPlaneNode) => ({
      ...controlPlaneNode,
      etcdData: ['/var/lib/etcd'],
    }));
    const dead = new Set(['cp1', 'cp2', 'cp3']);
    const repair = { ...change, controlPlane, etcd: { ...change.etcd, dead } };
    expect(await fields(repair)).toEqual([]);
    const alive = await rejectionsOf({ ...change, controlPlane });
    expect(alive[0]?.message).toBe(
      'cp1: etcd stores its data in /var/lib/wrong; the data in /var/lib/etcd is older, or from another cluster',
    );
    expect(alive[0]?.hint).toContain('move /etc/kubernetes/manifests/etcd.yaml away on all control-plane nodes');
  });

  test('is allowed if the API servers return to the port that clients use', async () => {
    const moved = await state(['spec.apiServer.bindPort', 7443]);
    const change = changeBetween(moved, states.first);
    expect(await fields(change)).toEqual(['spec.apiServer.bindPort']);
    expect(await fields({ ...change, endpointAnswers: async () => false })).toEqual([]);
  });

  test('is allowed if an IP range grows, or one of the other IP family is added', async () => {
    const wider = await state(
      ['spec.networking.serviceSubnet', '10.96.0.0/12,fd00:96::/112'],
      ['spec.networking.podSubnet', '10.240.0.0/12,fd00:10::/48'],
    );
    expect(await fields(changeBetween(states.first, wider))).toEqual([]);
  });

  test('is allowed if no API objects are applied, as in a rollback, or the API is unavailable', async () => {
    const other = await state(
      ['spec.networking.serviceSubnet', '10.112.0.0/16'],
      ['spec.networking.podSubnet', '10.1.0.0/16'],
    );
    const change = changeBetween(states.first, other);
    expect(await fields({ ...change, networking: undefined })).toEqual([]);
    // except for what the control-plane nodes themselves show
    expect(await fields({ ...change, api: async () => undefined })).toEqual(['spec.networking.serviceSubnet']);
  });
});

test('if the API does not report the current IP ranges, none of them may change', async () => {
  const states = await startStates(SITES.plain);
  try {
    const { api, failures } = await objectsServer();
    failures.push(403, 403);
    const request = vi.spyOn(api, 'request');
    const change = { ...changeBetween(states.first, states.first), api: async () => api };
    await expect(rejectionsOf(change)).rejects.toThrow(/^the apiserver does not return .* \(403 Failure\)/);
    // if the server closed before the second response, that read would be retried during later tests
    await Promise.all(request.mock.results.map(({ value }) => value));
  } finally {
    states.end();
  }
});

test('the error lists all rejected fields with alternatives', () => {
  const refusal = () =>
    rejectAll([
      { field: 'spec.etcd.local.dataDir', message: 'cp1: one' },
      { field: 'spec.etcd.local.dataDir', message: 'cp2: two' },
      { field: 'spec.nodes[].role', message: 'cp3 is no longer a control-plane node' },
      { field: 'spec.kubernetesVersion', message: 'two minors at once', hint: 'take v1.37 first' },
    ]);
  expect(refusal).toThrow(
    `these changes would break the running cluster, so nothing was changed:
  spec.etcd.local.dataDir: cp1: one
  spec.etcd.local.dataDir: cp2: two
    keep the path. To move to a new disk, copy the data to the disk, mount the disk at the same path and run ${suggest('bootstrap apply')}
  spec.nodes[].role: cp3 is no longer a control-plane node
    1. remove the node from the cluster file and run ${suggest('bootstrap apply')}
    2. run ${suggest('bootstrap reset --node NAME')}
    3. add the node again as a worker
  spec.kubernetesVersion: two minors at once
    take v1.37 first`,
  );
});

describe('if a different load balancer takes over', () => {
  const HELD_BY = {
    'kube-vip': SITES.held,
    'haproxy-keepalived': SITES.balanced,
    local: { ...SITES.plain, loadBalancer: { type: 'local' } },
    external: SITES.plain,
  };
  const known = new Map<string, States>();
  beforeAll(async () => {
    for (const [type, spec] of Object.entries(HELD_BY)) known.set(type, await startStates(spec));
  });
  afterAll(() => {
    for (const each of known.values()) each.end();
  });
  const between = (from: keyof typeof HELD_BY, to: keyof typeof HELD_BY): ClusterChange => {
    const [before, after] = [known.get(from)?.first, known.get(to)?.first];
    if (!before || !after) throw new Error('not made');
    return changeBetween(before, after);
  };
  const messagesOf = async (change: ClusterChange) =>
    (await rejectionsOf(change)).flatMap(({ field, message }) => (field === 'spec.loadBalancer' ? [message] : []));

  test('keepalived may replace kube-vip, because the old endpoint works with both', async () => {
    expect(await messagesOf(between('kube-vip', 'haproxy-keepalived'))).toEqual([]);
  });

  test('the change is rejected while a machine is offline, because that machine could later take the address', async () => {
    const change = { ...between('kube-vip', 'haproxy-keepalived'), unseen: ['cp3'] };
    expect(await messagesOf(change)).toEqual([expect.stringContaining('cp3 cannot be checked')]);
    const hints = (await rejectionsOf(change)).map(({ hint }) => hint);
    expect(hints).toContainEqual(expect.stringContaining('wipe its disk before it is connected to the network again'));
  });

  test('removing HAProxy is rejected unless the user has prepared another listener for its port', async () => {
    const change = between('haproxy-keepalived', 'kube-vip');
    expect(await messagesOf(change)).toEqual([expect.stringContaining('clients connect to the API at 10.0.0.10:8443')]);
    const controlPlane = change.controlPlane.map((each, i) =>
      i === 0 ? { ...each, now: { ...each.now, held: undefined } } : each,
    );
    expect(await messagesOf({ ...change, controlPlane })).toEqual([]);
  });

  test('the change is rejected if a machine that gets no HAProxy would lose access to the API', async () => {
    const change = between('external', 'local');
    expect(await messagesOf(change)).toEqual([]);
    // it is in the cluster file, but is not updated, as with --node cp1
    const part = { ...change, served: ['cp1', 'cp2', 'cp3'] };
    expect(await messagesOf(part)).toEqual([expect.stringContaining('w1 would lose access to the API')]);
    const withPods = (from: keyof typeof HELD_BY, ...pods: readonly string[]) => {
      const state = known.get(from)?.first;
      return messagesOf({ ...part, api: async () => state && apiOf(state, pods) });
    };
    expect(await withPods('external', 'haproxy-w1')).toEqual([]);
    expect(await withPods('external', 'haproxy-w1', 'keepalived-w1')).toHaveLength(1);
    // all clients already use it
    expect(await withPods('local')).toEqual([]);
  });
});
