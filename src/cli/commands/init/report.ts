import { basename, dirname } from 'node:path';
import type { Cluster } from '../../../config/cluster.ts';
import type { NotCarried } from '../../../config/from-kubeadm/sort-fields.ts';
import type { RenderedDirectory } from '../../../directory/cluster-directory.ts';
import { cidrsIn } from '../../../kubernetes/values/addresses.ts';
import { endOfLifeNote } from '../../../kubernetes/versions/end-of-life.ts';
import { suggest } from '../../../util/advice.ts';
import { type Diagnostic, warning } from '../../../util/errors.ts';
import { count } from '../../../util/text.ts';
import { atTheirSource } from '../../../workflows/init/draft.ts';
import { notCarriedText } from '../../../workflows/init/from-kubeadm.ts';
import { defaultNameNotes } from '../../../workflows/init/inherited.ts';
import type { InitResult } from '../../../workflows/init/init.ts';
import { diagnosticsAsWritten } from '../../../workflows/init/settings.ts';
import type { Data, Io, TextOptions } from '../../io.ts';
import { expiryLines } from '../../output/expiry-text.ts';
import { list, machinesIn, placeData, reportDiagnostics } from '../../output/format.ts';
import { renderedData, renderedLines } from '../../output/render-text.ts';
import { balancerNote, nextSteps, nodeNames, protectionsNote, settingsToReview } from './next-steps.ts';

/** Prints what `init` has created. */

/** What the file of `--nodes` contains in addition to the machines. */
type UnusedInventory = readonly NotCarried[] | undefined;

export function reportInit(result: InitResult, unused: UnusedInventory, io: Io): void {
  reportDiagnostics(warningsOf(result), io);
  const printNotes = () => {
    for (const note of notesOf(result, unused)) io.note(note);
  };

  // the text for an existing cluster file can list hundreds of files, which would hide earlier notes
  const isExisting = result.draft.file.kind === 'existing';
  if (!isExisting) printNotes();
  io.result(initData(result, unused), () => initText(result, io));
  if (isExisting) printNotes();
}

/** The short report for `init --apply`. It leaves out the result and most warnings, because `apply` prints those. */
export function reportBeforeApply(result: InitResult, unused: UnusedInventory, io: Io): void {
  reportDiagnostics([...warnOfDualStack(result), ...result.rendered.newKeys], io);
  const lines = [...notesOf(result, unused), ...balancerNote(result), ...initText(result, { ...io, quiet: true })];
  for (const line of lines) io.note(line);
}

function warningsOf(result: InitResult): readonly Diagnostic[] {
  const { workspace, draft, config, rendered, dryRun } = result;
  let found: readonly Diagnostic[] = [...config.warnings, ...rendered.warnings];
  // a dry run does not write the cluster file, so warnings cannot point to its lines
  if (dryRun && draft.file.kind === 'generated') found = atTheirSource(workspace, draft.file, found);
  return diagnosticsAsWritten(
    [...(draft.conversion?.warnings ?? []), ...found, ...warnOfDualStack(result)],
    draft.settings,
  );
}

/** Warns if `init` has chosen two IP families: the user did not ask for that, and a running cluster cannot change its ranges. */
function warnOfDualStack({ workspace, draft }: InitResult): readonly Diagnostic[] {
  const [first, second] = cidrsIn(draft.ranges?.serviceSubnet ?? '');
  if (!first || !second) return [];

  const family = `IPv${first.family}`;
  const message = 'this is a dual-stack cluster, because all nodes have an IPv4 and an IPv6 address';
  const edit = `remove the IPv${second.family} ranges from spec.networking in ${workspace.show(workspace.clusterFile)}`;
  return [warning(message, `for ${family} only, ${edit} before the first boot, and run ${suggest('bootstrap init')}`)];
}

function notesOf(
  { workspace, draft, config, rendered, originalKeys }: InitResult,
  unused: UnusedInventory = [],
): readonly string[] {
  const notes = [...unused.map(notCarriedText), ...draft.notes];
  const shown = workspace.show(workspace.clusterFile);
  if (draft.origin.kind === 'created') notes.push(...defaultNameNotes(config.cluster, shown));
  const endOfLife = endOfLifeNote(config.cluster.version.text, Date.now());
  if (endOfLife) notes.push(endOfLife);
  if (originalKeys.length && rendered.imported.length)
    notes.push(`${originalKeys.map(workspace.show).join(', ')}: not needed after the import, and must stay out of git`);
  return [...notes, ...rendered.notes];
}

function initData(result: InitResult, unused: UnusedInventory): Data {
  const { workspace, draft, rendered } = result;
  const running = draft.conversion?.running;
  const notCarried = draft.conversion?.notCarried ?? unused;

  const data: Record<string, Data> = {
    clusterFile: { path: workspace.show(workspace.clusterFile), created: draft.file.kind === 'generated' },
  };
  if (running) data['carried'] = running.map(({ path, tree }) => ({ to: path, ...placeData(tree) }));
  if (notCarried) data['notCarried'] = notCarried.map(({ at, message }) => ({ ...placeData(at), why: message }));
  const warnings = [...rendered.warnings, ...warnOfDualStack(result)];
  return { ...data, ...renderedData({ ...rendered, warnings }) };
}

function initText(result: InitResult, io: TextOptions): readonly string[] {
  const { workspace, draft, config, rendered, dryRun } = result;
  const where = workspace.show(workspace.dir).replace(/^\.$/, 'this directory');
  const summary = clusterSummary(config.cluster);
  if (draft.file.kind === 'existing') {
    const changes = [...rendered.pki, ...rendered.imported, ...rendered.nodes.changes, ...rendered.kubeconfigs];
    if (!changes.length) return [`${where} is complete and up to date (${summary})`];
    if (!isFirstRendering(rendered)) {
      const lines = renderedLines(rendered, { dryRun });
      return io.quiet ? lines.slice(-1) : lines;
    }
  }

  const lines = [`${whatWasDone(result)} in ${io.color.bold(where)} (${summary})`];
  if (io.quiet) return lines;
  // one paragraph, so that the output fits a screen of 24 lines
  const notes = [
    ...protectionsNote(result, io),
    ...(dryRun ? [] : expiryLines(workspace, config.cluster, io.clusterFlags).filter(Boolean)),
    ...settingsToReview(result, io),
  ];
  lines.push('', fileTable(result), ...(notes.length ? ['', ...notes] : []));
  if (!dryRun) lines.push('', 'Next', ...nextSteps(result, io));
  return lines;
}

function isFirstRendering({ pki, nodes }: RenderedDirectory): boolean {
  if (pki.some(({ path }) => path === 'pki/ca.crt')) return true;
  // with external CAs, the certificates exist before all other files
  return nodes.unchanged === 0 && nodes.changes.every(({ kind }) => kind === 'create');
}

function clusterSummary({ controlPlaneNodes, workers, version, profiles }: Cluster): string {
  const parts = [machinesIn(controlPlaneNodes.length, workers.length), `Kubernetes ${version.text}`];
  if (profiles.length) parts.push(profiles.join(' + '));
  return parts.join(', ');
}

function whatWasDone({ draft: { origin }, config, dryRun }: InitResult): string {
  if (origin.kind === 'restored') return `${dryRun ? 'Would restore' : 'Restored'} the cluster directory`;
  if (origin.kind === 'taken over') return `${dryRun ? 'Would take over' : 'Took over'} a control plane`;
  const files = config.cluster.controlPlaneNodes.length ? 'the files of a control plane' : 'files for static pods';
  return `${dryRun ? 'Would create' : 'Created'} ${files}`;
}

function fileTable({ workspace, draft, config: { cluster }, rendered }: InitResult): string {
  const { authorities, nodes } = rendered.identities;
  // the 2 are the certificates of admin and super-admin, which belong to no node
  let certificates = authorities.size + 2;
  for (const leaves of nodes.values()) certificates += leaves.size;

  const why = cluster.encryption.length ? '; snapshots need it' : '';
  const isInside = dirname(workspace.clusterFile) === workspace.dir;
  const rows = [
    [isInside ? basename(workspace.clusterFile) : workspace.show(workspace.clusterFile), 'your cluster file'],
    ...Object.entries(draft.ranges ?? {}).map(([field, range]) => [
      `  ${field}`,
      `${range}, chosen for the addresses of the nodes`,
    ]),
    ['pki/', `${count(certificates, 'certificate')} and keys (${cluster.pki.algorithm}): back this up${why}`],
    ['nodes/', `${nodeNames(cluster)}: ${filesPerNode(rendered)}, with the same paths as on the node`],
  ];

  const pods = rendered.placed.flatMap(({ files }) =>
    files.flatMap(({ effect }) => (effect.kind === 'manifest' ? effect.pod : [])),
  );
  if (pods.length) rows.push(['  manifests', [...new Set(pods)].join(', ')]);
  if (cluster.controlPlaneNodes.length)
    rows.push(['admin.conf', 'admin kubeconfig; super-admin.conf works without RBAC']);
  return list(rows.map(([name, text = '']) => [`  ${name}`, text]));
}

function filesPerNode({ placed }: RenderedDirectory): string {
  const sizes = placed.map(({ files }) => files.length);
  const fewest = Math.min(...sizes);
  const most = Math.max(...sizes);
  if (placed.length === 1) return count(most, 'file');
  return fewest === most ? `${count(most, 'file')} each` : `${fewest} to ${most} files each`;
}
