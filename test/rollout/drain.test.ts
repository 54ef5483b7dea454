import { expect, onTestFinished, test } from 'vitest';
import { type ApiClient, openApi } from '../../src/clients/api-client.ts';
import { withoutGates } from '../../src/rollout/disrupt-node.ts';
import {
  type DrainOptions,
  drainNode,
  rejectLossesOn,
  removeNodeObject,
  uncordonAfterFailure,
} from '../../src/rollout/drain.ts';
import type { JsonMap } from '../../src/util/json.ts';
import { testAuthority } from '../support/probe-pki.ts';
import { httpsServer } from '../support/probe-servers.ts';

const NODE = '/api/v1/nodes/w1';
const LEASE = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/w1';

interface Answer {
  readonly status: number;
  readonly body: JsonMap;
}

interface DrainServer {
  readonly api: ApiClient;
  /** By `namespace/name`. */
  readonly pods: Map<string, JsonMap>;
  /** `POST /api/v1/…` of all requests except GET, with their bodies. */
  readonly changes: string[];
  /** Responses to evictions, by pod; by default the pod is deleted immediately. */
  readonly evictions: Map<string, Answer>;
}

const ready = (status: string): JsonMap => ({ status: { conditions: [{ type: 'Ready', status }] } });

/** An API server with the node w1 and its pods. */
async function drainServer(pods: readonly JsonMap[], first: JsonMap = ready('True')): Promise<DrainServer> {
  const authority = await testAuthority();
  const [leaf, client] = await Promise.all([authority.issue(), authority.issue()]);
  const nameOf = (pod: JsonMap) =>
    Object.values(pod['metadata'] as JsonMap)
      .slice(0, 2)
      .join('/');
  const server = { pods: new Map(pods.map((pod) => [nameOf(pod), pod])), changes: [], evictions: new Map() };
  const { changes, evictions }: Omit<DrainServer, 'api'> = server;
  let node = first;
  const removed = { status: 404, body: { kind: 'Status', reason: 'NotFound' } };
  const answer = (method: string, url: URL, isDryRun: boolean): Answer => {
    const path = url.pathname;
    if (path === '/api/v1/pods') {
      const isItsNode = url.searchParams.get('fieldSelector') === 'spec.nodeName=w1';
      return { status: 200, body: { items: isItsNode ? [...server.pods.values()] : [] } };
    }
    const [, namespace, name] = /^\/api\/v1\/namespaces\/(.+)\/pods\/(.+)\/eviction$/.exec(path) ?? [];
    if (namespace === undefined) return path === NODE || method === 'DELETE' ? { status: 200, body: node } : removed;
    const refusal = evictions.get(`${namespace}/${name}`);
    if (!refusal && !isDryRun) server.pods.delete(`${namespace}/${name}`);
    return refusal ?? { status: 201, body: { kind: 'Status', status: 'Success' } };
  };
  const reach = await httpsServer({ leaf, clientCa: authority.ca }, async (request, response) => {
    const { method = '', url = '' } = request;
    const sent = Buffer.concat(await request.toArray()).toString();
    if (method !== 'GET') changes.push([method, url.split('?')[0], sent].filter(Boolean).join(' '));
    if (method === 'PATCH') node = { ...node, ...JSON.parse(sent) };
    const { status, body } = answer(method, new URL(url, 'https://x'), sent.includes('"dryRun"'));
    response.writeHead(status).end(JSON.stringify(body));
  });
  const api = openApi({ reach, identity: '10.0.0.11', ca: authority.ca, cert: client.certificate, key: client.key });
  onTestFinished(() => api.close());
  return Object.assign(server, { api });
}

const pod = (name: string, owner: string | undefined, more: JsonMap = {}): JsonMap => ({
  ...more,
  metadata: {
    namespace: 'default',
    name,
    uid: `uid-${name}`,
    ...(owner && { ownerReferences: [{ kind: owner, name: 'x', controller: true }] }),
    ...(more['metadata'] as JsonMap | undefined),
  },
});

const RUN = { signal: new AbortController().signal, waiting() {}, warn() {} };

const within = (seconds: number, more: Partial<DrainOptions> = {}): DrainOptions => ({
  permit: withoutGates('reset'),
  seconds,
  pauseMs: 5,
  ...more,
});

const blocked: Answer = {
  status: 429,
  body: {
    kind: 'Status',
    status: 'Failure',
    reason: 'TooManyRequests',
    message: "Cannot evict pod as it would violate the pod's disruption budget.",
    details: {
      causes: [
        { reason: 'DisruptionBudget', message: 'The disruption budget web needs 2 healthy pods and has 2 currently' },
      ],
    },
  },
};
const BLOCKED =
  'pod default/web must not be evicted: PodDisruptionBudget default/web needs 2 healthy pods and has 2 currently';

test('a drained node is cordoned and keeps static pods, DaemonSet pods and finished pods', async () => {
  const left = [
    pod('proxy', 'DaemonSet'),
    pod('static', 'Node', { metadata: { annotations: { 'kubernetes.io/config.mirror': 'x' } } }),
    pod('done', undefined, { status: { phase: 'Succeeded' } }),
  ];
  const { api, pods, changes } = await drainServer([...left, pod('web', 'ReplicaSet')]);
  expect(await drainNode(RUN, api, 'W1', within(10))).toEqual([]);
  expect([...pods.values()]).toEqual(left);
  const eviction = {
    apiVersion: 'policy/v1',
    kind: 'Eviction',
    metadata: { name: 'web', namespace: 'default' },
    deleteOptions: { preconditions: { uid: 'uid-web' } },
  };
  expect(changes).toEqual([
    `PATCH ${NODE} {"spec":{"unschedulable":true}}`,
    `POST /api/v1/namespaces/default/pods/web/eviction ${JSON.stringify(eviction)}`,
  ]);
});

test('a drain waits for a PodDisruptionBudget, and names it if it times out', async () => {
  const { api, pods, evictions } = await drainServer([pod('web', 'ReplicaSet')]);
  evictions.set('default/web', blocked);
  await expect(drainNode(RUN, api, 'w1', within(0.05))).rejects.toMatchObject({
    code: 'refused',
    message: expect.stringMatching(`^w1 is not drained after \\d s: ${BLOCKED}$`),
    hint: expect.stringContaining('`bootstrap nodes uncordon w1`'),
  });
  const messages: string[] = [];
  const waiting = (text: string) => {
    messages.push(text.replace('draining w1 (10 s at most): ', ''));
    evictions.clear();
  };
  await drainNode({ ...RUN, waiting }, api, 'w1', within(10));
  expect(messages).toEqual([BLOCKED, 'pod default/web has not terminated yet']);
  expect([...pods]).toEqual([]);
});

test('a drain that waits for budgets evicts no pod while one is blocked', async () => {
  const { api, pods, evictions } = await drainServer([pod('web', 'ReplicaSet'), pod('shop', 'ReplicaSet')]);
  evictions.set('default/web', blocked);
  await expect(drainNode(RUN, api, 'w1', within(0.05, { awaitsBudgets: true }))).rejects.toMatchObject({
    code: 'refused',
  });
  expect([...pods.keys()]).toEqual(['default/web', 'default/shop']);

  evictions.clear();
  await drainNode(RUN, api, 'w1', within(10, { awaitsBudgets: true }));
  expect([...pods]).toEqual([]);
});

test('a pod with two PodDisruptionBudgets does not count as evicted', async () => {
  const { api, evictions } = await drainServer([pod('web', 'ReplicaSet')]);
  const message = 'This pod has more than one PodDisruptionBudget';
  evictions.set('default/web', { status: 201, body: { kind: 'Status', status: 'Failure', code: 500, message } });
  await expect(drainNode(RUN, api, 'w1', within(10))).rejects.toMatchObject({
    code: 'refused',
    message: expect.stringContaining(message),
  });
});

test('pods that would be lost are listed before any change, and evicted only with force', async () => {
  const lost = [
    pod('bare', undefined),
    pod('cache', 'StatefulSet', { spec: { volumes: [{ name: 'data', emptyDir: {} }] } }),
  ];
  const { api, pods, changes } = await drainServer(lost);
  const losses = [
    'default/bare has no controller that would re-create it',
    'default/cache loses its data in data (emptyDir)',
  ];
  await expect(drainNode(RUN, api, 'w1', within(10))).rejects.toMatchObject({
    code: 'refused',
    message: ['draining w1 would lose pods or data:', ...losses.map((loss) => `  ${loss}`)].join('\n'),
  });
  expect(changes).toEqual([]);
  const messages: string[] = [];
  await drainNode({ ...RUN, warn: (text) => messages.push(text) }, api, 'w1', within(10, { force: true }));
  expect(messages).toEqual(losses.map((loss) => `--force: ${loss}`));
  expect([...pods]).toEqual([]);
});

test('pods that would be lost on a later node are found before the first node is drained', async () => {
  const { api, changes } = await drainServer([pod('bare', undefined), pod('web', 'ReplicaSet')]);
  const { signal } = new AbortController();
  await rejectLossesOn(api, ['cp1'], signal);
  await expect(rejectLossesOn(api, ['cp1', 'w1'], signal)).rejects.toMatchObject({
    code: 'refused',
    message: 'draining w1 would lose pods or data:\n  default/bare has no controller that would re-create it',
  });
  expect(changes).toEqual([]);
});

test('a drain does not wait for pods of an unreachable kubelet', async () => {
  const { api, evictions } = await drainServer([pod('web', 'ReplicaSet')], ready('Unknown'));
  evictions.set('default/web', blocked);
  expect(await drainNode(RUN, api, 'w1', within(10))).toEqual(['default/web']);
});

test('a Node is deleted with its Lease, and a missing one is ignored', async () => {
  const { api, changes } = await drainServer([]);
  await removeNodeObject(api, 'W1');
  expect(changes).toEqual([`DELETE ${NODE}`, `DELETE ${LEASE}`]);
  expect(await drainNode(RUN, api, 'w2', within(10))).toEqual([]);
});

test('a pod that also tolerates cordoned nodes is evicted once, although its replacement starts on the same node', async () => {
  const web = (name: string) => pod(name, 'ReplicaSet', { spec: { tolerations: [{ operator: 'Exists' }] } });
  const { api, pods } = await drainServer([web('web')]);
  const remove = pods.delete.bind(pods);
  let evicted = 0;
  pods.delete = (name) => {
    evicted += 1;
    pods.set(`default/next-${evicted}`, web(`next-${evicted}`));
    return remove(name);
  };
  expect(await drainNode(RUN, api, 'w1', within(10))).toEqual([]);
  expect(evicted).toBe(1);
});

test.each([
  ['the upgrade', {}, /^w1 was uncordoned again/],
  ['a user', { spec: { unschedulable: true } }, /^it stays cordoned/],
])('after a blocked drain, the error has the state of a node that %s has cordoned', async (_, node, hint) => {
  const { api, evictions } = await drainServer([pod('web', 'ReplicaSet')], { ...ready('True'), ...node });
  evictions.set('default/web', blocked);

  const error = await drainNode(RUN, api, 'w1', within(0, { isTemporaryCordon: true })).catch((cause) =>
    uncordonAfterFailure(api, 'w1', cause),
  );

  expect(error).toMatchObject({ code: 'refused', hint: expect.stringMatching(hint) });
});
