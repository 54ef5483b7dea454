import { join } from 'node:path';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { missingPkiHint } from '../../../directory/keys/guard-pki.ts';
import { needsKeys } from '../../../directory/keys/unlock.ts';
import { chosenNodes } from '../../../directory/select-nodes.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { inventoryOf } from '../../../directory/write/certificates.ts';
import {
  type CertificateInventory,
  certificateInventory,
  externalEtcdRows,
} from '../../../health/certificates/inventory.ts';
import { type LiveView, liveView } from '../../../health/certificates/live.ts';
import { CERTIFICATE } from '../../../output/serve/layout.ts';
import { availablePki } from '../../../pki/available.ts';
import { day, renewalWindow } from '../../../pki/checks/life.ts';
import { type LeafEntry, leafName, leafNode } from '../../../pki/inventory.ts';
import { type ListedCertificate, type ListedPki, listPki } from '../../../pki/list.ts';
import { openPkiStore, openPlainStore, readStored, withoutKeys } from '../../../pki/store.ts';
import { warnAboutIssuers } from '../../../pki/trust/issuer-limits.ts';
import { warnAboutOtherTrust } from '../../../pki/trust/other-trust.ts';
import { readClusterTrust } from '../../../pki/trust/retired.ts';
import { factsIn } from '../../../pki/x509/facts.ts';
import { warnOfExpiredExternalCas } from '../../../render/credentials/expiring.ts';
import { parseTime } from '../../../session/time-option.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { count, groupByKey, textsByName } from '../../../util/text.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../util/time-units.ts';
import { loadForCertificates } from '../../../workflows/certs/load.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_CHECK_OPTIONS, CERTS_LIST_OPTIONS } from '../../definitions/certs.ts';
import { type Io, processIo } from '../../io.ts';
import { reportDiagnostics, wrap } from '../../output/format.ts';
import { withRun } from '../../run.ts';
import { unlock } from '../../unlock.ts';
import { workspaceFor } from '../../workspace.ts';

/** Collects the certificates that `certs list` and `certs check` report, and has their shared text helpers. */

export type OverviewOptions = OptionsOf<typeof CERTS_LIST_OPTIONS> & OptionsOf<typeof CERTS_CHECK_OPTIONS>;

/** All certificates of a cluster; with `--live` also those on its nodes. */
export interface Overview extends CertificateInventory, Pick<Io, 'clusterFlags'> {
  readonly workspace: Workspace;
  readonly cluster: Cluster;
  readonly now: Date;
  /** `--expires-within` in milliseconds, if it is set. */
  readonly within: number | undefined;
  /** `--expires-within` or its default, as text. */
  readonly expiresWithin: string;
  readonly live: LiveView | undefined;
}

/**
 * Collects all certificates without changing anything. Missing or expired certificates and unreachable nodes are reported, not thrown.
 * @throws BootstrapError `usage` if there are no CAs and keys at all, `cluster-file`
 */
export async function collectOverview(
  options: OverviewOptions,
): Promise<{ readonly io: Io; readonly found: Overview }> {
  const io = processIo(options);
  const { kubeconfig, expiresWithin } = options;
  const within = expiresWithin === undefined ? undefined : parseTime('--expires-within', expiresWithin);
  const workspace = workspaceFor(options);
  const config = await loadForCertificates(workspace, options);
  reportDiagnostics(config.tolerated, io);

  const { cluster, context } = config;
  // with --kubeconfig, the user has read-only access: no keys are read, and the nodes are checked through the API
  const isReader = kubeconfig !== undefined;
  const chosen = chosenNodes(cluster, options.node);

  // list the certificates in the cluster directory
  const inventory = inventoryOf(workspace, cluster);
  const fullStore = openPkiStore(workspace.dir);
  const store = isReader ? withoutKeys(fullStore) : fullStore;
  const now = new Date();
  const listed = listPki(inventory, store, { now, within });
  rejectEmptyPki(listed, workspace, isReader);
  reportDiagnostics([...warnAboutOtherTrust(openPlainStore(workspace.dir)), ...warnAboutIssuers(inventory, store)], io);
  reportDiagnostics(warnOfExpiredExternalCas(cluster, now.getTime()), io);

  const certificates = listed.certificates
    .filter(({ node }) => node === undefined || chosen.has(node))
    .map((row) => (isReader ? row : withStaleCopyProblem(row, cluster, workspace.dir)));
  const hasCaKey = store.read('ca.key') !== undefined;
  const managed = certificateInventory(cluster, context, inventory, { ...listed, certificates }, hasCaKey);
  const found = { ...managed, rows: [...managed.rows, ...externalEtcdRows(cluster, chosen, { now, within })] };
  const withinText = expiresWithin ?? timeOption(renewalWindow(inventory.certValidity));
  const common = {
    ...found,
    workspace,
    cluster,
    now,
    within,
    expiresWithin: withinText,
    clusterFlags: io.clusterFlags,
  };
  if (!options.live && !isReader) return { io, found: { ...common, live: undefined } };

  // compare them with the certificates on the nodes
  if (needsKeys(workspace, kubeconfig)) await unlock(io, workspace);
  const nodes = allNodes(cluster)
    .map(({ name }) => name)
    .filter((name) => chosen.has(name));
  const { inspectThroughApi, inspectCertificates } = await import('../../../workflows/certs/inspect.ts');
  const trust = readClusterTrust(openPlainStore(workspace.dir));
  const seen = await withRun(io, { command: 'bootstrap certs' }, (run) => {
    if (isReader) return inspectThroughApi(run, { workspace, config, kubeconfig }, nodes, trust);
    const identities = availablePki(inventory, store);
    return inspectCertificates(run, { ...found, workspace, cluster, context, identities, nodes, trust });
  });
  io.progress('');

  const { certValidity } = inventory;
  const live = liveView({ ...found, ...seen, cluster, trust, now: now.getTime(), within, certValidity });
  return { io, found: { ...common, live } };
}

/** Reports nodes that could not be checked. */
export function warnOfUnreachable({ live }: Overview, io: Io): void {
  for (const { name, why } of live?.nodes ?? []) {
    if (why !== undefined) io.warn(`${name} cannot be checked: ${why}`);
  }
}

/** Whether nodes were requested, and none could be checked. */
export const isUnreachable = (live: Overview['live']): boolean =>
  live !== undefined &&
  live.nodes.length > 0 &&
  !live.served.length &&
  live.nodes.every(({ why }) => why !== undefined);

function rejectEmptyPki({ certificates, serviceAccount }: ListedPki, workspace: Workspace, isReader: boolean): void {
  const hasKey = serviceAccount.hasKey && !isReader;
  if (hasKey || certificates.some(({ state }) => state !== 'missing')) return;

  const pki = workspace.show(join(workspace.dir, 'pki'));
  if (isReader)
    throw new BootstrapError('usage', `${pki} contains no certificates to list`, {
      hint: `git contains them once you have run ${suggest('bootstrap pki encrypt')}. \`status\` and \`plan\` need no certificates: run them with the same --kubeconfig`,
    });
  throw new BootstrapError('usage', `${pki} contains no CAs and keys of this cluster yet`, {
    hint: missingPkiHint(workspace),
  });
}

/** Adds a problem if the copy of the certificate is out of date: in a kubeconfig, or in `serve/` for the static pod server. */
function withStaleCopyProblem(
  row: ListedCertificate,
  { controlPlaneNodes: nodes }: Cluster,
  dir: string,
): ListedCertificate {
  // only the certificates that belong to no node have such a copy
  if (row.kind !== 'leaf' || row.node !== undefined || !row.facts) return row;

  const isServer = row.name === 'serve';
  const file = isServer ? `serve/${CERTIFICATE}` : `${row.name}.conf`;
  const text = readStored(join(dir, file))?.text;
  // before the first `apply`, the server has no certificate
  if (isServer && text === undefined) return row;
  // a kubeconfig has no copy if kubectl gets the certificate from `pki/` through a command
  const usesCommand = /^\s*exec:$/m.test(text ?? '');
  if (!isServer && (!nodes.length || usesCommand)) return row;

  const embedded = /^\s*client-certificate-data: *"?([A-Za-z0-9+/=]+)"? *$/m.exec(text ?? '')?.[1];
  const [copy] = factsIn(embedded === undefined ? text : Buffer.from(embedded, 'base64'));
  if (copy?.fingerprint === row.facts.fingerprint) return row;

  const what = `${file} ${copy ? 'contains a different one' : 'does not contain it'}`;
  const fix = isServer
    ? `${suggest('bootstrap apply')} to update it, or without SSH ${suggest('bootstrap certs renew serve')}`
    : suggest('bootstrap render');
  return { ...row, problems: [...row.problems, `${what}: run ${fix}`] };
}

/** Milliseconds as the value of an option: `30d`, `8h`. */
function timeOption(ms: number): string {
  if (ms % DAY_MS === 0) return `${ms / DAY_MS}d`;
  if (ms % HOUR_MS === 0) return `${ms / HOUR_MS}h`;
  return `${Math.ceil(ms / MINUTE_MS)}m`;
}

/** Certificates by node, with nodes that have the same ones in one line: `cp1, cp2: apiserver, etcd/server`. */
export function leafLines(entries: readonly LeafEntry[], columns: number): readonly string[] {
  const byNode = groupByKey(entries.map((entry) => [leafNode(entry) ?? 'here', leafName(entry)]));
  const lines = textsByName([...byNode].map(([node, names]) => [names.join(', '), node]));
  return lines.flatMap((line) => wrap(line, columns, '  ', 4));
}

/** The first and the last of these days: `2027-01-03 to 2027-02-10`, or only one. */
export function daySpan(moments: readonly number[]): string {
  const all = [...new Set(moments.map(day))].sort();
  return all.length > 1 ? `${all[0]} to ${all.at(-1)}` : all.join();
}

/** `cp1 apiserver`; only the name if it belongs to no node. */
export const onNode = (node: string | undefined, name: string): string => (node ? `${node} ${name}` : name);

export const certificates = (n: number): string => count(n, 'certificate');
