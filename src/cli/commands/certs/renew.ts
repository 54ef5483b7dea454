import type { RenderedDirectory } from '../../../directory/cluster-directory.ts';
import { day, days } from '../../../pki/checks/life.ts';
import type { LeafEntry } from '../../../pki/inventory.ts';
import { rolloutTimes } from '../../../session/rollout-times.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, EXIT_STATUS, errorTextOn, isTimeout, placedMessage } from '../../../util/errors.ts';
import { count, groupByKey, listed } from '../../../util/text.ts';
import { renewOnNodes } from '../../../workflows/certs/renew.ts';
import { type RenewalSelection, selectRenewal } from '../../../workflows/certs/select.ts';
import {
  expiryOf,
  listRenewed,
  type RenewalResult,
  renewalResult,
  renewInDirectory,
  restartsOf,
} from '../../../workflows/render/renew.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_RENEW_OPTIONS } from '../../definitions/certs.ts';
import type { Data, Io, TextOptions } from '../../io.ts';
import { awaitNewMachines, checkSshOptions } from '../../new-machines.ts';
import { appliedData, appliedText } from '../../output/apply-text.ts';
import { reportDiagnostics, reportError, wrap } from '../../output/format.ts';
import { deliverySteps, renderedLines } from '../../output/render-text.ts';
import { undeliveredData } from '../../output/undelivered-text.ts';
import { exitStatusWithSkipped, rolloutRequest, withRollout } from '../../rollout/rollout-request.ts';
import { callerOf, keyProgress, type OpenedCluster, openForRenewal } from '../../workspace.ts';
import { certificates, daySpan, leafLines } from './overview.ts';

export type RenewOptions = OptionsOf<typeof CERTS_RENEW_OPTIONS>;

/** `certs renew`: renews certificates and renders all files that contain them; `--apply` installs these on the nodes. */
export async function certsRenew(options: RenewOptions, ...given: readonly string[]): Promise<number> {
  // reject invalid options before reading any files
  rolloutTimes(options);
  checkSshOptions(options, !options.apply && 'need --apply');

  const opened = await openForRenewal(options);
  const selection = selectRenewal(opened, given, options);
  const { apply = false, dryRun = false } = options;
  return apply && !dryRun ? renewAndInstall(opened, selection, options) : renewAndPrint(opened.io, selection, dryRun);
}

async function renewAndPrint(io: Io, selection: RenewalSelection, dryRun: boolean): Promise<number> {
  const request = { dryRun, onKey: keyProgress(io) };
  const { result, needsApply, served } = await renewInDirectory(callerOf(io), selection, request);
  const { config, rendered } = result;

  io.progress('');
  reportDiagnostics([...config.warnings, ...rendered.warnings], io);
  reportDiagnostics([...needsApply, ...(served?.warnings ?? [])], io);
  if (served?.isRenewed) io.note('serve/ has the new server certificate; update any copies of this folder');

  io.result({ ...renewedData(result), undelivered: undeliveredData(rendered.undelivered) }, () =>
    renewedText(result, io),
  );
  return 0;
}

async function renewAndInstall(
  opened: OpenedCluster,
  selection: RenewalSelection,
  options: RenewOptions,
): Promise<number> {
  const { renewal } = selection;
  const { io, workspace, config } = opened;
  const resultOf = (rendered: RenderedDirectory) => renewalResult(selection, rendered, false);

  await awaitNewMachines(opened, options);
  const rollout = {
    // `namesThisMachine` skips the confirmation for changing this machine: a renewal changes it only if it is a node already
    ...rolloutRequest(opened, { ...options, namesThisMachine: true }),
    workspace,
    config,
    renewal,
    onKey: keyProgress(io),
    showRenewed: (renewed: RenderedDirectory) => {
      io.progress('');
      reportDiagnostics([...config.warnings, ...renewed.warnings], io);
      io.note(renewedText(resultOf(renewed), io, { isApplied: true }));
    },
  };
  const applied = await withRollout(opened, 'bootstrap apply', false, (run) => renewOnNodes(run, rollout));

  const { pending, failed } = applied;
  const commands = `${suggest('bootstrap plan')} shows them, ${suggest('bootstrap apply')} applies them`;
  if (pending.length) io.note(wrap(`other changes for ${listed(pending, 4)} are pending: ${commands}`, io).join('\n'));

  const data = {
    ...renewedData(resultOf(applied.renewed)),
    applied: appliedData(applied),
    pending,
    failed: [...failed].map(([node, error]) => ({ node, error: errorTextOn(node, error) })),
  };
  io.result(data, () => {
    const isUnchanged = applied.revisions.size === 0;
    if (isUnchanged && failed.size) return 'no node was changed';
    if (isUnchanged && pending.length) return 'nothing to do: the nodes already have these certificates';
    return appliedText(applied, opened);
  });

  const status = exitStatusWithSkipped(io, applied.unreached, 0);
  return failed.size ? reportFailedWorkers(io, failed) : status;
}

/** @returns the exit status of their errors; 1 if these differ */
function reportFailedWorkers(io: Io, failed: ReadonlyMap<string, BootstrapError>): number {
  const [firstCode = 'failed', otherCode] = new Set([...failed.values()].map(({ code }) => code));
  const code = otherCode ? 'failed' : firstCode;
  const reasons = [...failed].map(([node, error]) => `${node}: ${errorTextOn(node, error)}`);
  const message = [`the renewal failed on ${count(failed.size, 'worker')}:`, ...reasons].join('\n  ');
  const hint = 'once this is fixed, run the same command again';
  reportError(new BootstrapError(code, message, { hint, timedOut: [...failed.values()].some(isTimeout) }), io);
  return EXIT_STATUS[code];
}

/** @param isApplied the files are installed next, so the text does not describe that */
function renewedText(result: RenewalResult, io: TextOptions, { isApplied = false } = {}): string {
  const { columns, quiet } = io;
  const { rendered, renewed, others: pki, dryRun } = result;
  const head = headline(result);
  if (quiet) return head;

  const entries = renewed.map(({ entry }) => entry);
  const lines = [head, ...leafLines(entries, columns)];
  for (const { change } of renewed) {
    if (change.reasons.length) lines.push(...wrap(`${change.path}: ${change.reasons.join('; ')}`, columns, '  ', 4));
  }
  lines.push(...externalLines(result, io));

  // the last line counts the changed files; the lines before it are shown only if `pki/` has other changes too
  const changeLines = renderedLines({ ...rendered, pki }, { dryRun });
  const changedFileCount = rendered.nodes.changes.length + rendered.kubeconfigs.length;
  if (pki.length) lines.push(...changeLines);
  else if (changedFileCount) lines.push(...changeLines.slice(-1));

  const renewsServerCertificate = entries.some(({ use }) => use.kind === 'serve');
  if (isApplied || (!changedFileCount && !renewsServerCertificate)) return lines.join('\n');

  lines.push(...wrap(manifestsText(rendered, dryRun), columns));
  lines.push(...wrap(`Applying it ${restartWords(restartsOf(rendered))}.`, columns));
  if (!dryRun) lines.push(...deliverySteps(result, io));
  return lines.join('\n');
}

/** Which manifests change. A renewal can change one, because it contains a digest of files that its process reads only at startup. */
function manifestsText({ fileSets, nodes }: RenderedDirectory, dryRun: boolean): string {
  const changed = new Set(nodes.changes.map(({ path }) => path));
  const pods = new Set<string>();
  for (const { node, files } of fileSets)
    for (const { path, effect } of files)
      if (effect.kind === 'manifest' && changed.has(node + path)) pods.add(effect.pod);

  if (!pods.size) return 'No manifest changes, because manifests refer to these files by their paths.';
  return `${dryRun ? 'Would regenerate' : 'Regenerated'} the manifests of ${listed([...pods], 9)}.`;
}

function headline({ rendered, renewed, leaves, renewal, dryRun }: RenewalResult): string {
  const { within, paths } = renewal;
  const expiry = (entry: LeafEntry) => expiryOf(rendered.identities, entry);
  if (!renewed.length) {
    // `within` is `--expires-within`; `elsewhere` lists the certificates that an external CA must renew
    if (within === undefined || rendered.elsewhere.length) return 'nothing was renewed';
    const [due] = rendered.expiring;
    if (due) return `nothing was renewed: no renewal extends ${due.name}, whose expiry is on ${day(due.notAfter)}`;

    const firstExpiry = Math.min(...leaves.filter(({ path }) => paths.has(path)).map(expiry));
    const none = paths.size === 1 ? 'the certificate does not expire' : `none of ${certificates(paths.size)} expires`;
    return `nothing to renew: ${none} within ${days(within)}; the first expiry is on ${day(firstExpiry)}`;
  }

  const until = daySpan(renewed.map(({ entry }) => expiry(entry)));
  const kept = renewed.filter(({ change }) => change.keptKey).length;
  let keys = 'with new keys';
  if (kept === renewed.length) keys = 'and kept their keys';
  else if (kept) keys = `and kept ${kept} of their keys`;
  return `${dryRun ? 'would renew' : 'renewed'} ${certificates(renewed.length)} ${keys}, valid until ${until}`;
}

function externalLines({ rendered, leaves }: RenewalResult, io: TextOptions) {
  const paths = rendered.elsewhere;
  if (!paths.length) return [];
  const entries = leaves.filter((entry) => paths.includes(`pki/${entry.path}.crt`));
  const what = `${certificates(paths.length)} not renewed, because the CA is external`;
  return [
    ...wrap(`${what}; ${suggest('bootstrap certs csr')} writes signing requests:`, io),
    ...leafLines(entries, io.columns),
  ];
}

function renewedData(result: RenewalResult): { readonly [key: string]: Data } {
  const { rendered, others } = result;
  return {
    renewed: listRenewed(result),
    alsoIssued: others.map(({ kind, path, reasons }) => ({ kind, path, reasons })),
    elsewhere: rendered.elsewhere,
    files: rendered.nodes.changes.map(({ kind, path }) => ({ kind, path: `nodes/${path}` })),
    kubeconfigs: rendered.kubeconfigs,
    restarts: Object.fromEntries(restartsOf(rendered)),
    warnings: rendered.warnings.map(placedMessage),
  };
}

/** `restarts kube-scheduler on cp1, cp2, one control-plane node at a time`. */
function restartWords(restarts: ReadonlyMap<string, readonly string[]>): string {
  if (!restarts.size) return 'restarts nothing: the processes reload the new files';
  const byNames = groupByKey([...restarts].map(([node, names]) => [names.join(', '), node]));
  const parts = [...byNames].map(([names, nodes]) => `${names} on ${nodes.join(', ')}`);
  return `restarts ${parts.join('; ')}${restarts.size > 1 ? ', one control-plane node at a time' : ''}`;
}
