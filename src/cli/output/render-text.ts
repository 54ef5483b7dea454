import { unifiedDiff } from '../../config/edit/unified-diff.ts';
import type { RenderedCluster, RenderedDirectory } from '../../directory/cluster-directory.ts';
import { PLACEHOLDER } from '../../directory/keys/without-keys.ts';
import { explainRegenerated } from '../../directory/write/regenerated.ts';
import type { DirectoryChange } from '../../output/files/nodes-directory.ts';
import { type CertificateFacts, factsIn } from '../../pki/x509/facts.ts';
import { withoutDigests } from '../../render/manifests/stamp.ts';
import { describeManifests, type ManifestChange } from '../../rules/manifest-reasons.ts';
import { manualPage, suggestLine } from '../../util/advice.ts';
import { placedMessage } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { count, groupByKey, isoTime } from '../../util/text.ts';
import type { Io, TextOptions } from '../io.ts';
import { MARK, paintedDiff } from './format.ts';
import { undeliveredData } from './undelivered-text.ts';

/** Formats what a command has changed in the cluster directory, and how the user gets it to the nodes. */

export function renderedData(rendered: RenderedDirectory): JsonMap {
  const { pki, imported, nodes, kubeconfigs, undelivered, warnings } = rendered;
  return {
    imported,
    certificates: pki.map(({ kind, path, reasons }) => ({ kind, path, reasons })),
    files: nodes.changes.map(({ kind, path, edited }) => ({ kind, path: `nodes/${path}`, edited })),
    manifests: manifestsData(explainRegenerated(rendered)),
    kubeconfigs,
    strays: nodes.strays.map((path) => `nodes/${path}`),
    unchanged: nodes.unchanged,
    undelivered: undeliveredData(undelivered),
    warnings: warnings.map(placedMessage),
  };
}

/** The key `manifests` of `-o json`. `pod`, `kind` and `why` are those of a plan. */
export const manifestsData = (changes: readonly ManifestChange[]) =>
  changes.map(({ node, path, pod, kind, why }) => ({ node, path, pod, kind, why }));

const nodeOf = ({ path }: DirectoryChange): string => path.split('/')[0] ?? '';

/** Groups the changes of one file that have the same key. `others` are the names of the nodes after the first one. */
function equalOnNodes<T extends DirectoryChange>(changes: readonly T[], keyOf: (change: T) => string) {
  const groups = groupByKey(
    changes.map((change) => [`${change.path.slice(nodeOf(change).length)} ${keyOf(change)}`, change]),
  );
  return [...groups.values()].flatMap(([first, ...others]) => (first ? { first, others: others.map(nodeOf) } : []));
}

/** By node name: one line, instead of one for each file, for a node that is entirely new or was removed. */
function newOrRemovedNodeLines({ nodes, placed }: RenderedDirectory, dryRun: boolean): ReadonlyMap<string, string> {
  const lines = new Map<string, string>();
  const fileCounts = new Map(placed.map(({ node, files: nodeFiles }) => [node, nodeFiles.length]));
  for (const [node, kinds] of groupByKey(nodes.changes.map((change) => [nodeOf(change), change.kind]))) {
    const countOf = (kind: DirectoryChange['kind']) => kinds.filter((each) => each === kind).length;
    if (!fileCounts.has(node))
      lines.set(node, `  - nodes/${node}: ${count(countOf('remove'), 'file')} ${dryRun ? 'to remove' : 'removed'}`);
    else if (countOf('create') === fileCounts.get(node))
      lines.set(node, `  + nodes/${node}: ${count(countOf('create'), 'file')}`);
  }
  return lines;
}

/**
 * The result as text: a line for each certificate, with the reasons, and each file.
 * @param groupsNodes one line for a file that changes on several nodes
 */
export function renderedLines(rendered: RenderedDirectory, { dryRun = false, groupsNodes = false }): readonly string[] {
  const lines = rendered.imported.map((path) => `${dryRun ? 'would import' : 'imported'} ${path}`);
  lines.push(...issuedLines(rendered, dryRun), ...changeLines(rendered, dryRun, groupsNodes));
  lines.push(...describeManifests(explainRegenerated(rendered)));
  return [...lines, totalLine(rendered, dryRun)];
}

function issuedLines({ pki }: RenderedDirectory, dryRun: boolean): readonly string[] {
  const issued = dryRun ? 'would issue' : 'issued';
  const renewed = dryRun ? 'would renew' : 'renewed';
  return pki.map(({ kind, path, reasons }) => {
    const line = `${kind === 'created' ? issued : renewed} ${path}`;
    return reasons.length ? `${line}: ${reasons.join('; ')}` : line;
  });
}

function changeLines(rendered: RenderedDirectory, dryRun: boolean, groupsNodes: boolean): readonly string[] {
  const { changes, strays, restored } = rendered.nodes;
  const lines: string[] = [];

  const summaries = newOrRemovedNodeLines(rendered, dryRun);
  const listed = changes.filter((change) => !summaries.has(nodeOf(change)));
  const keyOf = (change: DirectoryChange) => (groupsNodes ? `${change.kind} ${change.edited}` : change.path);
  for (const { first, others } of equalOnNodes(listed, keyOf)) {
    const also = others.length ? `, also on ${others.join(', ')}` : '';
    lines.push(`  ${MARK[first.kind]} nodes/${first.path}${first.edited ? ' (had been edited manually)' : ''}${also}`);
  }
  lines.push(...summaries.values());

  for (const path of rendered.kubeconfigs) lines.push(`  ~ ${path}`);
  for (const path of strays) lines.push(`  ? nodes/${path}: not managed by bootstrap, not changed`);
  if (restored.length)
    lines.push(
      `${dryRun ? 'would restore' : 'restored'} the modes or line ends of ${count(restored.length, 'unchanged file')} in nodes/`,
    );
  for (const { kind, name } of rendered.objects ?? []) lines.push(`  ${MARK[kind]} ${name}`);
  return lines;
}

function totalLine({ nodes, kubeconfigs, objects = [] }: RenderedDirectory, dryRun: boolean): string {
  const total = nodes.changes.length + kubeconfigs.length;
  // API objects are counted in a dry run, and otherwise only if no file has changed
  const countsObjects = objects.length > 0 && (dryRun || !total);
  if (!total && !countsObjects) return `nothing to change (${count(nodes.unchanged, 'file')})`;

  const files = `${count(total, 'file')} ${dryRun ? 'would change' : 'changed'}, ${nodes.unchanged} unchanged`;
  if (!countsObjects) return files;
  return `${files}; ${count(objects.length, 'API object')} with changes since the last render`;
}

/** The next steps: commands that install the changed files and API objects in a running cluster. */
export function deliverySteps(
  { config, rendered }: RenderedCluster,
  { clusterFlags = '' }: TextOptions,
): readonly string[] {
  const { nodes, objects } = rendered;
  // `onlyCertificates` means that the cluster file has errors, which `apply` would reject
  const command = config.context.onlyCertificates ? 'certs renew --apply' : 'apply';
  const lines = [
    '',
    'Next, if the cluster is running',
    `  Over SSH: ${suggestLine(`bootstrap ${command}${clusterFlags}`)}`,
  ];
  if (nodes.changes.length) lines.push(...ownToolsStep(rendered));
  if (objects?.length)
    lines.push(`  API objects without SSH: ${suggestLine(`bootstrap apply --objects${clusterFlags}`)}`);
  return lines;
}

/**
 * Suggests copying `nodes/` only if it is complete. If the keys are encrypted, it lacks them, and a copy would break the nodes.
 * `placed` are the files in `nodes/`, and `fileSets` all files of the nodes.
 */
export function ownToolsStep({ placed, fileSets }: RenderedDirectory): readonly string[] {
  const isComplete = placed.every(({ files }, i) => files.length === fileSets[i]?.files.length);
  return isComplete
    ? [`  Or deliver nodes/ with your own tools: see ${manualPage('docs/guides/deliver-files.md')}`]
    : [`  Or deliver the files with a script: see ${manualPage('docs/guides/deliver-files.md')}#encrypted-keys`];
}

/** Lists the files that changed in the cluster directory, if any. */
export function noteRendered(io: Io, rendered: RenderedDirectory): void {
  const isChanged = rendered.pki.length || rendered.nodes.changes.length || rendered.kubeconfigs.length;
  if (!isChanged) return;
  for (const line of renderedLines(rendered, { dryRun: false })) io.note(line);
}

/** The changes of each file and API object as unified diffs, once for equal nodes, and without secrets. */
export async function renderedDiff(
  { nodes, fileSets, objects = [] }: RenderedDirectory,
  color: Io['color'],
): Promise<string> {
  const currentNodes = new Set(fileSets.map((fileSet) => fileSet.node));
  const block = (path: string, before: Buffer | string | undefined, after: Buffer | string | undefined) => {
    const [old = '', next = ''] = [before, after].map((content) =>
      withoutDigests(certificateText(String(content ?? ''))),
    );
    // without access to the keys, a new certificate cannot be issued, and has only a placeholder
    if (next.startsWith(PLACEHOLDER)) return `--- ${path}\n(a new certificate)`;
    if (old === next && String(before ?? '') !== String(after ?? ''))
      return `--- ${path}\n(only the digest of the files that it reads)`;

    const names = { path, before: before ? 'now' : 'missing', after: after ? 'new' : 'removed' };
    return unifiedDiff(old, next, names) ?? `--- ${path}\n(too long or too different for a diff)`;
  };

  const changes = nodes.changes
    .filter((change) => currentNodes.has(nodeOf(change)))
    .map((change) => {
      const { path, before, after, sensitive } = change;
      return {
        ...change,
        text: sensitive ? `--- nodes/${path}\n(secret: not shown)` : block(`nodes/${path}`, before, after),
      };
    });
  const files = equalOnNodes(changes, ({ text }) => changedLines(text)).map(({ first, others }) =>
    others.length ? `${first.text.replace(/\n$/, '')}\n(the same change on ${others.join(', ')})\n` : first.text,
  );

  const blocks = [...files, ...objects.map(({ name, before, after }) => block(name, before, after))];
  const lines = blocks.flatMap((each) => each.split('\n'));
  return paintedDiff(lines, color).join('\n');
}

/** What a diff changes, without its header and the details in which all new certificates differ. */
function changedLines(diff: string): string {
  const lines = diff.split('\n').filter((line) => /^[-+(]/.test(line));
  return lines
    .filter((line) => !/^(?:(?:---|\+\+\+) nodes\/|[-+] {2}(?:from \S+ to|serial number) \S+$)/.test(line))
    .join('\n');
}

const ONLY_PEM_CERTIFICATES = /^(-----BEGIN CERTIFICATE-----\n[^-]+-----END CERTIFICATE-----\n?)+$/;

/** Replaces PEM certificates by a readable description, so that diffs are useful. */
function certificateText(text: string): string {
  if (!ONLY_PEM_CERTIFICATES.test(text)) return text;
  return factsIn(text).map(describeCertificate).join('\n') || text;
}

function describeCertificate({ subject, issuer, sans, notBefore, notAfter, serial }: CertificateFacts): string {
  return [
    `certificate ${subject}`,
    `  issued by ${issuer}`,
    ...sans.map((name) => `  for ${name}`),
    `  from ${isoTime(notBefore)} to ${isoTime(notAfter)}`,
    `  serial number ${serial}`,
    '',
  ].join('\n');
}
