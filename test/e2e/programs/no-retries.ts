import { Agent } from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { connections, requestText } from './identity.ts';

/**
 * Creates objects at a fixed rate over persistent connections, without waiting for earlier responses and without retries. They have twelve
 * resource types, because an API server has separate connections to etcd for each. After every fifth, it requests `/readyz`.
 *
 *     node no-retries.ts KUBECONFIG PER_SECOND HOST:PORT...
 *
 * Runs until its stdin closes, then prints the result as JSON (`Requests`).
 */
export interface Requests {
  readonly writes: readonly Request[];
  readonly checks: readonly Request[];
}

interface Request {
  /** When it was sent, in milliseconds since the epoch. */
  readonly at: number;
  readonly seconds: number;
  /** What a write creates: `configmaps/write-7-1`. */
  readonly object?: string;
  readonly error?: string;
}

/** No controller deletes these, unlike Endpoints without a Service. */
const TYPES: readonly (readonly [api: string, resource: string, content?: object])[] = [
  ['api/v1', 'configmaps'],
  ['api/v1', 'secrets'],
  ['api/v1', 'serviceaccounts'],
  ['api/v1', 'limitranges'],
  ['api/v1', 'services', { spec: { type: 'ExternalName', externalName: 'example.com' } }],
  ['api/v1', 'podtemplates', { template: { spec: { containers: [{ name: 'web', image: 'nginx' }] } } }],
  ['apis/coordination.k8s.io/v1', 'leases'],
  ['apis/rbac.authorization.k8s.io/v1', 'roles'],
  [
    'apis/rbac.authorization.k8s.io/v1',
    'rolebindings',
    { roleRef: { apiGroup: 'rbac.authorization.k8s.io', kind: 'Role', name: 'none' } },
  ],
  ['apis/networking.k8s.io/v1', 'networkpolicies', { spec: { podSelector: { matchLabels: { app: 'none' } } } }],
  ['apis/discovery.k8s.io/v1', 'endpointslices', { addressType: 'IPv4' }],
  ['apis/apps/v1', 'controllerrevisions', { revision: 1, data: {} }],
];

const [kubeconfig = '', perSecond = '', ...servers] = process.argv.slice(2);
const credentials = connections(kubeconfig);
/** Parallel connections for each version of the kubeconfig. */
const pools = new WeakMap<Agent, Agent>();

async function send(server: string, method: string, path: string, body?: object): Promise<Request> {
  const single = credentials.current().agent;
  const agent = pools.get(single) ?? new Agent({ ...single.options, maxSockets: 1000 });
  pools.set(single, agent);
  const at = Date.now();
  const request = requestText({ base: new URL(`https://${server}`), agent }, { method, path, body, retryFor: 60_000 });
  const failure = await request.then(
    () => ({}),
    (error: Error) => ({ error: error.message }),
  );
  return { at, seconds: (Date.now() - at) / 1000, ...failure };
}

let isOver = false;
process.stdin.resume().on('end', () => {
  isOver = true;
});
process.stderr.write('writing\n');

const writes: Promise<Request>[] = [];
const checks: Promise<Request>[] = [];
while (!isOver)
  for (const [api, resource, content] of TYPES)
    for (const server of servers) {
      // generateName has too few random characters for thousands of objects
      const body = { metadata: { name: `write-${process.pid}-${writes.length}` }, ...content };
      const sent = send(server, 'POST', `/${api}/namespaces/default/${resource}`, body);
      writes.push(sent.then((request) => ({ ...request, object: `${resource}/${body.metadata.name}` })));
      if (writes.length % 5 === 0) checks.push(...servers.map((each) => send(each, 'GET', '/readyz')));
      await sleep(1000 / Number(perSecond));
    }
const result: Requests = { writes: await Promise.all(writes), checks: await Promise.all(checks) };
process.stdout.write(JSON.stringify(result), () => process.exit(0));
