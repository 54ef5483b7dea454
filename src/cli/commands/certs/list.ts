import { resolve } from 'node:path';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import type { CertificateRow } from '../../../health/certificates/inventory.ts';
import type { LiveView } from '../../../health/certificates/live.ts';
import { day, daysLeft, leftInWords } from '../../../pki/checks/life.ts';
import type { ListedState } from '../../../pki/list.ts';
import type { CertificateFacts } from '../../../pki/x509/facts.ts';
import { writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError, EXIT_STATUS } from '../../../util/errors.ts';
import { exposition, mergedSamples, type Sample, wholeSeconds } from '../../../util/exposition.ts';
import { groupByKey, isoTime } from '../../../util/text.ts';
import { type Data, pick, processIo, type TextOptions, yamlText } from '../../io.ts';
import { table, wrap } from '../../output/format.ts';
import {
  collectOverview,
  isUnreachable,
  type Overview,
  type OverviewOptions,
  onNode,
  warnOfUnreachable,
} from './overview.ts';

/** `certs list`: every certificate with its path, its users and the effect of renewing it. */
export async function certsList(options: OverviewOptions): Promise<number> {
  const { prometheus } = options;
  if (prometheus === '-' && processIo(options).isData) {
    throw new BootstrapError('usage', `--prometheus - and -o ${options.output} both write to stdout`, {
      hint: 'choose a file for one of them',
    });
  }

  const { io, found: overview } = await collectOverview(options);
  if (prometheus !== undefined) {
    const text = prometheusText(overview);
    if (prometheus === '-') io.out(text.trimEnd());
    // node_exporter runs as another user
    else await writeFileAtomic(resolve(prometheus), text, 0o644);
  }

  // a job that writes metrics every hour needs no table in its log
  if (prometheus === undefined || io.isData) {
    io.result(listData(overview), () => listText(overview, io));
  }
  warnOfUnreachable(overview, io);
  return isUnreachable(overview.live) ? EXIT_STATUS.unreachable : 0;
}

/** `certs list` for `-o json` and `-o yaml`. Keys are stable; unknown values are null. */
function listData({ cluster, rows, keys, now, live }: Overview): Data {
  return {
    cluster: cluster.name,
    generatedAt: now.toISOString(),
    certificates: rows.map((row) => rowData(row, now, live)),
    serviceAccount: {
      name: 'service-account',
      ...pick(keys, 'algorithm', 'hasKey'),
      acceptedKeys: keys.accepted,
      ...pick(keys, 'problems', 'path'),
      onRotation: keys.change && changeData(keys.change),
    },
    live: live && liveData(live, now),
  };
}

function rowData(row: CertificateRow, now: Date, live: LiveView | undefined): Data {
  const { name, kind, node, roles, age, authority: ca, state, facts, problems, hasKey, uses, path, places } = row;
  const agreement = live?.agreements.get(row);
  const served = live?.served.filter((each) => each.row === row) ?? [];
  return {
    name,
    kind,
    node,
    ...(kind === 'authority' ? { roles, age } : { ca }),
    state,
    ...factsData(facts, now),
    problems,
    hasKey,
    uses: uses.map(({ component, by }) => ({ component, by })),
    path,
    nodePaths: places.map((place) => place.path),
    onRenewal: row.change && changeData(row.change),
    ...(live && {
      live: agreement && {
        agreement: agreement.text,
        node: agreement.node,
        process: agreement.process,
        served: served.map((each) => ({ port: each.port, ...factsData(each.facts, now) })),
      },
    }),
  };
}

/** `why` is the reason why the node could not be checked, and undefined if it was checked. */
export const nodeData = ({ name, why }: LiveView['nodes'][number]): Data => ({
  name,
  reachable: why === undefined,
  unreachable: why,
});

export function factsData(facts: CertificateFacts | undefined, now: Date): { readonly [key: string]: Data } {
  const known: Partial<CertificateFacts> = facts ?? {};
  return {
    ...pick(known, 'subject', 'sans', 'issuer', 'algorithm'),
    notBefore: facts && isoTime(facts.notBefore),
    notAfter: facts && isoTime(facts.notAfter),
    daysLeft: facts && daysLeft(facts.notAfter, now.getTime()),
    ...pick(known, 'serial', 'fingerprint'),
  };
}

function changeData({ kind, restarts, seconds, text }: NonNullable<CertificateRow['change']>): Data {
  return { kind, restarts, withinSeconds: seconds, text };
}

function liveData({ nodes, served, differing, foreign, silent, externalEtcd }: LiveView, now: Date): Data {
  return {
    nodes: nodes.map(nodeData),
    served: served.map((each) => ({
      ...pick(each, 'node', 'server', 'port'),
      certificate: each.row?.name,
      state: each.state,
      ...factsData(each.facts, now),
    })),
    differing: differing.map(({ node, row: { name }, state, facts }) => {
      return { node, name, state, ...factsData(facts, now) };
    }),
    ...(externalEtcd.length > 0 && {
      externalEtcd: externalEtcd.map((each) => ({
        ...pick(each, 'node', 'name', 'path', 'state'),
        ...factsData(each.facts, now),
      })),
    }),
    silent: silent.map((each) => pick(each, 'node', 'server', 'port', 'why')),
    foreign: foreign.map((each) => ({ ...pick(each, 'node', 'kind', 'path', 'state'), ...factsData(each.facts, now) })),
  };
}

/** A table by node, then the problems of single certificates. With `verbose` all data, as YAML. */
function listText(overview: Overview, io: TextOptions): string {
  if (io.verbose) return yamlText(listData(overview));
  const notes = [...problemTexts(overview), ...restartTexts(overview), ...liveNotes(overview)];
  return [certificateTable(overview, io.color), ...notes.flatMap((text) => wrap(text, io.columns, '', 2))].join('\n');
}

interface Line {
  readonly cells: readonly string[];
  readonly state?: ListedState | undefined;
}

function certificateTable(overview: Overview, color: TextOptions['color']): string {
  const { rows, live, cluster } = overview;
  const lineOf = (row: CertificateRow): Line => ({ cells: cellsOf(row, overview), state: row.state });

  const lines = rows.filter(({ kind }) => kind === 'authority').map(lineOf);
  lines.push(serviceAccountLine(overview));
  // undefined selects the certificates that belong to no node
  for (const place of [undefined, ...allNodes(cluster).map(({ name }) => name)]) {
    const leaves = rows.filter(({ kind, node }) => kind === 'leaf' && node === place);
    if (leaves.length) lines.push({ cells: [place ?? 'cluster directory'] }, ...leaves.map(lineOf));
  }

  const header = ['CAs', 'EXPIRES', 'LEFT', 'STATE', ...(live ? ['LIVE'] : ['CA', 'RENEWAL'])];
  const cells = lines.map((each) => each.cells);
  return table(header, cells, (cell, _, row) => {
    // row 0 is the header
    const state = lines[row - 1]?.state ?? 'ok';
    const isHeading = cells[row - 1]?.length === 1;
    if (isHeading) return color.bold(cell);
    if (state === 'ok') return cell;
    return state === 'ending' || state === 'misfit' ? color.yellow(cell) : color.red(cell);
  });
}

function cellsOf(row: CertificateRow, { now, live }: Overview): readonly string[] {
  const { facts, state } = row;
  const time = facts ? [day(facts.notAfter), `${daysLeft(facts.notAfter, now.getTime())}d`] : ['-', '-'];
  // with `spec.pki.extendOnNodes`, the node extends its own copy, so the copy in pki/ may expire without harm
  const isLeftToNode = state === 'ok' && facts?.isExtendable && facts.notAfter < now.getTime();
  const common = [`  ${labelOf(row)}`, ...time, isLeftToNode ? 'left to the node' : STATES[state]];

  if (live) return [...common, live.agreements.get(row)?.text ?? '-'];
  if (row.isOfExternalEtcd) return [...common, '-', 'external'];
  if (row.kind === 'authority') return [...common, '-', 'rotate'];
  const renewal = row.change?.kind ?? '-';
  return [...common, issuerCell(row), RENEWALS[renewal] ?? renewal];
}

function serviceAccountLine({ keys, live }: Overview): Line {
  const state = keys.problems.length ? 'misfit' : 'ok';
  const cells = ['  service-account (key)', '-', '-', STATES[state], '-'];
  if (!live) cells.push('rotate');
  return { cells, state };
}

/** Labels for the renewal types whose internal names would confuse users. */
const RENEWALS: Readonly<Record<string, string>> = { nothing: 'not in use', own: 'automatic' };

const STATES: Readonly<Record<ListedState, string>> = {
  ok: 'ok',
  ending: 'expiring',
  expired: 'expired',
  'not-yet-valid': 'not yet valid',
  misfit: 'mismatch',
  missing: 'missing',
};

/** `kubernetes (old)`, `etcd/server`. */
function labelOf({ name, age }: CertificateRow): string {
  return age ? `${name} (${age})` : name;
}

/** The CA by its name in the table; other issuers are only in the details. */
function issuerCell({ facts }: CertificateRow): string {
  if (!facts) return '-';
  const { issuedBy } = facts;
  return typeof issuedBy === 'object' ? [issuedBy.ca, issuedBy.age].filter(Boolean).join(' ') : 'other';
}

function problemTexts({ rows, keys }: Overview): readonly string[] {
  const texts: string[] = [];
  for (const row of rows) {
    const problems = [...row.problems];
    if (row.state === 'not-yet-valid') problems.push(`is not valid before ${isoTime(row.facts?.notBefore ?? 0)}`);
    if (problems.length) texts.push(`${onNode(row.node, labelOf(row))}: ${problems.join('; ')}`);
  }
  return [...texts, ...keys.problems.map((text) => `service-account: ${text}`)];
}

/** What restarts if certificates are renewed. Nothing does, unless a flag of the user causes it. */
function restartTexts({ rows }: Overview): readonly string[] {
  const restarts: [processes: string, certificate: string][] = [];
  for (const { kind, node, name, change } of rows) {
    if (kind === 'leaf' && change?.kind === 'restart')
      // the no-break space keeps node and name on one line when the text is wrapped
      restarts.push([change.restarts.join(', '), `${node}\u00a0${name}`]);
  }
  return [...groupByKey(restarts)].map(([what, names]) => `renewing ${names.join(', ')} restarts ${what}`);
}

/** Notes from `--live`: the nodes and ports that could not be checked, and certificates that are not in the cluster directory. */
function liveNotes({ live, now }: Overview): readonly string[] {
  if (!live) return [];
  const expiryText = ({ facts }: { readonly facts: CertificateFacts }) =>
    `until ${day(facts.notAfter)}, ${leftInWords(facts.notAfter, now.getTime())}`;
  const hasReadFiles = live.nodes.some(({ why }) => why === undefined);
  const silentPortText = hasReadFiles ? 'serves no certificate' : 'cannot be checked without SSH';

  const unchecked = live.nodes
    .filter(({ why }) => why !== undefined)
    .map(({ name, why }) => `${name}: cannot be checked: ${why}`);
  if (!hasReadFiles && !isUnreachable(live)) unchecked.unshift('only the API was checked, not the files on the nodes');

  const foreign = live.foreign.map((each) =>
    each.kind === 'own'
      ? `${each.node} kubelet: has its own client certificate, issued by the ${each.facts.issuer}, ${expiryText(each)}`
      : `${each.node} ${each.path}: also trusts ${each.facts.subject} (${expiryText(each)}), which is not in the cluster directory`,
  );
  const ofEtcd = live.externalEtcd.map((each) => `${each.node} ${each.name}: ${each.path}, ${expiryText(each)}`);
  const served = live.served
    .filter(({ row }) => !row)
    .map((each) => {
      const by = each.facts.issuedBy === 'itself' ? 'self-signed' : `issued by the ${each.facts.issuer}`;
      return `${each.node} ${each.server}: port ${each.port} serves its own certificate, ${by}, ${expiryText(each)}`;
    });
  const silent = live.silent.map(
    ({ node, server, port, why }) => `${node} ${server}: port ${port} ${silentPortText}: ${why}`,
  );
  return [...unchecked, ...foreign, ...ofEtcd, ...served, ...silent];
}

/**
 * The certificates in the text format of Prometheus, for node_exporter's textfile collector. Never change the help texts:
 * the collector rejects files with different descriptions of one metric.
 */
export function prometheusText({
  cluster: { name: cluster },
  rows,
  now,
  live,
}: Pick<Overview, 'rows' | 'now' | 'live'> & { readonly cluster: Pick<Cluster, 'name'> }): string {
  const known = rows.flatMap(({ name, node = '', facts }) =>
    facts ? [{ labels: { cluster, node, name, issuer: facts.issuer }, facts }] : [],
  );
  const served = (live?.served ?? []).map(({ node, port, server, row, facts }) => ({
    labels: { cluster, node, name: row?.name ?? server, issuer: facts.issuer, port: String(port) },
    value: wholeSeconds(facts.notAfter),
  }));

  // if several certificates have the same labels, such as CAs with the same name, the earliest time is reported
  const metric = (name: string, help: string, samples: readonly Sample[]) =>
    exposition('gauge', name, help, mergedSamples(samples, Math.min));
  return [
    metric(
      'bootstrap_certificate_not_after_seconds',
      'When a certificate in the cluster directory ends, in seconds since 1970.',
      known.map(({ labels, facts }) => ({ labels, value: wholeSeconds(facts.notAfter) })),
    ),
    metric(
      'bootstrap_certificate_not_before_seconds',
      'From when on a certificate in the cluster directory is valid, in seconds since 1970.',
      known.map(({ labels, facts }) => ({ labels, value: wholeSeconds(facts.notBefore) })),
    ),
    metric('bootstrap_certificates_generated_seconds', 'When these metrics were written, in seconds since 1970.', [
      { labels: { cluster }, value: wholeSeconds(now.getTime()) },
    ]),
    metric(
      'bootstrap_certificate_served_not_after_seconds',
      'When a certificate ends that a process shows in TLS handshakes, in seconds since 1970.',
      served,
    ),
    metric(
      'bootstrap_node_up',
      'Whether a control-plane node could be looked at.',
      (live?.nodes ?? []).map(({ name, why }) => ({
        labels: { cluster, node: name },
        value: why === undefined ? 1 : 0,
      })),
    ),
  ].join('');
}
