import { type ApiClient, isSuccess } from '../../clients/api-client.ts';
import { below, type JsonMap, listAt, textAt, textsAt } from '../../util/json.ts';
import { mirrorPodOf } from '../pods/mirror-pod.ts';

/** Finds why a connection from or to a pod can fail in a healthy cluster. Each result is a phrase, or '' if no reason applies. */
export interface PodTraffic {
  /** For connections of the pod with this UID. */
  from(node: string, uid: string): Promise<string>;
  /** For connections to one of these pods. */
  to(pods: readonly JsonMap[]): Promise<string>;
}

/** Policies of network plugins. Their rules are not evaluated: any of them may apply to any pod. */
const OTHER_POLICIES = [
  '/apis/cilium.io/v2/ciliumnetworkpolicies',
  '/apis/cilium.io/v2/ciliumclusterwidenetworkpolicies',
  '/apis/crd.projectcalico.org/v1/networkpolicies',
  '/apis/crd.projectcalico.org/v1/globalnetworkpolicies',
  '/apis/crd.antrea.io/v1beta1/networkpolicies',
  '/apis/crd.antrea.io/v1beta1/clusternetworkpolicies',
  '/apis/policy.networking.k8s.io/v1alpha1/adminnetworkpolicies',
  '/apis/policy.networking.k8s.io/v1alpha1/baselineadminnetworkpolicies',
  '/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies',
];

const POLICY = 'a NetworkPolicy may reject it';

/** It reads the API only when it is asked, so a cluster whose checks pass costs nothing. Never throws. */
export function podTraffic(api: Pick<ApiClient, 'list' | 'request'>, signal: AbortSignal): PodTraffic {
  const lists = new Map<string, Promise<readonly JsonMap[] | undefined>>();
  /** Undefined if it cannot be read. */
  const list = (path: string, fieldSelector?: string) => {
    const key = `${path} ${fieldSelector}`;
    const found = lists.get(key) ?? api.list(path, { query: { fieldSelector }, signal }).catch(() => undefined);
    lists.set(key, found);
    return found;
  };
  const mayExist = async (path: string) => {
    const answer = await api.request('GET', path, { query: { limit: 1 }, signal }).catch(() => undefined);
    return answer && isSuccess(answer) ? listAt(answer.body, 'items').length > 0 : answer?.status !== 404;
  };
  let others: Promise<readonly boolean[]> | undefined;
  const isRestricted = async (pod: JsonMap, direction: Direction) => {
    const namespace = textAt(pod, 'metadata', 'namespace');
    const policies = await list(`/apis/networking.k8s.io/v1/namespaces/${namespace}/networkpolicies`);
    if (!policies || policies.some((policy) => mayIsolate(policy, pod, direction))) return true;
    others ??= Promise.all(OTHER_POLICIES.map(mayExist));
    return (await others).includes(true);
  };
  return {
    from: async (node, uid) => {
      const pods = await list('/api/v1/pods', `spec.nodeName=${node}`);
      const pod = pods?.find((each) => textAt(each, 'metadata', 'uid') === uid);
      if (!pod || !isRunning(pod)) return 'the pod that was used is starting or terminating';
      if (hasOwnRouting(pod)) return 'the pod that was used has special network settings';
      return (await isRestricted(pod, 'Egress')) ? POLICY : '';
    },
    to: async (pods) => {
      const restricted = await Promise.all(pods.map((pod) => isRestricted(pod, 'Ingress')));
      return restricted.includes(true) ? POLICY : '';
    },
  };
}

type Direction = 'Ingress' | 'Egress';

/** Whether a NetworkPolicy may select a pod of its namespace. `matchExpressions` can only exclude more pods, and are ignored. */
function mayIsolate(policy: JsonMap, pod: JsonMap, direction: Direction): boolean {
  const types = listAt(policy, 'spec', 'policyTypes');
  const labels = textsAt(pod, 'metadata', 'labels');
  const required = Object.entries(textsAt(policy, 'spec', 'podSelector', 'matchLabels'));
  return (!types.length || types.includes(direction)) && required.every(([name, value]) => labels[name] === value);
}

function isRunning(pod: JsonMap): boolean {
  const { phase, isDeleted } = mirrorPodOf(pod);
  return phase === 'Running' && !isDeleted;
}

/** Labels and annotations of service meshes, virtual machines and additional networks. */
const REDIRECTING = /istio\.io|linkerd\.io|kuma\.io|consul\.hashicorp|kubevirt\.io|multus|cni\.cncf\.io\/networks$/;

/** Whether other processes in its network namespace may have no working network: it has a sandbox, a proxy or a VPN. */
function hasOwnRouting(pod: JsonMap): boolean {
  const keys = ['labels', 'annotations'].flatMap((field) => Object.keys(textsAt(pod, 'metadata', field)));
  const containers = [...listAt(pod, 'spec', 'initContainers'), ...listAt(pod, 'spec', 'containers')];
  const mayChangeRoutes = containers.some(
    (container) =>
      below(container, 'securityContext', 'privileged') === true ||
      listAt(container, 'securityContext', 'capabilities', 'add').includes('NET_ADMIN'),
  );
  return (
    mayChangeRoutes ||
    below(pod, 'spec', 'hostNetwork') === true ||
    textAt(pod, 'spec', 'runtimeClassName') !== '' ||
    keys.some((key) => REDIRECTING.test(key))
  );
}
