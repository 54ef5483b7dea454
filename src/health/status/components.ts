import type { NodeFacts } from '../../machines/node-facts.ts';
import { MANIFESTS, POD_COMPONENTS, type PodComponent } from '../../render/layout.ts';
import { count, listed, oneLine } from '../../util/text.ts';
import type { Health } from '../component-health.ts';
import { digestIn } from '../manifest.ts';
import type { NodeState } from '../node-state.ts';
import type { MirrorPod } from '../pods/mirror-pod.ts';
import { lastMessage } from '../pods/problems.ts';
import { judgePod } from '../pods/verdict.ts';
import { etcdVerdict } from './etcd.ts';
import type { EtcdObservation } from './observe.ts';
import type { ComponentStatus } from './status.ts';

const OK: Verdict = { state: 'ok', detail: '', cause: 'none' };

/** The state of all components of a node. `now`: milliseconds since the epoch, by this machine's clock. */
export function componentsOf(node: NodeState, etcd: EtcdObservation, now: number): readonly ComponentStatus[] {
  const pods = node.isWorker
    ? []
    : POD_COMPONENTS.filter((component) => component !== 'etcd' || etcd.kind !== 'external');
  return [
    { component: 'kubelet', ...kubeletVerdict(node), restarts: undefined },
    ...pods.map((component) => ({
      component,
      ...componentVerdict(node, component, etcd, now),
      restarts: node.pods?.get(component)?.restarts,
    })),
  ];
}

function kubeletVerdict({ contact, health, logs }: NodeState): Verdict {
  const asked = health.kubelet;
  const own = healthVerdict(asked);
  if (contact.kind === 'api' && own) return own;
  if (contact.kind !== 'reached') return { state: 'unknown', detail: '', cause: 'not-seen' };
  const { active } = contact.facts.kubelet;
  if (active === 'absent') return { state: 'absent', detail: 'kubelet.service does not exist', cause: 'no-manifest' };
  if (active === 'activating' || active === 'reloading') {
    return { state: 'starting', detail: `kubelet.service is ${active}`, cause: 'not-well' };
  }
  if (active !== 'active' && active !== 'unknown') {
    const said = withLog(`kubelet.service is ${oneLine(active, 40)}`, logs.get('kubelet'));
    return { state: 'failing', detail: said, cause: 'not-well' };
  }
  if (asked && !asked.ok)
    return { state: 'failing', detail: withLog(said(asked), logs.get('kubelet')), cause: 'not-well' };
  if (active === 'active' || asked) return OK;
  return { state: 'unknown', detail: 'systemd does not report its state', cause: 'not-seen' };
}

/** Combines the component's own health check with the state of its pod in the API. */
function componentVerdict(node: NodeState, component: PodComponent, etcd: EtcdObservation, now: number): Verdict {
  const own = component === 'etcd' ? etcdVerdict(node.node, etcd) : healthVerdict(node.health[component]);
  const pod = node.pods?.get(component);
  const log = node.logs.get(component) ?? '';
  const { contact } = node;
  // if the manifest was not read, the running pod counts as current
  const manifest = node.manifests.find(({ path }) => path === `${MANIFESTS}/${component}.yaml`);
  const digest = manifest ? manifest.digest : digestIn(pod?.annotations);
  const said = pod && podVerdict(pod, digest, log, nodeTime(node, now));
  if (contact.kind === 'api' && node.health.kubelet?.ok)
    return said ?? { state: 'absent', detail: 'the API has no pod of it', cause: 'not-well' };
  if (contact.kind !== 'reached') {
    // the API reports pods of a dead machine as ready for a while
    if (own?.state === 'ok') return own;
    return said?.state === 'failing' ? said : { state: 'unknown', detail: '', cause: 'not-seen' };
  }
  const files = ['yaml', 'yml', 'json'].map((extension) => `${component}.${extension}`);
  if (!contact.facts.manifests.some((name) => files.includes(name))) {
    const still = own?.state === 'ok' ? ', but it still responds' : '';
    return { state: 'absent', detail: `${MANIFESTS}/${component}.yaml is missing${still}`, cause: 'no-manifest' };
  }
  const fresh = node.pods !== undefined && canReport(node.health['kube-apiserver']);
  if (own?.state === 'ok') {
    if (!fresh) return own;
    if (said) return said;
    const detail = 'responds, but the kubelet has not reported its pod to the API';
    return { state: 'starting', detail, cause: 'not-well' };
  }
  const trouble = node.trouble.get(component);
  // if the container has run before, the API and its log have more information
  if (trouble !== undefined && (!fresh || said?.state !== 'failing' || said.cause === 'image'))
    return { state: 'failing', detail: trouble, cause: /^\w*Image/.test(trouble) ? 'image' : 'not-well' };
  if (own) {
    if (said?.state === 'failing') return said;
    if (fresh && said && said.state !== 'ok') return { ...said, detail: `${said.detail}; ${own.detail}` };
    if (fresh && !said)
      return { state: 'starting', detail: `the kubelet has not started its pod; ${own.detail}`, cause: 'not-well' };
    return own.state === 'failing' && isBusy(contact.facts)
      ? { ...own, state: 'starting' }
      : { ...own, detail: withLog(own.detail, log) };
  }
  if (fresh) return said ?? { state: 'starting', detail: 'the kubelet has not started its pod', cause: 'not-well' };
  return { state: 'unknown', detail: 'neither it nor an API server responds', cause: 'not-seen' };
}

/** Undefined if the health endpoint was not checked. */
function healthVerdict(health: Health | undefined): Verdict | undefined {
  if (!health) return undefined;
  return health.ok ? OK : { state: 'failing', detail: said(health), cause: 'not-well' };
}

/** The kubelet reports to the API server of its own node: while that accepts no writes, the state in the API is old. */
function canReport(apiserver: Health | undefined): boolean {
  return !apiserver || apiserver.ok || (apiserver.failing.length > 0 && !apiserver.failing.includes('etcd'));
}

function said({ failing, seen }: Health): string {
  return failing.length ? `not ready: ${listed(failing.map((name) => oneLine(name, 60)))}` : oneLine(seen, 120);
}

function withLog(text: string, log: string | undefined): string {
  const message = lastMessage(log ?? '');
  return message ? `${text}: "${message}"` : text;
}

function isBusy({ lock, transaction }: NodeFacts): boolean {
  return transaction !== undefined && lock !== undefined && lock.secondsLeft > 0;
}

function nodeTime({ contact }: NodeState, now: number): number {
  if (contact.kind !== 'reached') return now;
  return now + contact.facts.clock - (contact.clock.sent + contact.clock.received) / 2;
}

/**
 * The state of a component according to its pod.
 * @param wanted the digest of the manifest on the node
 * @param log the last lines of its container's log; '' if they were not read
 * @param now by the node's clock, milliseconds since the epoch
 */
function podVerdict(pod: MirrorPod, wanted: string | undefined, log: string, now: number): Verdict {
  const name = 'it';
  const { state, isOld } = judgePod({ name, digest: wanted, containers: [] }, { mirrors: new Map([[name, pod]]), now });
  if (isOld) {
    const detail = 'the kubelet still runs an older manifest than the one on the node';
    return { state: 'starting', detail, cause: 'older-manifest' };
  }
  if (state === 'running') return OK;
  const { waitingReason: reason, phase, restarts } = pod;
  const isPlain = !restarts && state !== 'exited' && (state === 'starting' || reason === undefined);
  const unready = state === 'waiting' ? 'started long ago, but not ready' : 'not ready yet';
  const ended = phase === 'Failed' ? 'its pod has failed' : 'has terminated';
  const what = state === 'exited' ? ended : reason === undefined ? unready : oneLine(reason, 60);
  return {
    state: state === 'starting' ? 'starting' : 'failing',
    detail: isPlain ? what : crashed(what, pod, log),
    cause: /Image/.test(reason ?? '') ? 'image' : 'not-well',
  };
}

/** `CrashLoopBackOff, exit 1 (7 restarts): "the last line"`. */
function crashed(what: string, pod: MirrorPod, log: string): string {
  const { lastTermination: last, restarts } = pod;
  const reason = last?.reason && last.reason !== 'Error' && last.reason !== 'Completed' ? oneLine(last.reason, 40) : '';
  const head = [what, last ? `exit ${last.exitCode}` : '', reason].filter(Boolean).join(', ');
  // the kubelet's message only helps if no process was started; otherwise it is "back-off 5m0s restarting …"
  const message =
    lastMessage(log) || lastMessage(last?.message ?? '') || (last ? '' : oneLine(pod.waitingMessage ?? ''));
  return `${head}${restarts ? ` (${count(restarts, 'restart')})` : ''}${message ? `: "${message}"` : ''}`;
}

/** `starting`: in progress, without errors. `unknown`: could not be checked. */
export type State = 'ok' | 'starting' | 'failing' | 'absent' | 'unknown';

/** Why a component is unhealthy, as far as it matters for the solution. */
type Cause = 'none' | 'no-manifest' | 'older-manifest' | 'image' | 'no-space' | 'not-well' | 'not-seen';

export interface Verdict {
  readonly state: State;
  /** Human-readable; '' if there is nothing to add. */
  readonly detail: string;
  readonly cause: Cause;
}
