/**
 * Decides the state of the kubelet and of each control-plane component of a node, for `status`. It combines the component's own
 * health check, its mirror pod in the API, its containers and its log. `processes.ts` turns the verdicts into findings.
 * A mirror pod is the object with which a kubelet shows a static pod in the API. `own` is the verdict of a component's own health
 * check, and `reported` that of its mirror pod. `contact.kind` is `reached` if the machine was read, and `api` if only the API
 * was used.
 */

import type { NodeFacts } from '../../../machines/node-facts.ts';
import { MANIFESTS, POD_COMPONENTS, type PodComponent } from '../../../render/layout.ts';
import { nameOnNode } from '../../../render/static-pods/static-pod.ts';
import { count, listed, oneLine } from '../../../util/text.ts';
import type { Health } from '../../components/component-health.ts';
import { type DataVerdict, NO_DAMAGE } from '../../etcd/data/verdict.ts';
import { digestIn } from '../../pods/manifest.ts';
import type { MirrorPod } from '../../pods/mirror-pod.ts';
import { exitMessage, fatalMessage, lastMessage } from '../../pods/problems.ts';
import { judgePod, mirrorState } from '../../pods/verdict.ts';
import type { NodeState } from '../../state/node-state.ts';
import { exitText, keepsExiting } from '../work/kubelet.ts';
import { type Cause, type ComponentVerdict, failing, hangsOrSlow, OK, starting, unknown } from './component-verdict.ts';
import { dataVerdict, etcdVerdict } from './etcd-member.ts';
import type { EtcdObservation } from './observe.ts';
import type { ComponentStatus } from './status.ts';

/** The state of all components of a node. `now`: milliseconds since the epoch, by this machine's clock. */
export function componentsOf(
  node: NodeState,
  etcd: EtcdObservation,
  now: number,
  data: DataVerdict = NO_DAMAGE,
): readonly ComponentStatus[] {
  const kubelet: ComponentStatus = { component: 'kubelet', ...kubeletVerdict(node), restarts: undefined };
  if (node.isWorker) return [kubelet];

  const components = POD_COMPONENTS.filter((component) => component !== 'etcd' || etcd.kind !== 'external');
  const pods = components.map((component) => {
    const damage = component === 'etcd' ? dataVerdict(node.node, data) : undefined;
    const verdict = damage ?? judgeComponent(collectEvidence(node, component, etcd, now));
    return { component, ...verdict, restarts: node.pods?.get(component)?.restarts };
  });
  return [kubelet, ...pods];
}

function kubeletVerdict(node: NodeState): ComponentVerdict {
  const { contact, health, logs } = node;
  const own = healthVerdict(health.kubelet, node);
  if (contact.kind === 'api' && own) return own;
  if (contact.kind !== 'reached') return unknown('');

  const log = logs.get('kubelet') ?? '';
  const ofService = findServiceProblem(contact.facts, health.kubelet, log);
  if (ofService) return ofService;

  if (own?.cause === 'unhealthy') return failing(withLog(own.detail, log));
  if (own) return own;
  return contact.facts.kubelet.active === 'active' ? OK : unknown('systemd does not report its state');
}

/** What systemd and the log show about a kubelet; undefined if its service runs, or its state is unknown. */
function findServiceProblem(
  { kubelet: { active }, kubeletProcess }: NodeFacts,
  health: Health | undefined,
  log: string,
): ComponentVerdict | undefined {
  if (active === 'absent')
    return { state: 'absent', detail: 'kubelet.service does not exist', cause: 'kubelet-missing' };
  const service = `kubelet.service is ${oneLine(active, 40)}`;
  if (active === 'inactive' || active === 'deactivating') return failing(service, 'kubelet-stopped');
  if (kubeletProcess && keepsExiting(kubeletProcess)) return failing(exitText(kubeletProcess, log), 'crashes');

  // systemd restarts a crashing kubelet every ten seconds, so its service can be active; a failed health check then shows the
  // crash
  const isDown = active === 'failed' || (!health?.ok && health?.problem !== 'timeout');
  const fatal = fatalMessage(log);
  if (fatal && isDown) return failing(`it crashes: "${fatal}"`, 'crashes');

  if (active === 'activating' || active === 'reloading') return starting(service);
  if (active !== 'active' && active !== 'unknown') return failing(service, 'kubelet-stopped');
  return undefined;
}

/** What is known about a static pod of the control plane. */
interface Evidence {
  readonly node: NodeState;
  readonly component: PodComponent;
  /** The verdict of the component's own health check; undefined if that check was not possible. */
  readonly own: ComponentVerdict | undefined;
  /** The verdict according to its mirror pod in the API; undefined if the API has none. */
  readonly reported: ComponentVerdict | undefined;
  /** The kubelet can write to the API, so `reported` is up to date. */
  readonly isApiCurrent: boolean;
  /** The digest of the manifest on the node. A pod that runs this manifest has it in an annotation. */
  readonly digest: string | undefined;
  readonly log: string;
}

function collectEvidence(node: NodeState, component: PodComponent, etcd: EtcdObservation, now: number): Evidence {
  const own = component === 'etcd' ? etcdVerdict(node, etcd) : healthVerdict(node.health[component], node);
  const pod = node.pods?.get(component);
  const log = node.logs.get(component) ?? '';

  // if the manifest was not read, the running pod counts as current
  const manifest = node.manifests.find(({ path }) => path === `${MANIFESTS}/${component}.yaml`);
  const digest = manifest ? manifest.digest : digestIn(pod?.annotations);
  const reported = pod && judgeMirrorPod({ component, digest, log, own }, pod, nodeTime(node, now));
  const isApiCurrent = node.pods !== undefined && canKubeletReport(node.health['kube-apiserver']);
  return { node, component, own, reported, isApiCurrent, digest, log };
}

/** Causes that etcd reports itself. The state of its pod adds nothing to them. */
const MEMBER_CAUSES: readonly Cause[] = ['etcd-removed', 'quota-exceeded', 'member-isolated'];

/** Combines the component's own health check with the state of its pod in the API. */
function judgeComponent(evidence: Evidence): ComponentVerdict {
  const { node, own, reported, isApiCurrent } = evidence;
  if (node.contact.kind !== 'reached') return judgeWithoutMachine(evidence);

  const missingManifest = findMissingManifest(evidence, node.contact.facts);
  if (missingManifest) return missingManifest;
  if (own?.state === 'ok') return judgeHealthyProcess(evidence);
  if (own && MEMBER_CAUSES.includes(own.cause)) return own;

  const startError = findStartError(evidence);
  if (startError) return startError;
  if (own) return judgeUnhealthyProcess(evidence, own, node.contact.facts);
  if (isApiCurrent) return reported ?? starting('the kubelet has not started its pod');
  return unknown('neither it nor an API server responds');
}

/** For a node that is unreachable, or was only observed through the API. */
function judgeWithoutMachine({ node, component, own, reported }: Evidence): ComponentVerdict {
  if (node.contact.kind === 'api' && node.health.kubelet?.ok) {
    // what the etcd member reports itself is more current than the state of its pod
    if (component === 'etcd' && own && (reported?.state === 'ok' || MEMBER_CAUSES.includes(own.cause))) return own;
    return reported ?? { state: 'absent', detail: 'the API has no pod of it', cause: 'unhealthy' };
  }
  if (own?.state === 'ok') return own;
  // the API shows the pods of a dead machine as ready for a while, so only a failure can be believed
  return reported?.state === 'failing' ? reported : unknown('');
}

function findMissingManifest({ component, own }: Evidence, { manifests }: NodeFacts): ComponentVerdict | undefined {
  if (['yaml', 'yml', 'json'].some((extension) => manifests.includes(`${component}.${extension}`))) return undefined;
  const still = own?.state === 'ok' ? ', but it still responds' : '';
  return { state: 'absent', detail: `${MANIFESTS}/${component}.yaml is missing${still}`, cause: 'manifest-missing' };
}

function judgeHealthyProcess({ node, component, reported, isApiCurrent }: Evidence): ComponentVerdict {
  // a rejected mirror pod is reported separately
  if (!isApiCurrent || node.rejectedMirrors?.has(component)) return OK;

  if (!reported) return starting('responds, but the kubelet has not reported its pod to the API');
  const isFirstStart = reported.cause === 'starting' && !node.pods?.get(component)?.restarts;
  // an API server that has just become ready is fine: the kubelet probes the same /readyz, and reports its result seconds later
  return component === 'kube-apiserver' && isFirstStart ? OK : reported;
}

const judgeContainers = ({ node, component, digest }: Evidence) =>
  judgePod({ name: nameOnNode(component, node.node), digest, containers: [] }, node);

/** A failure from the runtime's error in starting the pod; undefined if there is none, or the mirror pod explains it better. */
function findStartError(evidence: Evidence): ComponentVerdict | undefined {
  const { node, component, reported, isApiCurrent } = evidence;
  const error = node.startErrors.get(component);
  if (error === undefined) return undefined;
  // if the container has run before, the API and its log have more information
  if (isApiCurrent && reported?.state === 'failing' && reported.cause !== 'image') return undefined;

  if (/^\w*Image/.test(error)) return failing(error, 'image');
  if (error.startsWith('CreatePodSandbox')) return failing(error, 'not-started');
  return failing(error, judgeContainers(evidence).state === 'exited' ? 'crashes' : 'not-started');
}

function findCrash(evidence: Evidence): ComponentVerdict | undefined {
  const { own, log } = evidence;
  const { state, restarts } = judgeContainers(evidence);
  // between two crashes, its container runs for a moment
  const hasCrashed = state === 'exited' || (fatalMessage(log) !== '' && own?.cause === 'unhealthy');
  if (!hasCrashed) return undefined;

  const text = restarts ? `it crashes (${count(restarts, 'restart')})` : 'it crashes';
  return failing(withLog(text, log, exitMessage), 'crashes');
}

function judgeUnhealthyProcess(evidence: Evidence, own: ComponentVerdict, facts: NodeFacts): ComponentVerdict {
  const { reported, isApiCurrent } = evidence;
  // The pod usually has the more specific reason, but only the health check can show that the process hangs.
  if (reported?.state === 'failing') return reported.cause === 'unhealthy' && own.cause === 'hangs' ? own : reported;

  const crash = findCrash(evidence);
  // while a revision is being installed, processes restart on purpose, and count as starting
  if (crash && !isInstalling(facts)) return crash;

  if (isApiCurrent) {
    if (!reported) return starting(`the kubelet has not started its pod; ${own.detail}`);
    if (reported.state !== 'ok') return { ...reported, detail: `${reported.detail}; ${own.detail}` };
  }

  if (own.state === 'failing' && isInstalling(facts)) return starting(own.detail);
  return withLogIfUseful(own, evidence);
}

function withLogIfUseful(own: ComponentVerdict, { node, component, log }: Evidence): ComponentVerdict {
  // without etcd, the log of an API server has only the retries of its client
  const lacksEtcd = component === 'kube-apiserver' && node.health[component]?.failing.includes('etcd');
  if (own.cause !== 'unhealthy' || lacksEtcd) return own;
  return { ...own, detail: withLog(own.detail, log) };
}

/** Undefined if the health endpoint was not checked. */
function healthVerdict(health: Health | undefined, node: NodeState): ComponentVerdict | undefined {
  if (!health) return undefined;
  return health.ok ? OK : failing(healthText(health), health.problem === 'timeout' ? hangsOrSlow(node) : 'unhealthy');
}

/** The kubelet reports to the API server of its own node: while that accepts no writes, the state in the API is old. */
function canKubeletReport(apiserver: Health | undefined): boolean {
  if (!apiserver || apiserver.ok) return true;
  // an API server that responds with failed checks still accepts writes, unless etcd is among them
  return apiserver.failing.length > 0 && !apiserver.failing.includes('etcd');
}

function healthText({ failing: checks, seen }: Health): string {
  return checks.length ? `not ready: ${listed(checks.map((name) => oneLine(name, 60)))}` : oneLine(seen, 120);
}

function withLog(text: string, log: string | undefined, messageIn = lastMessage): string {
  const message = messageIn(log ?? '');
  return message ? `${text}: "${message}"` : text;
}

/** Whether a running command is installing a revision. */
function isInstalling({ lock, transaction }: NodeFacts): boolean {
  return transaction !== undefined && lock !== undefined && lock.secondsLeft > 0;
}

/** Converts a time of this machine's clock to the node's clock. */
function nodeTime({ contact }: NodeState, now: number): number {
  if (contact.kind !== 'reached') return now;
  return now + contact.facts.clock - (contact.clock.sent + contact.clock.received) / 2;
}

/** kube-scheduler is ready when it has filled its caches, and client-go backs off between attempts (tools/cache/reflector.go). */
const SCHEDULER_BACK_OFF = 'if its API server was down, it retries up to a minute later';

type PodEvidence = Pick<Evidence, 'component' | 'digest' | 'log' | 'own'>;

/**
 * The state of a component according to its pod.
 * @param now by the node's clock, milliseconds since the epoch
 */
function judgeMirrorPod(evidence: PodEvidence, pod: MirrorPod, now: number): ComponentVerdict {
  const { digest, log } = evidence;
  if (digestIn(pod.annotations) !== digest)
    return starting('the kubelet still runs an older manifest than the one on the node', 'older-manifest');

  const state = mirrorState(pod, now);
  if (state === 'running') return OK;
  if (state === 'starting') return judgeStartingPod(evidence, pod);
  if (state === 'exited') {
    const what = pod.phase === 'Failed' ? 'its pod has failed' : 'has terminated';
    return failing(crashText(what, pod, log), 'crashes');
  }

  const reason = pod.waitingReason;
  if (reason === undefined) {
    const what = 'started long ago, but not ready';
    return failing(pod.restarts ? crashText(what, pod, log) : what);
  }

  const detail = crashText(oneLine(reason, 60), pod, log);
  if (reason === 'CrashLoopBackOff') return failing(detail, 'crashes');
  return failing(detail, /Image/.test(reason) ? 'image' : 'unhealthy');
}

function judgeStartingPod({ component, log, own }: PodEvidence, pod: MirrorPod): ComponentVerdict {
  const { waitingReason, restarts, startedAt } = pod;
  const what = waitingReason === undefined ? 'not ready yet' : oneLine(waitingReason, 60);
  if (!restarts) {
    const isSyncing = component === 'kube-scheduler' && startedAt !== undefined;
    return starting(isSyncing ? `${what}; ${SCHEDULER_BACK_OFF}` : what);
  }

  const detail = crashText(what, pod, log);
  // between two crashes, its container runs for a moment
  const isCrashing = restarts > 1 && fatalMessage(log) !== '' && own?.state !== 'ok';
  return isCrashing ? failing(detail, 'crashes') : starting(detail);
}

/** `CrashLoopBackOff, exit 1 (7 restarts): "the fatal line"`. */
function crashText(what: string, pod: MirrorPod, log: string): string {
  const { lastTermination: last, restarts } = pod;
  const reason = last?.reason && last.reason !== 'Error' && last.reason !== 'Completed' ? oneLine(last.reason, 40) : '';
  const head = [what, last ? `exit ${last.exitCode}` : '', reason].filter(Boolean).join(', ');
  const withRestarts = restarts ? `${head} (${count(restarts, 'restart')})` : head;

  // the kubelet's message only helps if no process was started; otherwise it is "back-off 5m0s restarting …"
  const ofKubelet = last ? '' : oneLine(pod.waitingMessage ?? '');
  const message = exitMessage(log) || exitMessage(last?.message ?? '') || ofKubelet;
  return message ? `${withRestarts}: "${message}"` : withRestarts;
}
