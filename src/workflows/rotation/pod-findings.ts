import type { Workload } from '../../health/workload-rollout.ts';
import { fullName, nameOf } from '../../kubernetes/manifest.ts';
import { controllerOf } from '../../kubernetes/objects.ts';
import { below, isMap, type Json, type JsonMap, listAt, textAt } from '../../util/json.ts';
import { count, listed } from '../../util/text.ts';
import type { RotationFinding } from './findings.ts';
import { ROOT_CA } from './trust-findings.ts';

/**
 * Milliseconds after which every new pod gets a changed kube-root-ca.crt. The kubelet updates running pods with each sync, which
 * takes up to 90 s, and gives new pods its cached version.
 */
export const POD_UPDATE_MS = 120_000;

/**
 * Pods that use the API and started before both CAs were trusted, grouped by their controller. Whether a pod reloads the CA
 * (client-go 0.36 and later do) cannot be checked.
 * @param tokenSecrets `namespace/name` of Secrets that contain a token and a CA
 * @param startedBefore milliseconds since 1970: containers that started earlier have loaded only the old CA
 */
export function podFindings(
  pods: readonly JsonMap[],
  replicaSets: readonly JsonMap[],
  tokenSecrets: ReadonlySet<string>,
  startedBefore: number,
): readonly RotationFinding[] {
  // after a rolling restart, the old pods may still be terminating
  const kept = pods.filter((pod) => !textAt(pod, 'metadata', 'deletionTimestamp'));
  const old = kept.filter((pod) => hasOldContainer(pod, tokenSecrets, startedBefore));
  return byOwner(old, replicaSets, (owner, names) => {
    const which = owner.kind === 'Pod' ? '' : `${count(names.length, 'pod')} (${listed(names)}) `;
    const verb = names.length === 1 ? 'has' : 'have';
    return {
      what: `${which}${verb} been running since before both CAs were trusted; clients older than client-go 0.36 read the CA only at startup`,
      remedy: restartCommand(owner, names),
    };
  });
}

/** Creates one finding for all pods of the same workload. @param say called with the sorted pod names and the pods */
export function byOwner(
  pods: readonly JsonMap[],
  replicaSets: readonly JsonMap[],
  say: (owner: Owner, names: readonly string[], pods: readonly JsonMap[]) => Pick<RotationFinding, 'what' | 'remedy'>,
): readonly RotationFinding[] {
  const groups = new Map<string, { readonly owner: Owner; readonly pods: JsonMap[] }>();
  for (const pod of pods) {
    const owner = ownerOf(pod, replicaSets);
    const object = `${owner.kind} ${owner.namespace}/${owner.name}`;
    const group = groups.get(object) ?? { owner, pods: [] };
    groups.set(object, group);
    group.pods.push(pod);
  }
  return [...groups].map(([object, group]) => {
    const workload = workloadOf(group.owner);
    const names = group.pods.map(nameOf).sort();
    const said = say(group.owner, names, group.pods);
    return { kind: 'pods', object, ...said, severity: 'blocks', ...(workload && { workload }) };
  });
}

/** A restarted container loads the CA again, so each container is checked. */
function hasOldContainer(pod: JsonMap, tokenSecrets: ReadonlySet<string>, startedBefore: number): boolean {
  const volumes = new Set(
    listAt(pod, 'spec', 'volumes')
      .filter((volume) => holdsCredentials(volume, textAt(pod, 'metadata', 'namespace'), tokenSecrets))
      .map((volume) => textAt(volume, 'name')),
  );
  if (!volumes.size) return false;
  const started = new Map(
    ['containerStatuses', 'initContainerStatuses']
      .flatMap((field) => listAt(pod, 'status', field))
      .map((status) => [textAt(status, 'name'), Date.parse(textAt(status, 'state', 'running', 'startedAt'))]),
  );
  return ['containers', 'initContainers']
    .flatMap((field) => listAt(pod, 'spec', field))
    .filter((container) => listAt(container, 'volumeMounts').some((mount) => volumes.has(textAt(mount, 'name'))))
    .some((container) => (started.get(textAt(container, 'name')) ?? Number.NaN) < startedBefore);
}

function holdsCredentials(volume: Json, namespace: string, tokenSecrets: ReadonlySet<string>): boolean {
  const isSource = (source: Json): boolean =>
    isMap(below(source, 'serviceAccountToken')) ||
    textAt(source, 'configMap', 'name') === ROOT_CA ||
    tokenSecrets.has(`${namespace}/${textAt(source, 'secret', 'secretName') || textAt(source, 'secret', 'name')}`);
  return isSource(volume) || listAt(volume, 'projected', 'sources').some(isSource);
}

/** The controller of a pod, or the pod itself if it has none. */
interface Owner {
  readonly kind: string;
  readonly namespace: string;
  readonly name: string;
}

const WORKLOADS: readonly string[] = ['Deployment', 'DaemonSet', 'StatefulSet'] satisfies readonly Workload['kind'][];

/** Resolves a ReplicaSet to its own controller. */
function ownerOf(pod: JsonMap, replicaSets: readonly JsonMap[]): Owner {
  const namespace = textAt(pod, 'metadata', 'namespace');
  const controller = controllerOf(pod);
  if (!controller) return { kind: 'Pod', namespace, name: nameOf(pod) };
  const owner = { kind: textAt(controller, 'kind'), namespace, name: textAt(controller, 'name') };
  if (owner.kind !== 'ReplicaSet') return owner;
  const replicaSet = replicaSets.find((one) => fullName(one) === `${namespace}/${owner.name}`);
  const above = replicaSet && controllerOf(replicaSet);
  return above ? { kind: textAt(above, 'kind'), namespace, name: textAt(above, 'name') } : owner;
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
