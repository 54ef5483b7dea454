/** Finds an "excuse" for a failed network probe: a reason, such as a NetworkPolicy, why that connection can fail in a healthy cluster. */

import { type ApiClient, bodyOf, isSuccess, listPodsOn } from '../../../clients/api-client.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { ApiObject, List, NetworkPolicy, Pod } from '../../../kubernetes/api/objects.ts';
import { isTerminating, namespaceOf, PATHS, uidOf } from '../../../kubernetes/api/objects.ts';
import type { Problem } from '../../../util/problem.ts';
import { sha256 } from '../../../util/sha256.ts';

/** Why a connection can fail in a healthy cluster. */
export interface Excuse extends Problem {
  /** `node`: the probe has run on the node itself, instead of in a pod. */
  readonly code: 'policy' | 'pod-not-running' | 'own-routing' | 'node';
}

/** Finds the excuse for a connection from or to a pod; undefined if there is none. */
export interface PodTraffic {
  /** For connections of the pod with this UID. */
  from(node: string, uid: string): Promise<Excuse | undefined>;
  /** For connections to one of these pods. */
  to(pods: readonly Pod[]): Promise<Excuse | undefined>;
}

/** Policies of network plugins. Their rules are not evaluated: any of them may apply to any pod. */
const PLUGIN_POLICY_PATHS = [
  '/apis/cilium.io/v2/ciliumnetworkpolicies',
  '/apis/cilium.io/v2/ciliumclusterwidenetworkpolicies',
  '/apis/crd.projectcalico.org/v1/networkpolicies',
  '/apis/crd.projectcalico.org/v1/globalnetworkpolicies',
  '/apis/projectcalico.org/v3/networkpolicies',
  '/apis/projectcalico.org/v3/globalnetworkpolicies',
  '/apis/crd.antrea.io/v1beta1/networkpolicies',
  '/apis/crd.antrea.io/v1beta1/clusternetworkpolicies',
  '/apis/policy.networking.k8s.io/v1alpha1/adminnetworkpolicies',
  '/apis/policy.networking.k8s.io/v1alpha1/baselineadminnetworkpolicies',
  '/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies',
];

const POLICY_EXCUSE: Excuse = { code: 'policy', message: 'a NetworkPolicy may reject it' };

/**
 * A digest that changes whenever a network policy of any kind is added, edited or deleted. Never throws: a list that cannot be read
 * counts as empty.
 */
export async function readPolicyDigest(api: Pick<ApiClient, 'list'>, signal: AbortSignal): Promise<string> {
  const read = (path: string) => api.list<ApiObject>(path, { metadataOnly: true, signal }).catch(() => []);
  const paths = [PATHS.networkPolicies.all, ...PLUGIN_POLICY_PATHS];
  const lists = await Promise.all(paths.map(async (path) => ({ path, items: await read(path) })));

  // Calico lists its policies twice: as CRDs, and in an aggregated API. That API fails with the pod network, so the CRDs are preferred.
  const hasCalicoCrds = lists.some(({ path, items }) => path.includes('/crd.projectcalico.org/') && items.length);
  const isDuplicate = (path: string) => hasCalicoCrds && path.includes('/projectcalico.org/');
  const policies = lists.filter(({ path }) => !isDuplicate(path)).flatMap(({ items }) => items);
  return sha256(policies.map((each) => `${uidOf(each)} ${each.metadata?.generation}`).join()).slice(0, 16);
}

/** Reads the API lazily, so a cluster whose checks pass costs nothing. Never throws. */
export function podTraffic(api: Pick<ApiClient, 'list' | 'request'>, signal: AbortSignal): PodTraffic {
  // a list is undefined if it cannot be read
  const podLists = new Map<string, Promise<readonly Pod[] | undefined>>();
  const policyLists = new Map<string, Promise<readonly NetworkPolicy[] | undefined>>();

  const mayExist = async (path: string) => {
    const answer = await api.request('GET', path, { query: { limit: 1 }, signal }).catch(() => undefined);
    if (!answer) return true;
    if (!isSuccess(answer)) return answer.status !== 404;
    return Boolean(bodyOf<List<ApiObject>>(answer)?.items?.length);
  };

  let hasPluginPolicies: Promise<readonly boolean[]> | undefined;
  const findPolicy = async (pod: Pod, direction: Direction): Promise<Excuse | undefined> => {
    const path = PATHS.networkPolicies.in(namespaceOf(pod));
    const policies = await policyLists.getOrInsertComputed(path, () =>
      api.list(path, { signal }).catch(() => undefined),
    );
    if (!policies) return POLICY_EXCUSE;

    const policy = policies.find((each) => mayIsolate(each, pod, direction));
    if (policy) return { code: 'policy', message: `${POLICY_EXCUSE.message} (${namespaceOf(pod)}/${nameOf(policy)})` };

    hasPluginPolicies ??= Promise.all(PLUGIN_POLICY_PATHS.map(mayExist));
    return (await hasPluginPolicies).includes(true) ? POLICY_EXCUSE : undefined;
  };

  return {
    from: async (node, uid) => {
      const pods = await podLists.getOrInsertComputed(node, () => listPodsOn(api, node, signal).catch(() => undefined));
      const pod = pods?.find((each) => uidOf(each) === uid);
      if (pod?.status?.phase !== 'Running' || isTerminating(pod))
        return { code: 'pod-not-running', message: 'the pod that was used is starting or terminating' };
      if (hasOwnRouting(pod))
        return { code: 'own-routing', message: 'the pod that was used has special network settings' };
      return findPolicy(pod, 'Egress');
    },

    to: async (pods) => {
      const found = await Promise.all(pods.map((pod) => findPolicy(pod, 'Ingress')));
      return found.find(Boolean);
    },
  };
}

type Direction = 'Ingress' | 'Egress';

/** Whether a NetworkPolicy may select a pod of its namespace. `matchExpressions` can only exclude more pods, and are ignored. */
function mayIsolate(policy: NetworkPolicy, pod: Pod, direction: Direction): boolean {
  const types = policy.spec?.policyTypes ?? [];
  const labels = pod.metadata?.labels ?? {};
  const required = Object.entries(policy.spec?.podSelector?.matchLabels ?? {});
  return (!types.length || types.includes(direction)) && required.every(([name, value]) => labels[name] === value);
}

/** Labels and annotations of service meshes, virtual machines and additional networks. */
const REDIRECTING = /istio\.io|linkerd\.io|kuma\.io|consul\.hashicorp|kubevirt\.io|multus|cni\.cncf\.io\/networks$/;

/** Whether a probe from this pod's network namespace can fail in a healthy cluster: the pod may have a sandbox, a proxy or a VPN. */
function hasOwnRouting({ metadata, spec }: Pod): boolean {
  const keys = Object.keys({ ...metadata?.labels, ...metadata?.annotations });
  const mayChangeRoutes = [...(spec?.initContainers ?? []), ...(spec?.containers ?? [])].some(
    ({ securityContext }) => securityContext?.privileged || securityContext?.capabilities?.add?.includes('NET_ADMIN'),
  );
  const isRedirected = keys.some((key) => REDIRECTING.test(key));
  return mayChangeRoutes || isRedirected || Boolean(spec?.hostNetwork || spec?.runtimeClassName);
}
