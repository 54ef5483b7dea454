import { basename } from 'node:path/posix';
import { begunRestore, startsAtBoot } from '../../machines/node-facts.ts';
import { BACKDATED_MS } from '../../pki/x509.ts';
import { POD_COMPONENTS } from '../../render/layout.ts';
import { bytesInWords, count, groupByKey, listed, oneLine, timeInWords } from '../../util/text.ts';
import type { EndpointProbe } from '../endpoints/reach.ts';
import type { EndpointReport } from '../endpoints/report.ts';
import type { NodeComponent, NodeState } from '../node-state.ts';
import { CLOCK_WARNING_MS } from '../preflight/checks.ts';
import { backupProblems } from './backups.ts';
import type { State } from './components.ts';
import { type ClockSkew, type ComponentStatus, type NodeStatus, type Problem, problem } from './status.ts';

const MIB = 1024 ** 2;

/** Less free space is a warning; with less than a sixteenth of it, a revision may not fit. */
const LOW_DISK_BYTES = 1024 * MIB;
const NO_DISK_BYTES = 64 * MIB;

/** Conditions of the cluster on which the solution for a node depends. */
export interface ClusterCondition {
  readonly expired: boolean;
  /** The command that repairs the node: for this node only, unless all must be started in parallel. */
  readonly apply: string;
  /** Other nodes that have etcd data, if this one should have it but does not. */
  readonly nodesWithData: readonly string[];
  /** What repairs the node if its etcd data is damaged. */
  readonly rebuild: string;
}

/** The problems of one node, except clock and certificates. */
export function nodeProblems(status: NodeStatus, observed: NodeState, condition: ClusterCondition): readonly Problem[] {
  return findProblems(status, observed, condition).map((each) => ({ ...each, node: status.node }));
}

function findProblems(status: NodeStatus, observed: NodeState, condition: ClusterCondition): readonly Problem[] {
  const { unreachable, revision } = status;
  if (unreachable !== undefined) {
    const { contact } = observed;
    const hint = contact.kind === 'unreachable' ? contact.hint : undefined;
    const todo = hint ?? 'check that it is running, and that `ssh` works with the settings in spec.nodes[].ssh';
    return [
      problem('error', 'unreachable', `cannot connect to it: ${unreachable}`, todo),
      ...componentProblems(status, condition),
    ];
  }
  if (observed.contact.kind === 'api') {
    // the API does not show whether the cluster file or the node was changed
    const what = 'the running pods differ from the cluster file';
    const hint = '`bootstrap plan` with the same --kubeconfig shows the difference';
    const differs = revision.wanted === false ? [problem('warning', 'not-applied', what, hint)] : [];
    return [...componentProblems(status, condition), ...differs];
  }
  const isNew = revision.current === undefined && revision.unfinished === undefined;
  return [
    ...(isNew ? [neverApplied(status, condition)] : componentProblems(status, condition)),
    ...revisionProblems(status),
    ...fileProblems(status, condition),
    ...machineProblems(status, observed),
    ...backupProblems(status, observed),
    ...restoreProblems(status, observed),
  ];
}

const CORRECT_FILE = 'correct the cluster file, then `bootstrap plan` and `bootstrap apply`';

/** If nothing was ever applied to a node, its missing components are not reported separately. */
function neverApplied({ components, node, revision }: NodeStatus, { nodesWithData }: ClusterCondition): Problem {
  const { reverted } = revision;
  if (nodesWithData.length)
    return problem('error', 'never-applied', `it has no revision, and ${lostDataText(nodesWithData)}`, lostHint(node));
  if (reverted) {
    const what = `its first revision, ${reverted.revision}, was rolled back: ${reverted.why}`;
    return problem('error', 'never-applied', what, CORRECT_FILE);
  }
  const runs = components.filter(({ component, state }) => component !== 'kubelet' && state === 'ok');
  const what = runs.length
    ? `${namesOf(runs)} run there, but \`bootstrap apply\` did not install them: it has no revision`
    : 'nothing has been applied to it yet';
  return problem('error', 'never-applied', what, '`bootstrap plan` shows what `bootstrap apply` would change');
}

function namesOf(components: readonly ComponentStatus[]): string {
  const names = components.map(({ component }) => component);
  return listed(names, 4);
}

const lostDataText = (nodesWithData: readonly string[]): string =>
  `it has no etcd data, but ${listed(nodesWithData)} ${nodesWithData.length > 1 ? 'do' : 'does'}`;

const lostHint = (node: string): string =>
  `check whether its disk is mounted: \`findmnt\` on ${node}. If the data is lost, run \`bootstrap apply\` to add it to etcd as a new member`;

function revisionProblems({ node, revision, lock }: NodeStatus): readonly Problem[] {
  const { unfinished, reverted, wanted } = revision;
  if (unfinished) {
    if (unfinished.live) return [];
    const what =
      unfinished.state === 'placed'
        ? `revision ${unfinished.to} was installed, but never confirmed`
        : `the installation of revision ${unfinished.to} was interrupted (${unfinished.state})`;
    const hint = `\`bootstrap apply --node ${node}\` completes it, \`bootstrap rollback --node ${node}\` undoes it`;
    return [problem('warning', 'unfinished', what, hint)];
  }
  if (wanted !== false || revision.current === undefined) return [];
  if (reverted) {
    const what = `it automatically rolled back revision ${reverted.revision} at ${reverted.at}: ${reverted.why}`;
    return [problem('warning', 'reverted', what, CORRECT_FILE)];
  }
  if (lock?.live) return [];
  const what = 'the cluster file has changes that are not applied';
  return [problem('warning', 'not-applied', what, '`bootstrap plan` shows them, `bootstrap apply` applies them')];
}

/** During an installation, files may belong to the old or the new revision. */
function fileProblems({ node, role, drift, strays, revision }: NodeStatus, { apply }: ClusterCondition) {
  const problems: Problem[] = [];
  if (drift.length && !revision.unfinished) {
    const files = listed(drift.map(({ path, detail }) => `${path} (${detail})`));
    const what = `${count(drift.length, 'file')} changed since revision ${revision.current ?? '?'}: ${files}`;
    const hint = `${apply} restores the files; ${apply.replace('apply', 'plan')} shows the changes first`;
    problems.push(problem('warning', 'drift', what, hint));
  }
  for (const path of strays) {
    const isCopy = role === 'control-plane' && POD_COMPONENTS.some((name) => basename(path).startsWith(name));
    const what = isCopy
      ? 'the kubelet may use this copy instead of the manifest'
      : 'unmanaged file in the manifests directory';
    const hint = `move it away on ${node}: the kubelet runs all files there, except hidden ones`;
    problems.push(problem(isCopy ? 'error' : 'warning', 'stray', `${what}: ${path}`, hint));
  }
  return problems;
}

function machineProblems({ node, disk, components }: NodeStatus, { contact, runtime }: NodeState): Problem[] {
  const problems: Problem[] = [];
  if (runtime?.problem !== undefined) {
    const service = /\bcrio\b/.test(runtime.problem) ? 'crio' : 'containerd';
    const what = `its container runtime does not respond, so no pod can start there: ${runtime.problem}`;
    const hint = `\`systemctl status ${service}\` on ${node} shows why; start it there`;
    problems.push(problem('error', 'runtime', what, hint));
  }
  const room = `free disk space on ${node}; \`df -h\` and \`crictl rmi --prune\` help`;
  if (disk && !disk.writable) {
    const hint = `a file system becomes read-only when its disk fails: \`dmesg\` and \`findmnt\` on ${node} show details`;
    problems.push(problem('error', 'disk', '/var/lib/bootstrap is not writable', hint));
  } else if (disk && disk.freeBytes < LOW_DISK_BYTES) {
    const severity = disk.freeBytes < NO_DISK_BYTES ? 'error' : 'warning';
    problems.push(problem(severity, 'disk', `only ${bytesInWords(disk.freeBytes)} are free on its disk`, room));
  }
  const kubelet = components.find(({ component }) => component === 'kubelet');
  if (contact.kind === 'reached' && kubelet?.state === 'ok' && !startsAtBoot(contact.facts.kubelet)) {
    const what = `kubelet.service is ${contact.facts.kubelet.enabled}: it does not start at boot`;
    const hint = `\`systemctl enable kubelet\` on ${node}`;
    problems.push(problem('warning', 'boot', what, hint, { component: 'kubelet' }));
  }
  return problems;
}

function restoreProblems({ lock }: NodeStatus, { contact }: NodeState): readonly Problem[] {
  const restore = contact.kind === 'reached' ? begunRestore(contact.facts) : undefined;
  if (!restore || lock?.live) return [];
  const what =
    restore.state === 'awaited'
      ? `a new etcd cluster was created here, but the snapshot has not been restored (since ${restore.time})`
      : `an etcd restore was interrupted here (${restore.time})`;
  return [problem('error', 'unfinished', what, '`bootstrap recover` resumes it')];
}

/** Components that fail if a different one on the same node does: processes use the API server of their own node. */
const FOLLOWERS: Readonly<Partial<Record<NodeComponent, readonly NodeComponent[]>>> = {
  kubelet: ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'],
  etcd: ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'],
  'kube-apiserver': ['kube-controller-manager', 'kube-scheduler'],
};

const RANK: Readonly<Record<State, number>> = { ok: 0, unknown: 1, starting: 1, absent: 2, failing: 2 };

/** The unhealthy components of a node, causes first, each with the components that probably fail because of it. */
function componentProblems(status: NodeStatus, condition: ClusterCondition) {
  const { node, components, unreachable } = status;
  // if the node is unreachable, components that could not be checked are not separate problems
  let rest = components.filter(({ state }) => state !== 'ok' && (unreachable === undefined || state === 'failing'));
  const problems: Problem[] = [];
  const missing = rest.filter(({ cause, component }) => cause === 'no-manifest' && component !== 'kubelet');
  if (missing.length > 1) {
    const hint = condition.nodesWithData.length ? lostHint(node) : `${condition.apply} restores them`;
    problems.push(problem('error', 'component', `the manifests of ${namesOf(missing)} are missing`, hint));
    rest = rest.filter((each) => !missing.includes(each));
  }
  for (let first = rest[0]; first; first = rest[0]) {
    const root = first;
    const followers = rest.filter((each) => follows(each, root));
    const what = `${root.detail || root.state}${followers.length ? `; with it: ${namesOf(followers)}` : ''}`;
    const hint = condition.expired && root.cause === 'unhealthy' ? EXPIRED : hintFor(status, root, condition);
    const code = root.cause === 'damaged' ? 'etcd-damaged' : 'component';
    const severity = RANK[root.state] > 1 ? 'error' : 'warning';
    problems.push(problem(severity, code, what, hint, { component: root.component }));
    rest = rest.filter((each) => each !== root && !followers.includes(each));
  }
  return problems;
}

const EXPIRED = 'certificates have expired there: renew them first';

function follows(each: ComponentStatus, root: ComponentStatus): boolean {
  if (!FOLLOWERS[root.component]?.includes(each.component)) return false;
  if (each.cause === 'no-manifest' || each.cause === 'image' || each.cause === 'damaged') return false;
  if (each.cause === 'older-manifest' && root.component !== 'kubelet') return false;
  return RANK[each.state] <= RANK[root.state];
}

function hintFor(
  { node, drift, revision }: NodeStatus,
  { component, state, cause }: ComponentStatus,
  { apply, nodesWithData, rebuild }: ClusterCondition,
): string {
  if (cause === 'damaged') return rebuild;
  if (component === 'kubelet') {
    if (state === 'absent') return `install a kubelet and a container runtime on ${node}, then ${apply}`;
    if (state === 'unknown') return `check that ${node} uses systemd`;
    return `\`journalctl -u kubelet\` on ${node} shows why; ${apply} starts it`;
  }
  if (component === 'etcd' && nodesWithData.length) return `${lostDataText(nodesWithData)}: ${lostHint(node)}`;
  switch (cause) {
    case 'no-manifest':
      return `${apply} restores it`;
    case 'image':
      return `check that ${node} can connect to the registry (spec.imageRepository), and that it has the image`;
    case 'older-manifest':
      return `this can take up to a minute; \`journalctl -u kubelet\` on ${node} shows the reason if it takes longer`;
    case 'no-space':
      return '`bootstrap etcd defrag` releases space, then `bootstrap etcd alarms --disarm` enables writes again; until then, the cluster is read-only';
    case 'unchecked':
      return 'run `bootstrap status` again when an API server responds';
    default:
  }
  if (state === 'starting') return `run \`bootstrap status\` again in a minute; ${logsHint(node, component)}`;
  // an earlier revision has the same files, so a rollback would not help
  if (drift.length) return `${apply} restores the changed files; ${logsHint(node, component)}`;
  const rollback = (revision.current ?? 1) > 1 ? `, or \`bootstrap rollback --node ${node}\`` : '';
  return `if a change caused this, correct the cluster file and run ${apply}${rollback}; ${logsHint(node, component)}`;
}

function logsHint(node: string, component: NodeComponent): string {
  return `\`crictl logs $(crictl ps -aq --name ${component} | head -1)\` on ${node} shows its log`;
}

/**
 * The difference between the node's clock and this machine's. The node's clock was read at some time between sending and
 * receiving, so the middle is the best estimate, with an error of up to half the round trip.
 */
export function clockSkew({ contact }: NodeState): ClockSkew | undefined {
  if (contact.kind !== 'reached') return undefined;
  const { sent, received } = contact.clock;
  // small negative numbers are rounded to -0, which JSON does not have
  const milliseconds = Math.round(contact.facts.clock - (sent + received) / 2) + 0;
  const uncertainty = Math.ceil(Math.abs(received - sent) / 2);
  const isOff = Math.abs(milliseconds) - uncertainty > CLOCK_WARNING_MS;
  return { milliseconds, uncertainty, isOff, perhapsOff: !isOff && Math.abs(milliseconds) > CLOCK_WARNING_MS };
}

/** `1.4 s ahead (± 0.2 s)`, `3 s behind this machine's`. */
export function skewInWords({ milliseconds, uncertainty }: ClockSkew, whose?: string): string {
  if (Math.abs(milliseconds) < 50 && uncertainty < 100 && whose === undefined) return 'right';
  const side = milliseconds < 0 ? 'behind' : whose === undefined ? 'ahead' : 'ahead of';
  const words = [timeInWords(milliseconds), side, ...(whose === undefined ? [] : [whose])].join(' ');
  return uncertainty >= 100 ? `${words} (± ${timeInWords(uncertainty)})` : words;
}

/** Clocks that are certainly wrong. If all nodes agree, it is the clock of this machine. */
export function clockProblems(nodes: readonly NodeStatus[]): readonly Problem[] {
  const clocks = nodes.flatMap(({ node, clock }) => (clock ? [{ node, clock }] : []));
  const off = clocks.filter(({ clock }) => clock.isOff);
  const first = off[0];
  if (!first) return [];
  const skews = off.map(({ clock }) => clock.milliseconds);
  const spread = Math.max(...skews) - Math.min(...skews);
  const slack = 2 * Math.max(...off.map(({ clock }) => clock.uncertainty));
  if (off.length > 1 && off.length === clocks.length && spread - slack <= CLOCK_WARNING_MS) {
    const skew = { ...first.clock, milliseconds: -first.clock.milliseconds };
    const what = `the clock of this machine is ${skewInWords(skew, 'those of all nodes')}`;
    const hint = 'correct it: certificates issued here depend on it';
    return [problem('warning', 'clock', what, hint)];
  }
  return off.map(({ node, clock }) => {
    const severity = Math.abs(clock.milliseconds) - clock.uncertainty > BACKDATED_MS ? 'error' : 'warning';
    const what = `its clock is ${skewInWords(clock, "this machine's")}: etcd leases and certificates depend on it`;
    const hint = `synchronize it with chrony or systemd-timesyncd; \`timedatectl status\` on ${node} shows which one is running`;
    return problem(severity, 'clock', what, hint, { node });
  });
}

/** A kubelet keeps its connections, so a name that is missing in a new certificate only causes errors after a restart. */
export function clientProblems({ cutOff, lost, current }: EndpointReport): readonly Problem[] {
  const losing = [...groupByKey(cutOff.map((each) => [each.endpoint, each]))].map(([endpoint, all]): Problem => {
    const controlPlane = [...new Set(all.flatMap((each) => each.controlPlane))];
    const [use, they] = all.length > 1 ? ['use', 'they lose'] : ['uses', 'it loses'];
    const workers = all.map(({ node }) => node);
    const missing = `which is missing in the certificate of ${listed(controlPlane, 5)}`;
    const what = `${listed(workers, 5)} ${use} the API endpoint ${oneLine(endpoint)}, ${missing}: ${they} access when the kubelet restarts`;
    return problem('error', 'endpoint', what, '`bootstrap apply` adds that name to the certificates again');
  });
  if (!lost.length) return losing;
  const kubelets = lost.length > 1 ? 'the kubelets' : 'the kubelet';
  const what = `${kubelets} of ${listed(lost, 5)} cannot connect to the API`;
  const hint = `\`grep server: /etc/kubernetes/kubelet.conf\` there shows the endpoint. Repair the connection; or add that name to spec.apiServer.certSANs and run \`bootstrap apply\`; or set https://${current} there and restart the kubelet`;
  return [...losing, problem('error', 'endpoint', what, hint)];
}

/**
 * Problems that clients have with the endpoint while API servers are ready. If only this machine cannot connect, that is not a
 * problem: it may only have SSH access.
 */
export function endpointProblems(
  endpoint: string | undefined,
  looks: readonly EndpointProbe[],
  nodes: readonly NodeState[],
): readonly Problem[] {
  const ready = nodes.filter(({ health }) => health['kube-apiserver']?.ok).map(({ node }) => node);
  if (!ready.length) return [];
  const where = `the API at ${oneLine(endpoint ?? '')}`;
  const through = looks.filter(({ failed, tries }) => failed.length < tries);
  const cutOff = looks.filter((look) => !through.includes(look));
  if (!through.length) {
    const [why] = cutOff.flatMap(({ failed }) => failed);
    const what = `no machine can connect to ${where}, but the API server of ${listed(ready)} is ready: ${oneLine(why?.seen ?? '')}`;
    const hint =
      'check that the name resolves to the load balancer, that it is running, and that it has the addresses and port of the control-plane nodes';
    return [problem('error', 'endpoint', what, why?.problem === 'wrong-name' ? NAME_HINT : hint)];
  }
  // if all API servers are ready and some connections work, timeouts only mean that they are slow
  const isSound = nodes.every(({ isWorker, health }) => isWorker || health['kube-apiserver']?.ok);
  const failing = through.flatMap(({ failed }) => failed).filter(({ problem }) => !isSound || problem !== 'timeout');
  const [why] = failing;
  const tries = through.reduce((sum, look) => sum + look.tries, 0);
  const away = cutOff.filter(({ from }) => from !== undefined);
  const problems: Problem[] = [];
  if (failing.length) {
    const what = `${failing.length} of ${tries} connections to ${where} do not lead to a ready API server: ${oneLine(why?.seen ?? '')}`;
    const hint = 'the load balancer must only use API servers that respond to `/readyz` with 200';
    problems.push(problem('error', 'endpoint', what, why?.problem === 'wrong-name' ? NAME_HINT : hint));
  }
  if (away.length) {
    const from = away.flatMap((each) => each.from ?? []);
    const what = `${listed(from, 5)} cannot connect to ${where}, but others can: ${oneLine(away[0]?.failed[0]?.seen ?? '')}`;
    const hint =
      'pods there may need it: check DNS, routes and firewalls, and whether the load balancer accepts connections from its own backends';
    problems.push(problem('warning', 'endpoint', what, hint));
  }
  return problems;
}

const NAME_HINT = '`bootstrap apply` adds that name to the certificates of all control-plane nodes';
