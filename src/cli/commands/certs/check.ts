import { day, days, lifeInWords } from '../../../pki/checks/life.ts';
import type { ListedState } from '../../../pki/list.ts';
import { readReplaced, type Undelivered, undeliveredByNode } from '../../../pki/records/undelivered.ts';
import { rejectLostJournal } from '../../../pki/rotation/lost-journal.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { externalEtcdFiles } from '../../../render/credentials/external-etcd.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../../util/errors.ts';
import type { Problem } from '../../../util/problem.ts';
import { count, listed } from '../../../util/text.ts';
import { isDelivered, recordDelivery } from '../../../workflows/certs/confirm-delivery.ts';
import { isUrgent } from '../../../workflows/certs/undelivered.ts';
import type { Data, Io } from '../../io.ts';
import { wrap } from '../../output/format.ts';
import { reportRenewal, undeliveredData } from '../../output/undelivered-text.ts';
import { type CertificateFinding, certificatesInFiles, findingsOf, keyFindings } from './findings.ts';
import { factsData, nodeData } from './list.ts';
import {
  collectOverview,
  isUnreachable,
  type Overview,
  type OverviewOptions,
  onNode,
  warnOfUnreachable,
} from './overview.ts';

/** Prints the result of `certs check`. overview.ts collects the certificates, and findings.ts decides which are problems. */

/** `certs check`: lists expired, expiring and unusable certificates, with the fix. Returns 2 if there are any. */
export async function certsCheck(options: OverviewOptions): Promise<number> {
  const { io, found: overview } = await collectOverview(options);
  rejectLostJournal(openPlainStore(overview.workspace.dir), overview.cluster);
  // with --kubeconfig, the user has no access to the keys
  const ofKeys = options.kubeconfig === undefined ? keyFindings(overview) : [];
  const inFiles = await certificatesInFiles(overview, options.node);
  const findings = [...ofKeys, ...findingsOf(overview, inFiles)];
  const problems = findings.map((finding) => problemOf(finding, overview.now));
  const undelivered = await findUndelivered(overview, io);
  const hasProblems = findings.length > 0 || undelivered.some(isUrgent);
  const notSeen = [...listNotSeen(overview), ...notSeenOfExternalEtcd(overview)];

  const data = { ...checkData(overview, findings, hasProblems), undelivered: undeliveredData(undelivered), notSeen };
  io.result(data, () => [
    checkText(overview, problems, io, undelivered, inFiles),
    ...notSeen.flatMap((text) => wrap(`not seen: ${text}`, io, '', 2)),
  ]);
  reportRenewal(io, undelivered);
  warnOfUnreachable(overview, io);

  if (isUnreachable(overview.live)) return EXIT_STATUS.unreachable;
  return hasProblems ? EXIT_STATUS.difference : 0;
}

/**
 * The selected nodes that still lack their renewed certificates, according to the record in `pki/`.
 * If the live check finds the certificates on a node, the record is updated.
 */
async function findUndelivered(
  { workspace: { dir }, rows, now, within, live }: Overview,
  io: Io,
): Promise<readonly Undelivered[]> {
  const selected = new Set(rows.map(({ node }) => node));
  const replaced = readReplaced(openPlainStore(dir)).filter(({ node }) => selected.has(node));
  const recorded = undeliveredByNode(replaced, now, within);
  const delivered = recorded.filter((each) => live && isDelivered(each, live)).map(({ node }) => node);
  if (!delivered.length) return recorded;

  try {
    await recordDelivery(dir, delivered);
    io.note(`the renewed certificates have arrived on ${listed(delivered, 5)}; recorded in pki/`);
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    io.warn(`the delivery to ${listed(delivered, 5)} was not recorded: ${error.message}`);
  }
  return recorded.filter(({ node }) => !delivered.includes(node));
}

/** Describes the certificates that this run could not check. */
function listNotSeen({ rows, live }: Overview): readonly string[] {
  if (!live) return ['the certificates on the nodes; --live checks them'];

  // `why` is the reason why a node could not be read
  const read = live.nodes.filter(({ why }) => why === undefined).map(({ name }) => name);
  const unread = [...new Set(rows.flatMap(({ node }) => node ?? []))].filter((node) => !read.includes(node));
  const silent = live.silent.map(({ node, server }) => onNode(node, server));

  const notSeen: string[] = [];
  if (unread.length) notSeen.push(`the certificate files on ${listed(unread, 5)}`);
  if (silent.length) notSeen.push(`the certificates served by ${listed(silent, 9)}`);
  return notSeen;
}

function notSeenOfExternalEtcd({ cluster, rows, live }: Overview): readonly string[] {
  if (cluster.etcd.kind !== 'external') return [];

  const seen = [...rows, ...(live?.externalEtcd ?? [])].map(({ path }) => path);
  const files = externalEtcdFiles(cluster).map(({ path }) => path);
  const servers = cluster.etcd.endpoints.filter((url) => url.startsWith('https:'));
  const unseen = [...files, ...servers].filter((place) => !seen.includes(place));
  return unseen.length ? [`the certificates of the external etcd at ${listed(unseen, 9)}`] : [];
}

/** A line for each certificate, and below each group the command that fixes it. */
function checkText(
  overview: Overview,
  problems: readonly CertificateProblem[],
  { columns, color }: Io,
  undelivered: readonly Undelivered[],
  inFiles: readonly CertificateFinding[],
): string {
  const heading = undelivered.some(isUrgent) ? ['renewed certificates must be delivered; pki/ contains'] : [];
  if (!problems.length) return [...heading, ...wrap(allValidText(overview, inFiles), columns)].join('\n');

  const label = ({ node, name }: CertificateProblem) => onNode(node, name);
  const width = Math.max(...problems.map((problem) => label(problem).length)) + 4;

  const lines: string[] = [];
  for (const [hint, group] of Map.groupBy(problems, (problem) => problem.hint)) {
    for (const problem of group) {
      const paint = problem.code === 'ending' ? color.yellow : color.red;
      lines.push(...wrap(problem.message, columns, `  ${label(problem)}`.padEnd(width)).map(paint));
    }
    lines.push(...wrap(`what to do: ${hint}`, columns));
  }
  return lines.join('\n');
}

/** A finding in words. */
interface CertificateProblem extends Problem {
  readonly code: ListedState;
  /** The name of the certificate or key. */
  readonly name: string;
  readonly hint: string;
}

function problemOf(finding: CertificateFinding, now: Date): CertificateProblem {
  const { state, node, name, command } = finding;
  const hint = [command && suggest(command), finding.hint].filter(Boolean).join('; ');
  return { code: state, node, name, message: messageOf(finding, now.getTime()), hint };
}

function messageOf(found: CertificateFinding, localTime: number): string {
  const { state, facts, row, where, fault, now = localTime } = found;
  if (fault) return `${fault.path}: ${fault.message}`;

  const place = where ? ` (${where})` : '';
  if (!facts) return `${row?.problems.join('; ') || state}${place}`;
  if (state === 'misfit') return row?.rejections.join('; ') ?? state;
  const on = `on ${day(facts.notAfter)}${place}`;
  switch (state) {
    case 'expired':
      return `expired ${lifeInWords(now - facts.notAfter)} ago, ${on}`;
    case 'not-yet-valid':
      return `is not valid before ${new Date(facts.notBefore).toISOString()}${place}`;
    default:
      return `expires in ${lifeInWords(facts.notAfter - now)}, ${on}`;
  }
}

/**
 * The summary if nothing needs attention. It names the certificate that expires first. Extendable certificates are only counted,
 * because the nodes extend them before they expire (`spec.pki.extendOnNodes`).
 * @param inFiles the certificates in `spec.files`
 */
function allValidText({ rows, now, live, expiresWithin }: Overview, inFiles: readonly CertificateFinding[]): string {
  // certificates in `spec.files` are marked like those of an external etcd: neither kind is issued by bootstrap
  const external = [...(live?.externalEtcd ?? []), ...inFiles].map((each) => ({ ...each, isOfExternalEtcd: true }));
  const [first] = [...rows, ...external]
    .flatMap(({ facts, ...row }) => (facts && !facts.isExtendable ? [{ ...row, facts }] : []))
    .sort((a, b) => a.facts.notAfter - b.facts.notAfter);
  if (!first) return 'there are no certificates';

  const whose = onNode(first.node, first.name);
  const end = `the first one expires in ${days(first.facts.notAfter - now.getTime())} (${whose})`;
  const where = isUnreachable(live) ? 'no node could be checked; in the cluster directory: ' : '';
  // by default, the lifetime of an external certificate decides when it is due
  const verdict = first.isOfExternalEtcd ? 'none is due for renewal' : `none expires within ${expiresWithin}`;
  const extended = rows.filter(({ facts }) => facts?.isExtendable).length;
  const others = extended ? `; nodes extend ${extended}, and of the others` : '';
  return `${where}${count(rows.length + inFiles.length, 'certificate')}${others}, ${verdict}: ${end}`;
}

function checkData(
  { cluster, now, live, expiresWithin }: Overview,
  findings: readonly CertificateFinding[],
  hasProblems: boolean,
): Readonly<Record<string, Data>> {
  return {
    cluster: cluster.name,
    ok: !hasProblems && !isUnreachable(live),
    expiresWithin,
    certificates: findings.map(
      ({ node, name, row, fault, path, state, facts, where = 'in the cluster directory', command, hint }) => ({
        name,
        node,
        where,
        path: row?.path ?? fault?.path ?? path,
        state,
        problems: fault ? [fault.message] : (row?.problems ?? []),
        ...factsData(facts, now),
        command,
        advice: hint,
      }),
    ),
    nodes: live?.nodes.map(nodeData),
  };
}
