/** The state of Cilium's agents, according to the API. */

import type { ReadingApi } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import type { DaemonSet, Pod } from '../../../kubernetes/api/objects.ts';
import { conditionOf, isFinished, isServing, isTerminating, PATHS } from '../../../kubernetes/api/objects.ts';
import { objectPath } from '../../../render/cluster/object.ts';
import { suggest } from '../../../util/advice.ts';
import { below, type Json, listAt, textAt } from '../../../util/json.ts';
import { listed, oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { mirrorPodOf } from '../../pods/mirror-pod.ts';
import { CONFIG_MAP_PATH } from '../../state/bootstrap-config-map.ts';
import type { Note } from '../status/status.ts';
import { targetOf } from '../work/rollout.ts';
import { CILIUM, errorOf, MAX_PODS, runsPods } from './pods.ts';
import type { NetworkInput } from './probe.ts';

type Api = Pick<ReadingApi, 'get' | 'list'>;

export const listAgents = (api: Api, signal: AbortSignal) =>
  api.list(CILIUM.pods.path, { query: { labelSelector: CILIUM.pods.labelSelector }, signal });

/**
 * One finding for each running node whose agent is missing, starting or failing.
 * @param withoutNetwork the nodes whose kubelet reports that it has no pod network
 */
export async function agentFindings(input: NetworkInput, withoutNetwork: readonly string[]): Promise<Finding[]> {
  const { api, cluster, objects, signal } = input;
  if (cluster.networking.plugin !== 'cilium') return [];

  const daemonSet = await api.get<DaemonSet>(objectPath(CILIUM), { signal }).catch(ignoreProbeError);
  const { desiredNumberScheduled = 0, numberReady = 0 } = daemonSet?.status ?? {};
  const nodes = objects.filter(runsPods).map(nameOf);
  // the pods are only listed if the numbers of the DaemonSet, or a kubelet, point to a problem
  const isComplete = numberReady >= Math.max(desiredNumberScheduled, nodes.length) && !withoutNetwork.length;
  const pods = daemonSet && !isComplete && (await listAgents(api, signal).catch(ignoreProbeError));
  if (!pods) return [];

  const agents = new Map(pods.filter((pod) => !isFinished(pod)).map((pod) => [targetOf(pod), pod]));
  const affected = nodes.filter((node) => !isServing(agents.get(node) ?? {}));
  const found = affected.map(async (name, i): Promise<Finding[]> => {
    const node = oneLine(name, 63);
    const pod = agents.get(name);
    if (!pod || isTerminating(pod)) {
      // An agent is on its way if the old one is terminating, or the DaemonSet has too few pods. Otherwise the DaemonSet leaves
      // this node out, which is a problem only if the node has no other pod network.
      const isStarting = pod !== undefined || agents.size < desiredNumberScheduled;
      if (!isStarting && !withoutNetwork.includes(name)) return [];
      return [finding('error', 'cilium-agent', { why: '', isStarting, pod: '' }, { node })];
    }

    const error = i < MAX_PODS ? await errorOf(input, pod) : { why: 'it is not ready', isStarting: true };
    if (error?.isStarting && awaitsProbe(pod)) return [];
    return error ? [finding('error', 'cilium-agent', { ...error, pod: oneLine(nameOf(pod), 253) }, { node })] : [];
  });
  return (await Promise.all(found)).flat();
}

/** After a restart of the kubelet, a running agent counts as not ready until its next probe, for up to 30 s. */
function awaitsProbe(pod: Pod): boolean {
  const unreadySince = Date.parse(conditionOf(pod, 'Ready')?.lastTransitionTime ?? '');
  return Date.parse(mirrorPodOf(pod).startedAt ?? '') < unreadySince && Date.now() - unreadySince < 45_000;
}

/** With `rollOutCiliumPods`, the chart puts the checksum of its ConfigMap into this annotation of the pods. */
const checksumOf = (pod: Json | undefined): string =>
  textAt(pod, 'metadata', 'annotations', 'cilium.io/cilium-configmap-checksum');

/**
 * When an agent has read its configuration. An init container copies that, and only runs again for a new pod, or after a reboot.
 */
export const configuredAt = (pod: Pod): string =>
  textAt(pod, 'status', 'initContainerStatuses', 0, 'state', 'terminated', 'finishedAt') ||
  textAt(pod, 'metadata', 'creationTimestamp');

/**
 * The agents that have started before their configuration has changed.
 * @throws ProbeError
 */
export async function listOutdatedAgents(api: Api, daemonSet: DaemonSet, agents: readonly Pod[]) {
  const config = await api.get(PATHS.configMaps.named(CILIUM.namespace, CILIUM.config));
  const checksum = checksumOf(below(daemonSet, 'spec', 'template'));
  // `managedFields` shows when each client has last changed the data. Helm's time is ignored if there is a checksum, which is
  // more exact: after a rollback, the time is new, but most agents have the right configuration.
  const changeTimes = listAt(config, 'metadata', 'managedFields')
    .filter((each) => below(each, 'fieldsV1', 'f:data') && !(checksum && textAt(each, 'manager') === 'helm'))
    .map((each) => textAt(each, 'time'));
  return agents.filter((pod) => checksumOf(pod) !== checksum || changeTimes.some((time) => time > configuredAt(pod)));
}

/**
 * Notes agents that are older than their configuration.
 * @throws ProbeError
 */
export async function readAgentNotes(api: Api, { charts }: Cluster, signal: AbortSignal): Promise<readonly Note[]> {
  const chart = charts.find(({ isCilium }) => isCilium);
  const daemonSet = chart && (await api.get<DaemonSet>(objectPath(CILIUM), { signal }));
  if (!chart || !daemonSet) return [];

  const outdated = await listOutdatedAgents(api, daemonSet, (await listAgents(api, signal)).filter(isServing));
  const [first] = outdated;
  if (!first) return [];

  const record = await api.get(CONFIG_MAP_PATH, { signal });
  const hasChecksum = checksumOf(below(daemonSet, 'spec', 'template')) !== '';
  const isManual = daemonSet.spec?.updateStrategy?.type === 'OnDelete' || chart.isInstalledOnce;

  let advice = `Delete one pod at a time, beginning with \`kubectl --namespace kube-system delete pod ${oneLine(nameOf(first), 253)}\`, and run ${suggest('bootstrap status')} after each`;
  if (textAt(record, 'metadata', 'annotations', `bootstrap/rollout-${CILIUM.name}`))
    advice = `${suggest('bootstrap apply')} finishes their rollout`;
  else if (!hasChecksum && !isManual)
    advice = `Set spec.networking.cilium.values.rollOutCiliumPods to true and run ${suggest('bootstrap apply')}, which tests one agent before it restarts the others`;

  const nodes = outdated.map((pod) => oneLine(targetOf(pod), 63)).sort();
  const text = `Cilium's agents on ${listed(nodes, 5)} are older than their configuration, and get it untested when their node reboots. ${advice}`;
  return [{ topic: 'cilium', text }];
}
