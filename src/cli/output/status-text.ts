import { NO_SCHEDULABLE_NODE } from '../../health/checks/schedulable.ts';
import { skewInWords } from '../../health/checks/status/clocks.ts';
import type { CertificateStatus, EtcdStatus, NodeStatus, Status } from '../../health/checks/status/status.ts';
import type { NodeComponent } from '../../health/state/node-state.ts';
import { subjectsText } from '../../pki/rotation/phases.ts';
import { bytesInWords, count, groupByKey, listed, oneLine, timeInWords } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { endpointLines } from './endpoint-text.ts';
import { machinesIn, table, withClusterFlags, wrap } from './format.ts';
import { problemLines } from './problem-text.ts';

/**
 * The status as text: a table, a summary of shared components, then the problems and what to do. With `verbose` also etcd members,
 * all certificates and the details of all states in the table.
 */
export function statusText(status: Status, io: TextOptions): string {
  const { columns, color, verbose = false } = io;
  const lines = (text: string, label: string) => wrap(text, columns, label ? `${label}  ` : '', 2);
  const only = status.problems[0];
  if (!status.applied && status.problems.length === 1 && only)
    return wrap(`${status.cluster.name}: ${only.what}; ${only.hint}`, io).join('\n');

  const workers = status.nodes.filter(({ role }) => role === 'worker').map(({ node }) => node);
  const none = status.unchecked.length
    ? 'No problems found, but not everything was checked.'
    : color.green('No problems found.');
  return [
    ...lines(header(status), status.cluster.name),
    ...(status.applied ? statusTable(status, color) : []),
    ...(verbose ? detailLines(status.nodes).flatMap((line) => wrap(line, columns, '  ', 4)) : []),
    ...(status.etcd ? lines(etcdLine(status.etcd), 'etcd') : []),
    ...(status.externalEtcd ? lines(status.externalEtcd.endpoints.join(', '), 'etcd') : []),
    ...(verbose && status.etcd ? memberTable(status.etcd, columns) : []),
    ...backupLines(status).flatMap((line) => lines(line, 'snapshots')),
    ...certificateLines(status.certificates, status.nodes.length, verbose).flatMap((line, i) =>
      i ? wrap(line, columns, '  ', 4) : lines(line, 'certificates'),
    ),
    ...clockLines(status.nodes, verbose).flatMap((line) => lines(line, 'clocks')),
    ...lockLines(status.nodes).flatMap((line) => lines(line, 'locks')),
    ...rebootLines(status.nodes, io).flatMap((line) => lines(line, 'reboots')),
    ...localEndpointLines(status).flatMap((line) => lines(line, 'endpoint')),
    ...endpointLines(status.endpoints, workers, io),
    ...(status.schedulable === false ? lines(withClusterFlags(NO_SCHEDULABLE_NODE, io.clusterFlags), 'pods') : []),
    ...status.notes.flatMap(({ topic, text }) => lines(withClusterFlags(text, io.clusterFlags), topic)),
    ...status.unchecked.flatMap((line) => lines(line, 'not checked')),
    ...(status.problems.length ? problemLines(status.problems, io) : [none]),
  ].join('\n');
}

/** Not a problem: after automatic updates, `status` would fail for weeks. */
function rebootLines(nodes: readonly NodeStatus[], { clusterFlags }: TextOptions): readonly string[] {
  const due = nodes.filter(({ needsReboot }) => needsReboot).map(({ node }) => node);
  const text = `pending on ${listed(due, 9)}: \`bootstrap nodes reboot --all --if-needed\``;
  return due.length ? [withClusterFlags(text, clusterFlags)] : [];
}

/** Reports that only this machine cannot connect to the API. */
function localEndpointLines({ cluster, looks }: Status): readonly string[] {
  const isAway = ({ failed, tries }: Status['looks'][number]) => failed.length === tries;
  const here = looks.find(({ from }) => from === undefined);
  if (!here || !isAway(here) || looks.every(isAway)) return [];
  const why = oneLine(here.failed[0]?.seen ?? '');
  return [`${cluster.endpoint ?? ''} responds to the nodes, but not to this machine: ${why}`];
}

function header({ cluster, nodes }: Status): string {
  const etcd = cluster.etcd === 'external' ? ', external etcd' : '';
  const workers = nodes.filter(({ role }) => role === 'worker').length;
  const machines = machinesIn(nodes.length - workers, workers);
  const endpoint = cluster.endpoint === undefined ? '' : `, ${cluster.endpoint}`;
  const unfinished = [
    ...(cluster.upgradedFrom === undefined ? [] : [`upgrade from ${cluster.upgradedFrom}`]),
    ...(cluster.rotation ? [`rotation of ${subjectsText(cluster.rotation.subjects)}`] : []),
  ];
  const back = unfinished.length ? ` (${unfinished.join(' and ')} not finished)` : '';
  return `Kubernetes ${cluster.kubernetesVersion}${back}, ${machines}${etcd}${endpoint}`;
}

function etcdLine({ members, voters, healthyVoters, unknownVoters, needed, spare, silent }: EtcdStatus): string {
  if (silent !== undefined) return `no member responds: ${silent}`;

  const up = `${healthyVoters} of ${count(voters, 'member')} healthy${unknownVoters ? `, ${unknownVoters} unknown` : ''}`;
  const sizes = members.flatMap(({ dbSize }) => (dbSize === undefined ? [] : [dbSize]));
  const lags = members.flatMap(({ lag }) => (lag === undefined ? [] : [lag]));
  const quorum = voters > 1 ? `${up}, ${needed} needed: ${mayFail(spare, unknownVoters)}` : up;
  const figures = [
    ...(sizes.length ? [`database\u00a0${bytesInWords(Math.max(...sizes)).replace(' ', '\u00a0')}`] : []),
    ...(lags.length ? [`lag\u00a0${Math.max(...lags)}`] : []),
  ];
  return figures.length ? `${quorum}; ${figures.join(', ')}` : quorum;
}

function mayFail(spare: number | undefined, unknownVoters: number): string {
  if (spare === undefined) return 'according to their pods, which can be a minute behind';
  if (spare < 0) return unknownVoters ? 'the state of the others is unknown' : 'no quorum';
  if (spare === 0) return 'no other member may fail';
  return spare === 1 ? 'one may fail' : `${spare} may fail`;
}

function memberTable({ members }: EtcdStatus, columns: number): readonly string[] {
  if (!members.length) return [];

  const rows = members.map(({ name, id, healthy, learner, leader, lag, dbSize, alarms, foreign }) => [
    name || '(never started)',
    id,
    leader ? 'leader' : learner ? 'learner' : 'follower',
    String(lag ?? '?'),
    dbSize === undefined ? '?' : bytesInWords(dbSize),
    [healthy ? 'healthy' : 'unhealthy', ...alarms, ...(foreign ? ['not in the cluster file'] : [])].join(', '),
  ]);
  const text = table(['MEMBER', 'ID', 'ROLE', 'LAG', 'DATABASE', 'STATE'], rows);
  return text.split('\n').map((line) => `  ${line}`.slice(0, columns).trimEnd());
}

function backupLines({ nodes, uploadedDirectory: copy }: Status): readonly string[] {
  const told = nodes.flatMap(({ node, backup }) =>
    backup ? [`${node} ${backup.at === undefined ? 'none yet' : `${backup.at} (${bytesInWords(backup.bytes)})`}`] : [],
  );
  const uploads = nodes.flatMap(({ backup }) => (backup?.upload ? (backup.upload.at ?? '') : []));
  const newest = uploads.toSorted().at(-1);
  const age = newest ? `${newest}, ${timeInWords(Date.now() - Date.parse(newest))} ago` : 'none yet';
  const directory = copy ? `; the cluster directory there: ${copy.at ?? 'unknown'}` : '';
  return told.length ? [listed(told, 7) + (uploads.length ? `; newest in the bucket: ${age}${directory}` : '')] : [];
}

/** The first certificate to expire, and others that need attention; with `every` all of them. */
function certificateLines(all: readonly CertificateStatus[], nodes: number, every: boolean): readonly string[] {
  const [first] = all;
  if (!first) return [];

  const where = ({ nodes: on }: CertificateStatus) => (on.length > 1 && on.length === nodes ? 'all' : listed(on));
  const whose = (each: CertificateStatus) => `${where(each)} ${each.name}`;
  const due = all.filter(({ state }) => every || state !== 'ok');
  const most = every ? due.length : MAX_CERTIFICATES;
  return [
    first.state === 'expired'
      ? `the first expired ${daysInWords(-first.daysLeft)} ago (${whose(first)})`
      : `the first expires in ${daysInWords(first.daysLeft)} (${whose(first)})`,
    ...(every || due.length > 1 ? due.slice(0, most).map((each) => `${whose(each)}: ${lifeInWords(each)}`) : []),
    ...(due.length > most ? [`and ${due.length - most} more`] : []),
  ];
}

const MAX_CERTIFICATES = 6;

function lifeInWords({ state, daysLeft, notAfter, servedBy }: CertificateStatus): string {
  const day = notAfter.slice(0, notAfter.indexOf('T'));
  const end = state === 'expired' ? `expired ${day}` : `${daysInWords(daysLeft)}, until ${day}`;
  return `${end}${state === 'not-yet-valid' ? ', not valid yet' : ''}${servedBy ? ', still used by a process' : ''}`;
}

function daysInWords(days: number): string {
  return days < 1 ? 'less than a day' : count(days, 'day');
}

/** Clocks that differ from the one of this machine; with `every` all clocks. */
function clockLines(nodes: readonly NodeStatus[], every: boolean): readonly string[] {
  const told = nodes.flatMap(({ node, clock }) =>
    clock && (every || clock.isOff) ? [`${node} ${skewInWords(clock)}`] : [],
  );
  return told.length ? [listed(told, every ? told.length : 6)] : [];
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

  const found = new Set(shown.flatMap(({ components }) => components.map(({ component }) => component)));
  const rows = shown.map((node) => [
    node.node,
    ...[...found].map((component) => {
      const state = node.components.find((each) => each.component === component)?.state;
      const leads = component === 'etcd' && state === 'ok' && status.etcd?.leader === node.node;
      // workers have fewer components
      return leads ? 'ok (leader)' : (state ?? '-');
    }),
    revisionText(node),
  ]);

  const header = ['NODE', ...[...found].map((component) => HEADERS[component]), 'REVISION'];
  const isState = (column: number) => column > 0 && column <= found.size;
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

  const { current, unfinished, reverted, wanted } = revision;
  return [
    String(current ?? 'none'),
    ...(unfinished ? [unfinished.live ? `${unfinished.to} in progress` : `${unfinished.to} unconfirmed`] : []),
    ...(reverted && wanted === false ? [`${reverted.revision} rolled back`] : []),
    ...(drift.length ? [`${count(new Set(drift.map(({ path }) => path)).size, 'file')} changed`] : []),
    ...(strays.length ? [`${count(strays.length, 'unmanaged file')}`] : []),
    ...(wanted === false && !unfinished && !reverted ? ['changes pending'] : []),
  ].join(', ');
}
