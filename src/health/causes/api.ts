/**
 * Rows of the table of causes (`table.ts`) about the API, its objects and its endpoint. Each row turns the evidence of a check into a
 * message and a hint; `cause.ts` explains the fields.
 */

import { replaceCommand } from '../../rules/pools.ts';
import { onNode, suggest } from '../../util/advice.ts';
import { listed, timeInWords } from '../../util/text.ts';
import { cause, type Part, type ProblemPlace, readLog, rollbackOr } from './cause.ts';

/** A webhook or a policy, and the object that activates it. */
export interface Admission {
  readonly kind:
    | 'ValidatingWebhookConfiguration'
    | 'MutatingWebhookConfiguration'
    | 'ValidatingAdmissionPolicyBinding'
    | 'MutatingAdmissionPolicyBinding';
  readonly object: string;
  /** The name of the webhook or the policy. */
  readonly name: string;
}

interface RejectedWrites {
  /** Plural names of the resources. */
  readonly resources: readonly string[];
  readonly message: string;
}

export const admissionText = ({ kind, name }: Admission): string =>
  `the ${kind.endsWith('Binding') ? 'admission policy' : 'webhook'} ${name}`;

const deleteCommand = ({ kind, object }: Admission, { kubectl }: ProblemPlace): string =>
  `\`${kubectl} delete ${kind.toLowerCase()} ${object}\``;

/** Rejected Leases also stop leader elections and the heartbeats of kubelets. Other rejected writes only affect pods. */
const brokenByRejection = ({ resources }: RejectedWrites): readonly Part[] =>
  resources.includes('leases') ? ['writes', 'workloads'] : ['workloads'];

interface Objects {
  readonly objects: readonly string[];
  /** The parts of the cluster that need these objects. */
  readonly users: readonly Part[];
}

interface StoppedReplacement {
  readonly pool: string;
  /** Machines whose Nodes were deleted. */
  readonly removed: readonly string[];
  readonly cordoned: readonly string[];
}

/** What a kubelet needs to report that its Node is ready. */
const KUBELET_NEEDS: readonly Part[] = ['runtime', 'kubelet', 'node', 'etcd', 'kube-apiserver', 'writes', 'endpoint'];

const NAME_HINT = `${suggest('bootstrap apply')} adds that name to the certificates of all control-plane nodes`;

const noProxyHint = (host: string, node: string): string =>
  `add ${host} to the kubelet's NO_PROXY, or remove its HTTPS_PROXY: \`systemctl cat kubelet; systemctl show-environment\` ${onNode(node)} shows where they are set. Then run \`systemctl daemon-reload && systemctl restart kubelet\` there`;

const READYZ_HINT = 'the load balancer must only use API servers that respond to `/readyz` with 200';

const NOT_READY_HINT = `the network works, but an API server is not ready: its log shows why. Meanwhile, ${READYZ_HINT}`;

interface EndpointFailure {
  readonly endpoint: string;
  readonly why: string;
  /** The certificate is for other names. */
  readonly lacksName: boolean;
  readonly hasVirtualIp: boolean;
  /** The connection works, but the API server is not ready. */
  readonly hasResponded?: boolean;
}

/** The parts whose failure can explain a failure of the endpoint. */
function partsBehindEndpoint({ hasVirtualIp, hasResponded }: EndpointFailure): readonly Part[] {
  const parts: Part[] = ['endpoint'];
  // a virtual IP needs some seconds to leave a node that has failed
  if (hasVirtualIp) parts.push('kube-apiserver', 'haproxy');
  if (hasResponded) parts.push('kube-apiserver', 'etcd', 'quorum');
  return parts;
}

/**
 * Nodes that are not ready, and that the cluster file does not list, such as the workers of a pool. Their machines may have no
 * SSH.
 */
interface UnlistedDown {
  /** The one that has been down for the longest time is the first. */
  readonly nodes: readonly string[];
  readonly pools: readonly string[];
  readonly shortestMs: number;
  /** From the first Node. */
  readonly message: string;
  /** A pool in which one of them is outdated. */
  readonly outdatedPool: string | undefined;
}

/** Causes in the API, its objects and its endpoint. */
export const API_CAUSES = {
  'webhook-fails': cause<Admission & RejectedWrites>({
    code: 'admission',
    message: (evidence) =>
      `${admissionText(evidence)} fails, so the API rejects writes of ${listed(evidence.resources, 4)}: ${evidence.message}`,
    hint: (evidence, place) =>
      `${deleteCommand(evidence, place)} removes it; save it first with \`get -o yaml\` if you still need it. Or repair its server, if the cluster can run that`,
    breaks: brokenByRejection,
    // no `follows`: a failing webhook is always a root cause, because it also prevents the repair of pods
    leavesBackOff: true,
  }),
  'writes-denied': cause<Admission & RejectedWrites>({
    code: 'admission',
    message: (evidence) =>
      `${admissionText(evidence)} denies writes that the cluster needs, of ${listed(evidence.resources, 4)}: ${evidence.message}`,
    hint: (evidence, place) =>
      `${deleteCommand(evidence, place)} disables it. To keep it, exempt the namespaces kube-system and kube-node-lease`,
    breaks: brokenByRejection,
    leavesBackOff: true,
  }),
  'writes-fail': cause<RejectedWrites>({
    code: 'admission',
    message: ({ resources, message }) => `the API rejects writes of ${listed(resources, 4)}: ${message}`,
    hint: () => 'correct what it reports; the log of kube-apiserver has the details',
    breaks: brokenByRejection,
    follows: ['writes', 'etcd'],
    mayBeCausedBySettings: true,
  }),
  'webhook-without-server': cause<Admission & { readonly service: string }>({
    code: 'admission',
    message: (evidence) =>
      `${admissionText(evidence)} has no server, so the API rejects the writes that it checks: the Service ${evidence.service} has no ready pod`,
    hint: (evidence, place) =>
      `if its program was uninstalled, ${deleteCommand(evidence, place)} removes it; otherwise repair the pods of that Service`,
    follows: ['workloads'],
  }),
  'objects-missing': cause<Objects>({
    code: 'api-object',
    message: ({ objects }) => `${listed(objects)} ${objects.length === 1 ? 'does' : 'do'} not exist`,
    hint: ({ objects }) => `${suggest('bootstrap apply')} creates ${objects.length === 1 ? 'it' : 'them'}`,
    action: 'plan',
    breaks: ({ users }) => users,
    follows: ['writes'],
  }),
  'objects-changed': cause<Objects>({
    code: 'api-object',
    message: ({ objects }) => `${listed(objects)} ${objects.length === 1 ? 'differs' : 'differ'} from the cluster file`,
    hint: ({ objects }) => `${suggest('bootstrap apply')} restores ${objects.length === 1 ? 'it' : 'them'}`,
    action: 'plan',
    breaks: ({ users }) => users,
    // `plan` shows all differences, so `status` reports one only if it explains a problem
    isOnlyCause: true,
  }),
  'objects-edited': cause<
    Objects & { readonly kind: string; readonly namespace: string | undefined; readonly name: string }
  >({
    code: 'api-object',
    message: ({ objects }) => `another client has changed ${listed(objects)}`,
    hint: ({ kind, namespace, name }, { kubectl }) =>
      `\`${kubectl}${namespace ? ` --namespace ${namespace}` : ''} delete ${kind.toLowerCase()} ${name}\` discards that change, then ${suggest('bootstrap apply')} creates the object again. To keep the change, correct it instead`,
    breaks: ({ users }) => users,
    isOnlyCause: true,
  }),
  'admin-denied': cause<{ readonly reason: string }>({
    code: 'api-object',
    message: ({ reason }) => `admin.conf has lost its rights${reason && `: ${reason}`}`,
    hint: () =>
      'use super-admin.conf to restore the ClusterRole cluster-admin, or to correct the authorizer that denies the group kubeadm:cluster-admins',
    follows: ['admins'],
    identity: () => 'admin.conf',
    mayBeCausedBySettings: true,
  }),
  'kubelet-http-proxy': cause<{ readonly host: string }>({
    code: 'node',
    message: ({ host }) =>
      `its kubelet connects to the API through an HTTP proxy: it has HTTPS_PROXY, and ${host} is not in NO_PROXY`,
    hint: ({ host }, { node }) => noProxyHint(host, node),
    breaks: ['kubelet-connection', 'node', 'pod-network', 'services', 'workloads'],
    follows: [...KUBELET_NEEDS, 'rights'],
    isOnlyCause: true,
    mayBeCausedBySettings: true,
  }),
  'node-missing': cause<{ readonly proxiedHost: string | undefined } | undefined>({
    code: 'node',
    message: () => 'its Node object does not exist, and a kubelet registers only when it starts',
    hint: (evidence, { apply, node }) => {
      const register = `${apply} makes it register again`;
      if (evidence?.proxiedHost === undefined) return register;
      return `${register}. But it uses an HTTP proxy. If that cannot reach the API, ${noProxyHint(evidence.proxiedHost, node)}`;
    },
    action: 'restart-kubelet',
    needs: { state: 'working', effect: ' and registers, and its pods get a network again', otherwise: readLog },
    breaks: ['node', 'pod-network', 'services', 'workloads'],
    follows: ['kubelet', 'kube-apiserver', 'writes', 'node'],
  }),
  'no-virtual-ip': cause<{ readonly address: string; readonly holder: string; readonly why: string }>({
    code: 'endpoint',
    message: ({ address, holder, why }) =>
      `no node has the virtual IP ${address}${why && `; ${holder} reports "${why}"`}`,
    hint: ({ holder }) =>
      `\`crictl logs $(crictl ps -aq --name ${holder} | head -1)\` on a control-plane node shows why`,
    breaks: ['endpoint'],
    follows: ['writes', 'quorum', 'kube-vip', 'keepalived', 'haproxy', 'kube-apiserver'],
  }),
  'virtual-ip-twice': cause<{
    readonly holder: 'kube-vip' | 'keepalived';
    readonly address: string;
    readonly nodes: readonly string[];
  }>({
    code: 'endpoint',
    message: ({ address, nodes }) => `${listed(nodes)} have the virtual IP ${address} at the same time`,
    hint: ({ address, holder }, { kubectl }) => {
      const remove = `\`ip address flush to ${address}\``;
      return holder === 'kube-vip'
        ? `\`${kubectl} get lease -n kube-system plndr-cp-lock\` shows the node that should have it; run ${remove} on the others`
        : `check that these nodes can connect to each other, and allow VRRP. If the address was left behind, remove it there with ${remove}`;
    },
    breaks: ['endpoint'],
    follows: ['kube-vip', 'keepalived', 'kube-apiserver'],
  }),
  'endpoint-down': cause<EndpointFailure & { readonly ready: readonly string[]; readonly holder: string | undefined }>({
    code: 'endpoint',
    message: ({ endpoint, ready, why, hasResponded }) =>
      `no machine ${hasResponded ? 'reaches a ready API server' : 'can connect to the API'} at ${endpoint}, but the API server of ${listed(ready)} is ready: ${why}`,
    hint: ({ lacksName, hasResponded, holder }) => {
      if (lacksName) return NAME_HINT;
      if (hasResponded) return NOT_READY_HINT;
      return holder
        ? `${holder} has the virtual IP: check its firewall, and that no other machine uses this address`
        : 'check that the name resolves to the load balancer, that it is running, and that it has the addresses and port of the control-plane nodes';
    },
    action: ({ lacksName }) => (lacksName ? 'plan' : undefined),
    breaks: ['endpoint'],
    follows: partsBehindEndpoint,
  }),
  'endpoint-unreliable': cause<EndpointFailure & { readonly failed: number; readonly tries: number }>({
    code: 'endpoint',
    message: ({ failed, tries, endpoint, why }) =>
      `${failed} of ${tries} connections to the API at ${endpoint} do not lead to a ready API server: ${why}`,
    hint: ({ lacksName, hasResponded }) => {
      if (lacksName) return NAME_HINT;
      return hasResponded ? NOT_READY_HINT : READYZ_HINT;
    },
    action: ({ lacksName }) => (lacksName ? 'plan' : undefined),
    follows: partsBehindEndpoint,
  }),
  'endpoint-partly': cause<EndpointFailure & { readonly nodes: readonly string[] }>({
    code: 'endpoint',
    message: ({ nodes, endpoint, why, hasResponded }) =>
      `${listed(nodes, 5)} cannot ${hasResponded ? 'reach a ready API server' : 'connect to the API'} at ${endpoint}, but others can: ${why}`,
    hint: ({ hasResponded }) =>
      hasResponded
        ? NOT_READY_HINT
        : 'pods there may need it: check DNS, routes and firewalls, and whether the load balancer accepts connections from its own backends',
    follows: partsBehindEndpoint,
  }),
  'endpoint-name-missing': cause<{
    readonly endpoint: string;
    readonly workers: readonly string[];
    readonly controlPlane: readonly string[];
  }>({
    code: 'endpoint',
    message: ({ endpoint, workers, controlPlane }) => {
      const use = workers.length > 1 ? 'use' : 'uses';
      const theyLose = workers.length > 1 ? 'they lose' : 'it loses';
      return `${listed(workers, 5)} ${use} the API endpoint ${endpoint}, which is missing in the certificate of ${listed(controlPlane, 5)}: ${theyLose} access when the kubelet restarts`;
    },
    hint: () => `${suggest('bootstrap apply')} adds that name to the certificates again`,
    action: 'plan',
  }),
  'workers-disconnected': cause<{ readonly workers: readonly string[]; readonly endpoint: string }>({
    code: 'endpoint',
    message: ({ workers }) =>
      `${workers.length > 1 ? 'the kubelets' : 'the kubelet'} of ${listed(workers, 5)} cannot connect to the API`,
    hint: ({ endpoint }) =>
      `\`grep server: /etc/kubernetes/kubelet.conf\` there shows the endpoint. Repair the connection; or add that name to spec.apiServer.certSANs and run ${suggest('bootstrap apply')}; or set https://${endpoint} there and restart the kubelet`,
    follows: ['endpoint', 'writes', 'kubelet', 'kubelet-connection'],
  }),
  'node-silent': cause<{ readonly error: string; readonly isRenewing?: boolean }>({
    code: 'node',
    message: ({ error }) =>
      `its Node is not ready: the kubelet has stopped reporting its status${error && `: "${error}"`}`,
    hint: (_, { apply, node }) =>
      `${apply} restarts the kubelet. If that does not help, \`journalctl -u kubelet\` ${onNode(node)} shows why it cannot connect to the API`,
    // After an outage of the API, a kubelet may not notice that its Node was marked, and reports only every five minutes.
    action: 'restart-kubelet',
    needs: { state: 'working', isFollowUp: true, followsOverload: true, otherwise: readLog },
    symptom: 'silent',
    breaks: ['pod-network', 'services', 'workloads'],
    follows: KUBELET_NEEDS,
    // If the kubelet still renews its Lease, its settings are not the cause: a controller manager whose API server has restarted
    // twice within a minute misses the renewals, and marks all Nodes as not ready (observed with 1.34.3).
    mayBeCausedBySettings: ({ isRenewing }) => !isRenewing,
  }),
  'node-not-ready': cause<{ readonly message: string }>({
    code: 'node',
    message: ({ message }) => `its Node is not ready: ${message}`,
    hint: (_, place) => rollbackOr(place, `\`journalctl -u kubelet\` ${onNode(place.node)} shows why`),
    breaks: ['pod-network', 'services', 'workloads'],
    follows: KUBELET_NEEDS,
    mayBeCausedBySettings: true,
  }),
  'unlisted-not-ready': cause<UnlistedDown>({
    code: 'node',
    message: ({ nodes, pools, shortestMs, message }) => {
      const inPools = pools.length ? ` (${pools.length > 1 ? 'pools' : 'pool'} ${listed(pools)})` : '';
      const time = timeInWords(shortestMs);
      if (nodes.length === 1) return `its Node${inPools} has not been ready for ${time}: ${message}`;
      return `${nodes.length} Nodes${inPools} have not been ready for at least ${time}: ${listed(nodes, 5)}. ${nodes[0]}: ${message}`;
    },
    hint: ({ nodes: [node], outdatedPool }, { kubectl }) => {
      const replace = outdatedPool
        ? `Outdated user-data can lock a worker out: ${suggest(replaceCommand(outdatedPool))} replaces such workers`
        : 'Otherwise reboot it, or replace it and delete its Node';
      return `\`${kubectl} describe node ${node}\` and the machine's console log show more. If the machine no longer exists, run \`${kubectl} delete node ${node}\`. ${replace}`;
    },
  }),
  'node-shared': cause<{ readonly addresses: readonly string[] }>({
    code: 'node',
    message: ({ addresses }) =>
      `several machines use this Node${addresses.length > 1 ? ` (${listed(addresses, 5)})` : ''}, so each of its pods runs on all of them`,
    hint: () =>
      'turn all but one of them off. Then give each machine its own host name before it boots: clones keep that of their image',
    identity: () => 'shared',
  }),
  'replacement-stopped': cause<StoppedReplacement>({
    code: 'unfinished',
    message: ({ pool, removed, cordoned }) => {
      const details = [
        ...(removed.length ? [`the replacement of ${listed(removed)} is not verified`] : []),
        ...(cordoned.length ? [`cordoned: ${listed(cordoned)}`] : []),
      ];
      return `\`nodes replace\` has stopped half way in the pool ${pool}: ${details.join('; ') || 'workers still have its taint'}`;
    },
    hint: ({ pool }) => `${suggest(replaceCommand(pool))} resumes it, or says what is missing`,
    identity: ({ pool }) => pool,
  }),
  'node-pressure': cause<{ readonly resource: 'disk space' | 'memory' | 'process IDs' }>({
    code: 'node',
    message: ({ resource }) => `it is short of ${resource}, so the kubelet evicts pods and accepts no new ones`,
    hint: ({ resource }, { node, kubectl }) =>
      `free ${resource} ${onNode(node)}: \`${kubectl} describe node ${node.toLowerCase()}\` lists its pods and events. The kubelet accepts pods five minutes later`,
    breaks: ['workloads'],
    follows: ({ resource }) => (resource === 'disk space' ? ['space'] : []),
    identity: ({ resource }) => resource,
    isCertain: true,
    mayBeCausedBySettings: true,
  }),
  'aggregated-api': cause<{ readonly name: string; readonly service: string; readonly why: string }>({
    code: 'aggregated-api',
    message: ({ name, why }) => `the aggregated API ${name} does not respond, so namespaces cannot be deleted: ${why}`,
    hint: ({ name, service }, { kubectl }) =>
      `if its program was uninstalled, \`${kubectl} delete apiservice ${name}\` removes it; otherwise repair the pods of the Service ${service}`,
    follows: ['workloads', 'services', 'pod-network'],
  }),
  addon: cause<{ readonly name: string; readonly why: string }>({
    code: 'addon',
    message: ({ name, why }) => `${name} has not become ready: ${why}`,
    hint: () => `${suggest('bootstrap apply')} resumes it, or shows why it fails`,
    action: 'plan',
    follows: ['workloads'],
  }),
};
