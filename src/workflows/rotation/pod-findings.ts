/**
 * Finds the pods that may trust only the old cluster CA, and the workloads to restart for them. Part of the survey of a
 * rotation (survey.ts).
 */

import type { Workload } from '../../health/pods/workload-rollout.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import { controllerOf, PATHS, type Pod, type ReplicaSet } from '../../kubernetes/api/objects.ts';
import { workloadLabel } from '../../rollout/objects/restart-workloads.ts';
import { ROOT_CA } from '../../rollout/objects/wait-for-trust.ts';
import { count, listed } from '../../util/text.ts';
import { type ApiReader, listForRotation, type RotationDiagnostic } from './findings.ts';

/** The objects that may have a token or the CA of the API, and the ReplicaSets between pods and their Deployments. */
export async function listApiClients(reader: ApiReader) {
  // the numbers are page sizes
  const [tokenSecrets, pods, replicaSets] = await Promise.all([
    listForRotation(reader, PATHS.secrets.all, 200, 'type=kubernetes.io/service-account-token'),
    listForRotation(reader, PATHS.pods.all, 100),
    listForRotation(reader, PATHS.replicaSets.all, 200),
  ]);
  return { tokenSecrets, pods, replicaSets };
}

/**
 * Pods that use the API and started before both CAs were trusted, grouped by their controller. Whether a pod reloads the CA
 * (client-go 0.36 and later do) cannot be checked.
 * @param tokenSecrets `namespace/name` of Secrets that contain a token and a CA
 * @param startedBefore milliseconds since 1970: containers that started earlier have loaded only the old CA
 */
export function podFindings(
  pods: readonly Pod[],
  replicaSets: readonly ReplicaSet[],
  tokenSecrets: ReadonlySet<string>,
  startedBefore: number,
): readonly RotationDiagnostic[] {
  // after a rolling restart, the old pods may still be terminating
  const notTerminating = pods.filter((pod) => !pod.metadata?.deletionTimestamp);
  const old = notTerminating.filter((pod) => hasOldContainer(pod, tokenSecrets, startedBefore));
  return byOwner(old, replicaSets, (owner, names) => {
    const which = owner.kind === 'Pod' ? '' : `${count(names.length, 'pod')} (${listed(names)}) `;
    const verb = names.length === 1 ? 'has' : 'have';
    return {
      message: `${which}${verb} been running since before both CAs were trusted; clients older than client-go 0.36 read the CA only at startup`,
      hint: restartCommand(owner, names),
    };
  });
}

/**
 * Creates one finding for all pods of the same workload.
 * @param describe called with the sorted pod names and the pods
 */
export function byOwner(
  pods: readonly Pod[],
  replicaSets: readonly ReplicaSet[],
  describe: (
    owner: Owner,
    names: readonly string[],
    pods: readonly Pod[],
  ) => Pick<RotationDiagnostic, 'message' | 'hint'>,
): readonly RotationDiagnostic[] {
  const groups = new Map<string, { readonly owner: Owner; readonly pods: Pod[] }>();
  for (const pod of pods) {
    const owner = ownerOf(pod, replicaSets);
    const group = groups.getOrInsertComputed(workloadLabel(owner), () => ({ owner, pods: [] }));
    group.pods.push(pod);
  }

  return [...groups].map(([object, { owner, pods: podsOfOwner }]) => {
    const workload = workloadOf(owner);
    const texts = describe(owner, podsOfOwner.map(nameOf).sort(), podsOfOwner);
    return { code: 'pods', object, ...texts, severity: 'error', ...(workload && { workload }) };
  });
}

/** A restarted container loads the CA again, so each container is checked. */
function hasOldContainer(pod: Pod, tokenSecrets: ReadonlySet<string>, startedBefore: number): boolean {
  const { spec = {}, status = {} } = pod;
  const volumes = credentialVolumes(pod, tokenSecrets);
  const containers = [...(spec.containers ?? []), ...(spec.initContainers ?? [])];
  const apiClients = containers.filter(({ volumeMounts }) => volumeMounts?.some(({ name }) => volumes.has(name)));

  const statuses = [...(status.containerStatuses ?? []), ...(status.initContainerStatuses ?? [])];
  const started = new Map(statuses.map(({ name, state }) => [name, state?.running?.startedAt]));
  return apiClients.some(({ name }) => Date.parse(started.get(name) ?? '') < startedBefore);
}

/** The names of the volumes that contain a token or the CA of the API. */
function credentialVolumes({ metadata, spec = {} }: Pod, tokenSecrets: ReadonlySet<string>) {
  const isTokenSecret = (name: string | undefined) => tokenSecrets.has(`${metadata?.namespace}/${name}`);
  const volumes = (spec.volumes ?? []).filter(({ configMap, secret, projected }) => {
    if (configMap?.name === ROOT_CA || isTokenSecret(secret?.secretName)) return true;
    return projected?.sources?.some(
      (each) => each.serviceAccountToken || each.configMap?.name === ROOT_CA || isTokenSecret(each.secret?.name),
    );
  });
  return new Set(volumes.map(({ name }) => name));
}

/** The controller of a pod, or the pod itself if it has none. */
interface Owner {
  readonly kind: string;
  readonly namespace: string;
  readonly name: string;
}

const WORKLOADS: readonly string[] = ['Deployment', 'DaemonSet', 'StatefulSet'] satisfies readonly Workload['kind'][];

/** Resolves a ReplicaSet to its own controller. */
function ownerOf(pod: Pod, replicaSets: readonly ReplicaSet[]): Owner {
  const namespace = pod.metadata?.namespace ?? '';
  const direct = controllerOf(pod) ?? { kind: 'Pod', name: nameOf(pod) };
  const isDirect = (each: ReplicaSet) => fullName(each) === `${namespace}/${direct.name}`;
  const replicaSet = direct.kind === 'ReplicaSet' ? replicaSets.find(isDirect) : undefined;
  const indirect = replicaSet && controllerOf(replicaSet);
  const { kind = '', name = '' } = indirect ?? direct;
  return { kind, namespace, name };
}

const workloadOf = ({ kind, namespace, name }: Owner): Workload | undefined =>
  WORKLOADS.includes(kind) ? { kind: kind as Workload['kind'], namespace, name } : undefined;

/** How to restart the pods of a controller; follows the name of the object in messages. */
export function restartCommand(owner: Owner, pods: readonly string[]): string {
  const { kind, namespace, name } = owner;
  if (workloadOf(owner)) return `\`kubectl rollout restart ${kind.toLowerCase()}/${name} -n ${namespace}\``;
  if (kind === 'Pod')
    return `delete it and create it again, because it has no controller: \`kubectl delete pod ${name} -n ${namespace}\``;
  if (kind === 'Job') return `wait until it has finished, or \`kubectl delete job ${name} -n ${namespace}\``;
  return `\`kubectl delete pod ${pods.join(' ')} -n ${namespace}\`: ${kind} ${name} re-creates them`;
}
