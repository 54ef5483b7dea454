import { skewInWords } from '../../health/checks/status/clocks.ts';
import { otherNodesText, poolText } from '../../health/checks/status/pools.ts';
import type { CertificateStatus, EtcdStatus, NodeStatus, Status } from '../../health/checks/status/status.ts';
import type { NodeComponent } from '../../health/state/node-state.ts';
import { NO_SCHEDULABLE_NODE } from '../../kubernetes/api/schedulable.ts';
import { subjectsText } from '../../pki/rotation/phases.ts';
import { isWorkerNode } from '../../rules/pools.ts';
import { suggest } from '../../util/advice.ts';
import { bytesInWords, count, groupByKey, listed, oneLine, timeInWords } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { endpointLines } from './endpoint-text.ts';
import { machinesIn, table, wrap } from './format.ts';
import { workersWithOldEndpoint } from './pool-text.ts';
import { problemLines } from './problem-text.ts';
import { withClusterFlags } from './suggestions.ts';

/** Formats the result of `status` as text. */

/**
 * The status as text: a table, a summary of shared components, then the problems and what to do. With `verbose` also etcd members,
 * all certificates and the details of all states in the table.
 */
export function statusText(status: Status, io: TextOptions): string {
  const { columns, color, verbose = false } = io;
  const firstProblem = status.problems[0];
  // a cluster that was never applied needs no table, only its one problem
  if (!status.applied && status.problems.length === 1 && firstProblem)
    return wrap(`${status.cluster.name}: ${firstProblem.message}; ${firstProblem.hint}`, io).join('\n');

  const lines = [...labelled(status.cluster.name, header(status), columns)];
  if (status.applied && !isUnknown(status)) lines.push(...statusTable(status, color));
  if (verbose) lines.push(...detailLines(status.nodes).flatMap((line) => wrap(line, columns, '  ', 4)));
  lines.push(...topicLines(status, io));

  if (status.problems.length) lines.push(...problemLines(status.problems, io));
  else if (status.unchecked.length) lines.push('No problems found, but not everything was checked.');
  else lines.push(color.green('No problems found.'));
  return lines.join('\n');
}

/** Whether nothing is known about any node. The problems then list each node with the reason. */
export const isUnknown = ({ nodes }: Status): boolean =>
  nodes.length > 0 &&
  nodes.every(({ unreachable, components }) => unreachable && components.every(({ state }) => state === 'unknown'));

const labelled = (label: string, text: string, columns: number): readonly string[] =>
  wrap(text, columns, label ? `${label}  ` : '', 2);

/** The lines below the table, each beginning with its topic. */
function topicLines(status: Status, io: TextOptions): readonly string[] {
  const { columns, verbose = false } = io;
  const lines: string[] = [];
  const add = (topic: string, ...texts: readonly string[]) => {
    for (const text of texts) lines.push(...labelled(topic, text, columns));
  };

  const pools = status.unlisted?.pools ?? [];
  const otherNodes = status.unlisted && otherNodesText(status.unlisted);
  add('pool', ...pools.map(poolText));
  if (otherNodes) add('other nodes', otherNodes);

  if (status.etcd && !isUnknown(status)) add('etcd', etcdLine(status.etcd));
  if (status.externalEtcd) add('etcd', status.externalEtcd.endpoints.join(', '));
  if (verbose && status.etcd) lines.push(...memberTable(status.etcd, columns));
  add('snapshots', ...backupLines(status));

  const [firstExpiry, ...certificates] = certificateLines(status.certificates, status.nodes.length, verbose);
  if (firstExpiry !== undefined) add('certificates', firstExpiry);
  for (const line of certificates) lines.push(...wrap(line, columns, '  ', 4));

  add('clocks', ...clockLines(status.nodes, verbose));
  add('locks', ...lockLines(status.nodes));
  add('reboots', ...rebootLines(status.nodes, io));

  const workers = status.nodes.filter(({ role }) => role === 'worker').map(({ node }) => node);
  add('endpoint', ...localEndpointLines(status));
  lines.push(...endpointLines(status.endpoints, [...workers, ...workersWithOldEndpoint(pools)], io));

  if (status.schedulable === false) add('pods', withClusterFlags(NO_SCHEDULABLE_NODE, io.clusterFlags));
  for (const { topic, text } of status.notes) add(topic, withClusterFlags(text, io.clusterFlags));
  add('not checked', ...status.unchecked);
  return lines;
}

/** Pending reboots do not count as problems: otherwise `status` would fail for weeks after automatic updates. */
function rebootLines(nodes: readonly NodeStatus[], { clusterFlags }: TextOptions): readonly string[] {
  const due = nodes.filter(({ needsReboot }) => needsReboot).map(({ node }) => node);
  const text = `pending on ${listed(due, 9)}: ${suggest('bootstrap nodes reboot --all --if-needed')}`;
  return due.length ? [withClusterFlags(text, clusterFlags)] : [];
}

/** A line if the API endpoint works from the nodes, but not from this machine. */
function localEndpointLines({ cluster, endpointProbes: probes }: Status): readonly string[] {
  const alwaysFailed = ({ failed, tries }: Status['endpointProbes'][number]) => failed.length === tries;
  const fromThisMachine = probes.find(({ from }) => from === undefined);
  if (!fromThisMachine || !alwaysFailed(fromThisMachine) || probes.every(alwaysFailed)) return [];
  const why = oneLine(fromThisMachine.failed[0]?.seen ?? '');
  return [`${cluster.endpoint ?? ''} responds to the nodes, but not to this machine: ${why}`];
}

function header({ cluster, nodes, unlisted }: Status): string {
  const etcd = cluster.etcd === 'external' ? ', external etcd' : '';
  const workers = nodes.filter(({ role }) => role === 'worker').length;
  const unlistedWorkers = unlisted?.nodes.filter(({ object }) => isWorkerNode(object)).length ?? 0;
  const machines = machinesIn(nodes.length - workers, workers + unlistedWorkers);
  const endpoint = cluster.endpoint === undefined ? '' : `, ${cluster.endpoint}`;

  const unfinished: string[] = [];
  if (cluster.upgradedFrom !== undefined) unfinished.push(`upgrade from ${cluster.upgradedFrom}`);
  if (cluster.rotation) unfinished.push(`rotation of ${subjectsText(cluster.rotation.subjects)}`);
  const note = unfinished.length ? ` (${unfinished.join(' and ')} not finished)` : '';
  return `Kubernetes ${cluster.kubernetesVersion}${note}, ${machines}${etcd}${endpoint}`;
}

function etcdLine({ members, voters, healthyVoters, unknownVoters, needed, spare, silent }: EtcdStatus): string {
  if (silent !== undefined) return `no member responds: ${silent}`;

  let quorum = `${healthyVoters} of ${count(voters, 'member')} healthy`;
  if (unknownVoters) quorum += `, ${unknownVoters} unknown`;
  if (voters > 1) quorum += `, ${needed} needed: ${mayFail(spare, unknownVoters)}`;

  const sizes = members.map(({ dbSize }) => dbSize).filter((size) => size !== undefined);
  const lags = members.map(({ lag }) => lag).filter((lag) => lag !== undefined);
  // with no-break spaces, so that each figure stays in one line
  const figures: string[] = [];
  if (sizes.length) figures.push(`database\u00a0${bytesInWords(Math.max(...sizes)).replace(' ', '\u00a0')}`);
  if (lags.length) figures.push(`lag\u00a0${Math.max(...lags)}`);
  return figures.length ? `${quorum}; ${figures.join(', ')}` : quorum;
}

/** @param spare how many more members can fail without losing the quorum; undefined if only their pods were checked */
function mayFail(spare: number | undefined, unknownVoters: number): string {
  if (spare === undefined) return 'according to their pods, which can be a minute behind';
  if (spare < 0) return unknownVoters ? 'the state of the others is unknown' : 'no quorum';
  if (spare === 0) return 'no other member may fail';
  return spare === 1 ? 'one may fail' : `${spare} may fail`;
}

function memberTable({ members }: EtcdStatus, columns: number): readonly string[] {
  if (!members.length) return [];

  const rows = members.map(({ name, id, healthy, learner, leader, lag, dbSize, alarms, foreign }) => {
    let role = learner ? 'learner' : 'follower';
    if (leader) role = 'leader';
    const size = dbSize === undefined ? '?' : bytesInWords(dbSize);
    const states = [healthy ? 'healthy' : 'unhealthy', ...alarms];
    if (foreign) states.push('not in the cluster file');
    return [name || '(never started)', id, role, String(lag ?? '?'), size, states.join(', ')];
  });

  const text = table(['MEMBER', 'ID', 'ROLE', 'LAG', 'DATABASE', 'STATE'], rows);
  return text.split('\n').map((line) => `  ${line}`.slice(0, columns).trimEnd());
}

function backupLines({ nodes, uploadedDirectory: copy }: Status): readonly string[] {
  const snapshots: string[] = [];
  const uploads: string[] = [];
  for (const { node, backup } of nodes) {
    if (!backup) continue;
    const last = backup.at === undefined ? 'none yet' : `${backup.at} (${bytesInWords(backup.bytes)})`;
    snapshots.push(`${node} ${last}`);
    if (backup.upload) uploads.push(backup.upload.at ?? '');
  }
  if (!snapshots.length) return [];
  if (!uploads.length) return [listed(snapshots, 7)];

  const newest = uploads.toSorted().at(-1);
  const age = newest ? `${newest}, ${timeInWords(Date.now() - Date.parse(newest))} ago` : 'none yet';
  const directory = copy ? `; the cluster directory there: ${copy.at ?? 'unknown'}` : '';
  return [`${listed(snapshots, 7)}; newest in the bucket: ${age}${directory}`];
}

/** The first certificate to expire, and others that need attention; with `showsAll` all of them. */
function certificateLines(all: readonly CertificateStatus[], nodeCount: number, showsAll: boolean): readonly string[] {
  const [first] = all;
  if (!first) return [];

  const where = ({ nodes: on }: CertificateStatus) => (on.length > 1 && on.length === nodeCount ? 'all' : listed(on));
  const whose = (each: CertificateStatus) => `${where(each)} ${each.name}`;
  const lines = [
    first.state === 'expired'
      ? `the first expired ${daysInWords(-first.daysLeft)} ago (${whose(first)})`
      : `the first expires in ${daysInWords(first.daysLeft)} (${whose(first)})`,
  ];

  const due = all.filter(({ state }) => showsAll || state !== 'ok');
  const limit = showsAll ? due.length : MAX_CERTIFICATES;
  if (showsAll || due.length > 1)
    lines.push(...due.slice(0, limit).map((each) => `${whose(each)}: ${lifeInWords(each)}`));
  if (due.length > limit) lines.push(`and ${due.length - limit} more`);
  return lines;
}

const MAX_CERTIFICATES = 6;

function lifeInWords({ state, daysLeft, notAfter, servedBy }: CertificateStatus): string {
  const day = notAfter.slice(0, notAfter.indexOf('T'));
  const parts = [state === 'expired' ? `expired ${day}` : `${daysInWords(daysLeft)}, until ${day}`];
  if (state === 'not-yet-valid') parts.push('not valid yet');
  if (servedBy) parts.push('still used by a process');
  return parts.join(', ');
}

function daysInWords(days: number): string {
  return days < 1 ? 'less than a day' : count(days, 'day');
}

/** Clocks that differ from the one of this machine; with `showsAll` all clocks. */
function clockLines(nodes: readonly NodeStatus[], showsAll: boolean): readonly string[] {
  const clocks: string[] = [];
  for (const { node, clock } of nodes) {
    if (clock && (showsAll || clock.isOff)) clocks.push(`${node} ${skewInWords(clock)}`);
  }
  if (!clocks.length) return [];
  return [listed(clocks, showsAll ? clocks.length : 6)];
}

function lockLines(nodes: readonly NodeStatus[]): readonly string[] {
  const holders = nodes.flatMap(({ node, lock, revision }) => {
    if (!lock) return [];
    const doing = revision.unfinished?.live ? `, installing revision ${revision.unfinished.to}` : '';
    const who = `held by ${lock.who} since ${lock.since}${doing}`;
    const text = lock.live ? who : `expired lock of ${lock.who} from ${lock.since}; it blocks nothing`;
    return [[text, node] as const];
  });
  return [...groupByKey(holders)].map(([text, on]) => `${listed(on, 5)}: ${text}`);
}

/** Details of all states in the table that are not `ok`. */
function detailLines(nodes: readonly NodeStatus[]): readonly string[] {
  return nodes.flatMap(({ node, components }) =>
    components
      .filter(({ state }) => state !== 'ok')
      .map(({ component, state, detail }) => `${node} ${component}: ${state}${detail && `: ${detail}`}`),
  );
}

/** If there are more nodes, healthy ones are summarized. */
const MAX_ROWS = 15;

const HEADERS: Readonly<Record<NodeComponent, string>> = {
  kubelet: 'KUBELET',
  etcd: 'ETCD',
  'kube-apiserver': 'APISERVER',
  'kube-controller-manager': 'CONTROLLER',
  'kube-scheduler': 'SCHEDULER',
};

/** A table of nodes and components. */
function statusTable(status: Status, color: TextOptions['color']): readonly string[] {
  const { shown, rest } = chosenNodes(status);
  if (!shown.length) return rest;

  const componentNames = new Set(shown.flatMap(({ components }) => components.map(({ component }) => component)));
  const rows = shown.map((node) => [
    node.node,
    ...[...componentNames].map((component) => {
      const state = node.components.find((each) => each.component === component)?.state;
      const leads = component === 'etcd' && state === 'ok' && status.etcd?.leader === node.node;
      // '-' is for a component that the node does not run, as on workers
      return leads ? 'ok (leader)' : (state ?? '-');
    }),
    revisionText(node),
  ]);

  const header = ['NODE', ...[...componentNames].map((component) => HEADERS[component]), 'REVISION'];
  const isState = (column: number) => column > 0 && column <= componentNames.size;
  return [table(header, rows, (cell, column) => (isState(column) ? paintState(cell, color) : cell)), ...rest];
}

/** All nodes if there are few; otherwise the unhealthy ones, and a summary of the others. */
function chosenNodes({ nodes }: Status): { readonly shown: readonly NodeStatus[]; readonly rest: readonly string[] } {
  if (nodes.length <= MAX_ROWS) return { shown: nodes, rest: [] };

  const unhealthy = nodes.filter((node) => !isHealthy(node));
  const shown = unhealthy.slice(0, MAX_ROWS);
  const revisions = groupByKey(nodes.filter(isHealthy).map(({ node, revision }) => [revision.current ?? 'none', node]));
  const hidden = unhealthy.length - shown.length;
  const noun = shown.length ? 'other node' : 'node';
  const summary = [...revisions].map(([revision, on]) => `${count(on.length, noun)} all ok at revision ${revision}`);
  return { shown, rest: hidden ? [`${hidden} more are unhealthy (-o json lists all)`, ...summary] : summary };
}

function isHealthy({ components, revision, drift, strays, unreachable }: NodeStatus): boolean {
  const isApplied = !drift.length && !strays.length && !revision.unfinished && revision.wanted !== false;
  return unreachable === undefined && isApplied && components.every(({ state }) => state === 'ok');
}

/** @param cell begins with the state of a component */
function paintState(cell: string, color: TextOptions['color']): string {
  if (/^ok/.test(cell)) return color.green(cell);
  if (/^(failing|absent)/.test(cell)) return color.red(cell);
  return /^(starting|unknown)/.test(cell) ? color.yellow(cell) : cell;
}

function revisionText({ revision, drift, strays, unreachable, isThroughApi }: NodeStatus): string {
  if (unreachable !== undefined) return '?, unreachable';
  if (isThroughApi) return revision.wanted === false ? 'differs' : '-';

  const { current, unfinished, reverted, wanted: matchesClusterFile } = revision;
  const changedFiles = new Set(drift.map(({ path }) => path)).size;
  const parts = [String(current ?? 'none')];
  if (unfinished) parts.push(unfinished.live ? `${unfinished.to} in progress` : `${unfinished.to} unconfirmed`);
  if (reverted && matchesClusterFile === false) parts.push(`${reverted.revision} rolled back`);
  if (changedFiles) parts.push(`${count(changedFiles, 'file')} changed`);
  if (strays.length) parts.push(count(strays.length, 'unmanaged file'));
  if (matchesClusterFile === false && !unfinished && !reverted) parts.push('changes pending');
  return parts.join(', ');
}
