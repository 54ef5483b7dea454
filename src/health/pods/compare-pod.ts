/**
 * Compares the three views of one static pod: its manifest, the pod in the container runtime, and its mirror pod in the API. `state.ts`
 * calls it for the user's pods.
 */

import { nameOnNode, podNameOf } from '../../render/static-pods/static-pod.ts';
import { onNode, suggest } from '../../util/advice.ts';
import { count, listed, oneLine } from '../../util/text.ts';
import type { ReachedNode } from '../state/node-state.ts';
import { digestIn } from './manifest.ts';
import type { MirrorPod } from './mirror-pod.ts';
import type { DeclaredPod, MirrorsSeen, ObservedPods } from './observe.ts';
import { isOfStart, lastKubeletError, lastMessage } from './problems.ts';
import { admissionRejection, fileRejection, listRejection, mirrorRejection, sinceArrivalOf } from './rejections.ts';
import type { MirrorState, PodProblem, PodRow } from './state.ts';
import type { PodVerdict } from './verdict.ts';

/** The result for one pod of a node. Without `row`, it is about a manifest file that is not the pod's own. */
export interface Compared {
  readonly row?: PodRow;
  readonly pod: string | undefined;
  readonly problems: readonly UnplacedProblem[];
}

/** Everything that was observed about the pods of one node. */
export type PodsOnNode = ReachedNode & Omit<ObservedPods, 'nodes'>;

/** The caller adds the node and the pod. */
export type UnplacedProblem = Omit<PodProblem, 'node' | 'component'>;

export const problem = (code: UnplacedProblem['code'], message: string, hint: string): UnplacedProblem => ({
  code,
  message,
  hint,
});

const journalHint = (node: string) => `see \`journalctl -u kubelet\` ${onNode(node)}`;

/** The manifest of a pod, as its kubelet gets it. */
export interface Source {
  readonly state: PodRow['source'];
  /** The kubelet has the manifest, from its directory or the URL. */
  readonly isGiven: boolean;
  /** The digest of that manifest. */
  readonly digest?: string | undefined;
}

/** Compares the manifest that a kubelet has with its running pod and with the mirror pod. */
export function comparePod(comparison: Comparison, seen: PodsOnNode): Compared {
  const { pod, declared, source, path, run, problems } = comparison;
  const mirror = mirrorOf(pod, run, seen.node, seen.mirrors);
  const problemOfRun = runProblem(comparison, seen);
  const problemOfMirror = declared && mirrorProblem(comparison, mirror, seen, problemOfRun !== undefined);
  return {
    row: { node: seen.node, pod, declared, source: source.state, path, run, mirror },
    pod,
    problems: [...problems, problemOfRun, problemOfMirror].filter((each) => each !== undefined),
  };
}

/**
 * What `state.ts` knows about one pod. `run` is its state in the container runtime, `declared` its entry in the cluster file,
 * and `problems` are those that were already found in its source.
 */
interface Comparison extends Pick<PodRow, 'pod' | 'run'> {
  readonly declared?: DeclaredPod;
  readonly source: Source;
  readonly path?: string | undefined;
  readonly problems: readonly UnplacedProblem[];
}

/** Why the running pod differs from the manifest that the kubelet has, or still runs without one; undefined if all is correct. */
function runProblem(comparison: Comparison, seen: PodsOnNode): UnplacedProblem | undefined {
  const { pod: podName, source, run } = comparison;
  const { node, logs } = seen;
  const stoppedNote = isKubeletStopped(seen) ? `: the kubelet is ${seen.contact.facts.kubelet.active}` : '';
  const hint = kubeletHint(comparison, seen);
  if (!source.isGiven) return run.pod?.ready ? problem('still-running', `still runs${stoppedNote}`, hint) : undefined;

  const error = lastKubeletError(logs.get('kubelet') ?? '', nameOnNode(podName, node), isOfStart);
  const isMissing = run.state === 'absent' || run.isOld;
  // A rejected manifest is only considered if neither a stopped kubelet nor a start error explains why the pod is missing.
  const rejection = isMissing && !stoppedNote && !error ? rejectionProblem(comparison, seen) : undefined;
  if (rejection) return rejection;
  if (run.state === 'absent')
    return problem('not-running', `does not run${stoppedNote || quoted(error)}`, error ? journalHint(node) : hint);
  if (run.isOld) {
    const short = (digest: string | undefined) => digest?.slice(0, 8) ?? 'unknown';
    const message = `runs revision ${short(digestIn(run.pod?.annotations))}, but should run ${short(source.digest)}`;
    return problem('older', `${message}${stoppedNote}`, hint);
  }
  return containerProblem(comparison, seen, error);
}

/** Why the kubelet has not accepted the manifest that it was given, according to its log. */
function rejectionProblem({ pod, declared, path, run }: Comparison, seen: PodsOnNode): UnplacedProblem | undefined {
  const { node, logs } = seen;
  const log = sinceArrivalOf(logs.get('kubelet') ?? '', [nameOnNode(pod, node)]);
  const state = run.state === 'absent' ? 'does not run' : 'runs an older manifest';
  const rejected = (why: string, error: string, hint: string) =>
    problem(
      run.state === 'absent' ? 'not-running' : 'older',
      `${state}, because the kubelet ${why}${quoted(error)}`,
      hint,
    );
  const correct = `correct or remove the pod that ${suggest('bootstrap config validate')} reports, then run ${suggest('bootstrap apply')}`;

  const ofFile = path === undefined ? '' : fileRejection(log, path);
  if (ofFile) return rejected('rejects its manifest', ofFile, declared ? correct : `correct ${path} ${onNode(node)}`);

  const ofList = declared?.via === 'http' ? listRejection(sinceArrivalOf(log, podsByUrl(seen))) : '';
  if (ofList.startsWith('invalid pod')) return rejected('rejects all pods at its URL', ofList, correct);
  if (ofList) return rejected('cannot read its URL', ofList, serverHint(node));

  const ofAdmission = admissionRejection(log, nameOnNode(pod, node));
  const hint = `change the pod, or free what it needs ${onNode(node)} and run \`systemctl restart kubelet\` there`;
  return ofAdmission ? rejected('does not admit it', ofAdmission, hint) : undefined;
}

function podsByUrl({ runtime }: PodsOnNode): readonly string[] {
  const pods = runtime?.pods.filter(({ configSource }) => configSource === 'http') ?? [];
  return pods.map(({ namespace, name }) => podNameOf(namespace, name));
}

const serverHint = (node: string) =>
  `check that ${suggest('bootstrap serve')} runs with this directory, and that ${node} can connect to it`;

const quoted = (text: string | undefined) => (text ? `: "${text}"` : '');

function isKubeletStopped({ contact }: ReachedNode): boolean {
  const { active } = contact.facts.kubelet;
  return active !== 'active' && active !== 'unknown';
}

/** The next step if the kubelet has not started, replaced or removed a pod. */
function kubeletHint({ declared, run }: Comparison, seen: PodsOnNode): string {
  const { node, mirrors } = seen;
  if (isKubeletStopped(seen)) return `\`systemctl status kubelet\` ${onNode(node)} shows why; start it there`;
  // measured with 1.36.2: a kubelet removes no pod before it has connected to all of its sources, the API too
  if (mirrors.kind === 'silent' && run.state !== 'absent')
    return 'a kubelet removes pods only after it has connected to the API once; restore that first';
  if (declared?.via === 'http') return serverHint(node);
  return `the kubelet needs up to 20 s; after that ${journalHint(node)}`;
}

/** @param error the kubelet's last error about this pod */
function containerProblem(
  { pod: podName, run }: Comparison,
  { node, logs }: PodsOnNode,
  error: string,
): UnplacedProblem | undefined {
  if (run.state === 'exited') {
    const container = run.lacking.find(({ state }) => state === 'exited');
    const restarts = container?.restarts ? ` (${count(container.restarts, 'restart')})` : '';
    const message = `its container ${container?.name ?? '?'} has exited${restarts}${quoted(lastMessage(logs.get(podName) ?? ''))}`;
    return problem('not-running', message, `see ${suggest(`bootstrap pods logs ${podName} --node ${node}`)}`);
  }
  if (run.state !== 'waiting' && run.state !== 'down') return undefined;

  const names = run.lacking.filter(({ state }) => state !== 'unknown').map(({ name }) => name);
  const message =
    run.state === 'down' ? 'its sandbox is not ready' : `these containers have not started: ${listed(names)}`;
  return problem('not-running', `${message}${quoted(error)}`, journalHint(node));
}

/** The state of the mirror pod of a static pod, compared with the pod that runs (`run`). */
export function mirrorOf(podName: string, run: PodVerdict, node: string, mirrors: MirrorsSeen): MirrorState {
  if (mirrors.kind === 'none') return { kind: 'none' };
  if (mirrors.kind === 'silent') return { kind: 'unknown' };

  const pod = mirrors.pods.get(nameOnNode(podName, node));
  if (!pod) return run.pod?.ready ? { kind: 'missing' } : { kind: 'none' };
  // The mirror pod is stale if no pod runs, or if it belongs to a different manifest. The kubelet uses its hash of the manifest
  // both as `configHash` and as the UID of the running pod.
  const isStale =
    run.state !== 'unknown' && (!run.pod || (pod.configHash !== undefined && pod.configHash !== run.pod.uid));
  return { kind: isStale ? 'stale' : 'seen', pod };
}

/** @param isExplained the running pod has a problem, so it cannot be Ready */
function mirrorProblem(
  { pod: podName, run }: Comparison,
  mirror: MirrorState,
  { node, logs }: ReachedNode,
  isExplained: boolean,
): UnplacedProblem | undefined {
  // the kubelet updates the API some seconds later
  if (run.isYoung) return undefined;
  if (mirror.kind === 'missing') {
    const log = logs.get('kubelet') ?? '';
    const name = nameOnNode(podName, node);
    const error = lastKubeletError(log, name) || mirrorRejection(log, name);
    return problem('no-mirror', `runs, but has no mirror pod${error && `: "${error}"`}`, journalHint(node));
  }
  if (mirror.kind === 'stale') {
    // the mirror pod is kept until the old pod has terminated
    if (mirror.pod.isDeleted) return undefined;
    const message = run.pod ? 'its mirror pod has an older manifest' : 'has a mirror pod, but does not run';
    return problem('stale-mirror', message, `the kubelet updates it within a minute; after that ${journalHint(node)}`);
  }

  if (mirror.kind !== 'seen' || mirror.pod.ready || isExplained) return undefined;
  return readinessProblem(podName, run, mirror.pod, node);
}

function readinessProblem(
  podName: string,
  run: PodVerdict,
  mirror: MirrorPod,
  node: string,
): UnplacedProblem | undefined {
  const { waitingReason, waitingMessage, phase } = mirror;
  // The pod is probably still starting, and the runtime cannot be read to show otherwise.
  if (run.state === 'unknown' && phase === 'Pending' && !waitingReason) return undefined;

  let why = '';
  if (waitingReason) why = `: ${oneLine([waitingReason, waitingMessage].filter(Boolean).join(': '))}`;
  else if (run.state === 'running') why = ': its containers run, but a readiness probe fails';
  const hint = `see ${suggest(`bootstrap pods logs ${podName} --node ${node}`)} and \`kubectl describe pod\``;
  return problem('not-ready', `is not Ready${why}`, hint);
}
