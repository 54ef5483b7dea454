import { describe, expect, test } from 'vitest';
import { type ApiClient, buildApi } from '../../../src/clients/api-client.ts';
import { KUBELET_CONFIG } from '../../../src/render/layout.ts';
import { emptyPlan } from '../../../src/rollout/plan/make-plan.ts';
import { takeSteps } from '../../../src/rollout/take-steps.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import type { TaskInput } from '../../../src/workflows/apply/input.ts';
import { listPostponedTestSteps, undoesRecentChange } from '../../../src/workflows/apply/verify/test-plan.ts';
import { findSubstitute } from '../../../src/workflows/smoke-test/canaries.ts';
import { type NetworkTestInput, testNodeNetwork } from '../../../src/workflows/smoke-test/steps/network.ts';
import { testExistingToken, testTokenVolume } from '../../../src/workflows/smoke-test/tokens.ts';

const { signal } = new AbortController();

const serve = (respond: (path: string) => JsonMap) =>
  buildApi('the API', async (_, path) => ({ status: 200, text: '', body: respond(path) })) as ApiClient;

describe('with a policy of Calico', () => {
  const READY = { phase: 'Running', podIP: '10.244.1.2', conditions: [{ type: 'Ready', status: 'True' }] };

  function startCluster() {
    const state = { isDead: false, generation: 1, source: 'a', dnsNode: 'w2' };
    const api = serve((path) => {
      if (path.endsWith('/nodes'))
        return { items: ['w1', 'w2'].map((name) => ({ metadata: { name }, status: READY })) };
      if (path.endsWith('/pods')) return { items: [{ spec: { nodeName: state.dnsNode }, status: READY }] };
      return { items: path.includes('/projectcalico.org/v3/') ? [{ metadata: { generation: state.generation } }] : [] };
    });
    const probe = async (targets: readonly unknown[]) =>
      targets.map(() => ({
        pod: state.source,
        ...(state.isDead ? { error: 'no response' } : { response: Buffer.alloc(0) }),
      }));
    const cluster = {
      controlPlaneNodes: [],
      workers: [],
      dns: {},
      proxy: {},
      networking: { plugin: 'none', dnsDomain: 'cluster.local', serviceSubnets: ['10.96.0.0/12'] },
    };
    const machine = { name: 'w1', nodeName: 'w1', fileSet: { files: [] }, probe };
    const input = { api, signal, cluster, machine, first: {}, testPods: new Set() } as unknown as NetworkTestInput;
    return { state, testPeers: async () => (await testNodeNetwork(input)).at(-1)?.state };
  }

  test.each([
    ['the pod network dies', { isDead: true }, 'failed'],
    ['the policy was edited too', { isDead: true, generation: 2 }, 'blocked'],
    ['a different pod cannot connect', { isDead: true, source: 'b' }, 'blocked'],
    ['no other node has a pod to connect to', { dnsNode: 'w1' }, 'blocked'],
  ])('connections to other nodes do not pass if %s', async (_, event, expected) => {
    const { state, testPeers } = startCluster();
    expect(await testPeers()).toBe('passed');
    Object.assign(state, event);
    expect(await testPeers()).toBe(expected);
  });
});

test('an API server must accept a token from before the change, unless another one has rejected it then', async () => {
  const [good, bad] = [true, false].map((authenticated) =>
    serve(() => ({ status: { token: 'a', authenticated } })),
  ) as [ApiClient, ApiClient];
  const existing = {};
  const review = async (api: ApiClient, other: ApiClient) =>
    (await testExistingToken({ api, otherApis: [other], signal }, existing)).state;
  expect([await review(good, bad), await review(good, good), await review(bad, good)]).toEqual([
    'blocked',
    'passed',
    'failed',
  ]);
});

test.each([
  [[{ projected: { sources: [{ serviceAccountToken: {} }] } }], 'passed'],
  [[], 'failed'],
])('admission that adds the volumes %j has %s', async (volumes, state) => {
  expect(await testTokenVolume({ api: serve(() => ({ spec: { volumes } })), otherApis: [], signal })).toMatchObject({
    state,
  });
});

test.each([
  ['a certificate request', 'CertificateSigningRequest', 'csr-1', '', []],
  ['an unrelated addon', 'Service', 'shop', '10.96.0.990', []],
  ['a Service with that address', 'Service', 'resolver', '10.96.0.99', ['dns', 'dns-service']],
  ['a DNS server', 'DaemonSet', 'node-local-dns', '', ['dns', 'dns-service']],
])('whether the test of a new clusterDNS is postponed for %s', (_, kind, name, clusterIP, expected) => {
  const files = [{ path: KUBELET_CONFIG, content: Buffer.from('clusterDNS: [10.96.0.99]') }];
  const input = {
    changing: [{ node: { fileSet: { files } }, running: {}, plan: { currentRevision: 1, pods: [] } }],
    config: { addons: () => [{ objects: [{ kind, name, data: { spec: { clusterIP } } }] }] },
    read: { desiredObjects: () => undefined },
  } as unknown as TaskInput;
  const objects = [{ kind: 'create', object: `${kind} ${name}`, ref: { kind, name }, fields: [] }] as const;
  expect(listPostponedTestSteps(input, { ...emptyPlan('a'), objects }, [])).toEqual(expected);
});

test('a worker that takes the place of a canary is changed alone', async () => {
  const names = ['w1', 'w2', 'w3', 'w4'];
  const [canaries, events] = [['w1'], [] as string[]];
  const take = async (node: string) => {
    await events.push(node);
    if (node === 'w1') canaries.push(findSubstitute([['cp1'], names], canaries, node) ?? '');
    events.push('done');
    return { kind: 'done' } as const;
  };
  await takeSteps(
    names.map((node) => ({ node, isCanary: () => canaries.includes(node), take: () => take(node) })),
    signal,
    4,
  );
  expect(events.join(' ')).toBe('w1 done w2 done w3 w4 done done');
});

test('after a change of flannel, each changed node that responded before must respond', async () => {
  const items = [1, 2, 3, 4].map((i) => ({
    metadata: { name: `w${i}` },
    spec: { podCIDR: `10.244.${i}.0/24` },
    status: { conditions: [{ type: 'Ready', status: 'True' }] },
  }));
  const api = serve((path) => ({ items: path.endsWith('/nodes') ? items : [] }));
  const [dropped, requiredPeers] = [['10.244.4.0'], new Set(['w4'])];
  const probe = async (targets: readonly { address: string }[]) =>
    targets.map(({ address }) =>
      dropped.includes(address) ? { error: 'no response' } : { response: Buffer.alloc(0) },
    );
  const cluster = {
    controlPlaneNodes: [],
    workers: [],
    dns: {},
    proxy: {},
    networking: { plugin: 'flannel', serviceSubnets: ['10.96.0.0/12'] },
  };
  const machine = { name: 'w1', nodeName: 'w1', fileSet: { files: [] }, probe };
  const input = { api, signal, cluster, machine, first: {}, requiredPeers } as unknown as NetworkTestInput;
  const testPeers = async () => (await testNodeNetwork(input)).at(-1);
  expect(await testPeers()).toMatchObject({ state: 'passed' });
  dropped.push('10.244.3.0');
  expect(await testPeers()).toMatchObject({ state: 'passed' });
  requiredPeers.add('w3');
  expect(await testPeers()).toMatchObject({ state: 'failed', peers: ['w3'] });
});

test.each([
  ['good', 5, true],
  ['good', 90, false],
  ['other', 5, false],
])('the files "%s", %i minutes after a change, make the old tokens valid again: %s', (desired, minutes, expected) => {
  const revisions = ['good', 'bad'].map((digest, i) => ({ number: i + 1, digest, at: '1970-01-01T00:00:00Z', by: '' }));
  expect(undoesRecentChange({ revisions, current: 2, clock: minutes * 60_000 }, desired)).toBe(expected);
});
