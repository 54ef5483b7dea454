/**
 * A draft is the cluster file of `init` while it exists only in memory. This file defines drafts, validates them, and
 * saves them.
 */

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import type { PlacedValue } from '../../config/from-kubeadm/documents.ts';
import type { NotCarried } from '../../config/from-kubeadm/sort-fields.ts';
import { atSource, clusterFileError } from '../../config/load.ts';
import { parsePath } from '../../config/merge/set-option.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { itemsOf, locate, type Tree } from '../../config/tree.ts';
import { writeEditorSchema } from '../../directory/cluster-file.ts';
import { writeGitignore } from '../../directory/git/gitignore.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import type { CheckedCluster, ClusterOptions } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { PkiSource } from '../../pki/import.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import type { Endpoints } from '../../pki/records/endpoints.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, describeOrigin, uniqueDiagnostics } from '../../util/errors.ts';
import type { Ranges } from './ranges.ts';
import { type Setting, withDiagnosticsAsWritten } from './settings.ts';

/** The cluster file of `init` before it is validated, with its origin and the notes for the user. */
export interface Draft {
  readonly file: ExistingFile | GeneratedFile;
  readonly origin: ClusterOrigin;
  /** Fields that options set, other than `--set`. */
  readonly settings: readonly Setting[];
  /** The pod and Service ranges that were chosen to suit the addresses of the nodes. */
  readonly ranges?: Ranges;
  readonly notes: readonly string[];
  /** The report of a conversion from kubeadm. */
  readonly conversion?: Conversion;
}

interface ExistingFile {
  readonly kind: 'existing';
  readonly text: string;
  /** Options that apply to this run only. */
  readonly overrides: Pick<ClusterOptions, 'set' | 'profile'>;
}

/** A new cluster file with all options. Its errors are reported at their source, because the user has not seen it yet. */
export interface GeneratedFile {
  readonly kind: 'generated';
  readonly text: string;
  /** For messages. */
  readonly sourceName: string;
  /** The content, each value with its place in the source. */
  readonly tree: Tree;
  readonly sourceErrors: readonly Diagnostic[];
}

type ClusterOrigin =
  | { readonly kind: 'created' }
  /** From kubeadm, with the CAs and keys on its nodes. */
  | { readonly kind: 'taken over'; readonly pki: PkiSource }
  /** From the nodes, after the cluster directory was lost. */
  | {
      readonly kind: 'restored';
      readonly pki: PkiSource;
      readonly endpoints: Endpoints | undefined;
      /** CAs whose key is on no node. */
      readonly lostKeys: readonly AuthorityName[];
    };

interface Conversion {
  readonly warnings: readonly Diagnostic[];
  /** Settings that the cluster file does not contain. */
  readonly notCarried: readonly NotCarried[];
  /** Settings that were found on running nodes. */
  readonly running?: readonly PlacedValue[];
}

/**
 * Validates the cluster file and all its flags.
 * @param isRunning the file describes a cluster that already runs with these settings
 * @throws BootstrapError with all errors, at the places that the user wrote
 */
export function loadDraft(
  workspace: Workspace,
  { file, settings }: Draft,
  isRunning: boolean,
): Promise<CheckedCluster> {
  const options = { allowsMissingPins: isRunning, allowsUnsafeSettings: isRunning };
  return withDiagnosticsAsWritten(settings, () => {
    if (file.kind === 'generated') return loadGenerated(workspace, file, options);
    return loadChecked(workspace, { ...file.overrides, ...options }, { text: file.text });
  });
}

async function loadGenerated(
  workspace: Workspace,
  file: GeneratedFile,
  options: ClusterOptions,
): Promise<CheckedCluster> {
  let found: readonly Diagnostic[];
  try {
    const config = await loadChecked(workspace, options, { text: file.text });
    if (!file.sourceErrors.length) return config;
    found = config.warnings;
  } catch (error) {
    const isAboutFile = error instanceof BootstrapError && error.code === 'cluster-file';
    if (!isAboutFile || !error.diagnostics.length) throw error;
    found = error.diagnostics;
  }

  const diagnostics = uniqueDiagnostics([...file.sourceErrors, ...atTheirSource(workspace, file, found)]);
  throw clusterFileError(file.sourceName, diagnostics);
}

/** Moves diagnostics from the generated file, which the user has not seen, to the options or files that it was generated from. */
export function atTheirSource(
  workspace: Workspace,
  file: GeneratedFile,
  found: readonly Diagnostic[],
): readonly Diagnostic[] {
  const shown = workspace.show(workspace.clusterFile);
  let paths: ReadonlyMap<string, string> | undefined;

  // A message can mention a position in the generated file, such as `cluster.yaml:12:9`. This replaces each such position with
  // the option or file that the value came from.
  const inText = (text: string) => {
    const [start = '', ...rest] = text.split(`${shown}:`);
    const parts = rest.map((part) => {
      paths ??= new Map(readYaml({ file: shown, text: file.text }).documents.flatMap(pathsByPlace));
      const [position = ''] = /^\d+:\d+/.exec(part) ?? [];
      const path = paths.get(`${shown}:${position}`);
      if (path === undefined) return `${shown}:${part}`;
      return describeOrigin(locate(file.tree, parsePath(path)).origin) + part.slice(position.length);
    });
    return start + parts.join('');
  };

  return found.map((diagnostic) => ({
    ...atSource(diagnostic, shown, file.tree),
    message: inText(diagnostic.message),
    ...(diagnostic.hint && { hint: inText(diagnostic.hint) }),
  }));
}

function pathsByPlace(tree: Tree): readonly (readonly [place: string, path: string])[] {
  return [[describeOrigin(tree.origin), tree.path], ...itemsOf(tree).flatMap(pathsByPlace)];
}

/** Writes a generated cluster file, the schema for editors and `.gitignore`. An existing cluster file belongs to the user. */
export async function saveDraft(workspace: Workspace, { file }: Draft): Promise<void> {
  const { dir, clusterFile } = workspace;
  if (file.kind === 'generated') {
    if (existsSync(clusterFile))
      throw new BootstrapError('locked', `${clusterFile} was created by another process`, { hint: 'run it again' });
    await makeDirectory(dirname(clusterFile), 0o755);
    await writeFileAtomic(clusterFile, file.text, 0o644);
  }

  await writeEditorSchema(workspace, file.text);
  await writeGitignore(dir);
}
