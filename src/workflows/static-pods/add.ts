/**
 * `pods add`: the edit of the cluster file that adds the user's manifest to `spec.staticPods`.
 * ../change-cluster-file.ts applies it.
 */

import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, join, relative, sep } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import { type NewEntry, withEntry, withFields } from '../../config/edit/edit-lists.ts';
import { GENERATED_DIRS, pathBelow } from '../../config/read/allowed-paths.ts';
import { locate } from '../../config/tree.ts';
import type { CurrentFile } from '../../directory/cluster-file.ts';
import { nodeOptions } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { isObjectName } from '../../kubernetes/values/names.ts';
import { readPods } from '../../render/static-pods/read-pods.ts';
import { podNameOf, type StaticPod } from '../../render/static-pods/static-pod.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { count } from '../../util/text.ts';
import type { Change, ChangeInput } from '../change-cluster-file.ts';
import { COPIES } from '../change-cluster-file.ts';
import { type Entry, placeOf, podEntriesOf } from './entries.ts';

export interface Manifest {
  /** Its name in messages. */
  readonly shown: string;
  readonly bytes: Buffer;
  readonly text: string;
  /** Absolute; undefined if it was read from stdin. */
  readonly path: string | undefined;
}

interface AddOptions {
  /** A different name for a single pod. */
  readonly name?: string | undefined;
  readonly via?: 'file' | 'http';
  /** Default: all nodes. */
  readonly node?: readonly string[] | undefined;
}

/** Adds an entry for the pods of a manifest. A manifest outside of the cluster directory is copied into it. */
export function addPods(input: ChangeInput, manifest: Manifest, options: AddOptions): Change {
  const { pod, pods, errors } = readManifestPods(manifest, options);
  const rename = options.name === pod.name ? undefined : options.name;
  const nameOf = (each: StaticPod) => rename ?? each.name;
  const names = pods.map((each) => podNameOf(each.namespace, nameOf(each)));
  const placed = placeManifest(input.workspace, manifest, copyNameOf(pod.namespace, nameOf(pod)));
  if (!errors.length) rejectDifferentCopy(input, manifest, placed, pod, names);

  const { current } = input;
  const entries = podEntriesOf(input.workspace, input.cluster);
  const via = options.via ?? 'file';
  const requested = requestedNodes(input, options.node);
  const hasSeveral = pods.length > 1;
  const common = {
    nodes: requested,
    sources: new Map([[placed.path, { file: manifest.shown, text: manifest.text }]]),
    data: { pods: names, source: placed.source, via, nodes: requested ?? null },
    undo: `bootstrap pods remove ${shellQuoted(hasSeveral ? placed.source : names.join())}${nodeOptions(requested)}`,
  };
  const subject = `${names.join(', ')} ${hasSeveral ? 'are' : 'is'}`;
  // rewrites an error that the changed cluster file causes
  const explained = (entry: number) => (error: unknown) => rewriteDiagnostics(error, manifest, current, entry);

  // if an entry already has this manifest, it is left unchanged, or extended to the requested nodes
  const existingEntry = entries.find((each) => each.file === placed.path && each.rename === rename && each.via === via);
  if (existingEntry && coversNodes(existingEntry, requested))
    return { ...common, text: current.text, summary: `${subject} there already (${placeOf(existingEntry)})` };
  if (existingEntry) {
    const { written = [], index } = existingEntry;
    // undefined removes the field `nodes`, so that the entry applies to all nodes
    const nodes = requested && [...written, ...requested.filter((node) => !written.includes(node))];
    return {
      ...common,
      text: withFields('staticPods', current, index, { nodes }),
      summary: `${subject} for ${nodes?.join(', ') ?? 'all nodes'} (${placeOf(existingEntry)})`,
      explained: explained(index),
    };
  }

  const entry = newEntry(placed.source, rename, requested, via);
  const isMissing = placed.isCopy && !existsSync(placed.path);
  const how = via === 'http' ? ' by URL' : '';
  const where = requested ? ` for ${requested.join(', ')}` : '';
  return {
    ...common,
    text: withEntry('staticPods', current, entry),
    // the manifest may contain secrets
    ...(isMissing && { files: [{ path: placed.path, content: manifest.bytes, mode: 0o600 }] }),
    summary: `${subject} added${how}${where}\n  manifest: ${placed.source}`,
    explained: explained(entries.length),
  };
}

/**
 * @returns all pods and errors of the manifest, and its first pod as `pod`
 * @throws BootstrapError if the manifest has no pod, or several for one `--name`
 */
function readManifestPods(manifest: Manifest, options: AddOptions) {
  const read = readPods({ file: manifest.shown, text: manifest.text });
  const [pod, second] = read.pods;
  const errors = read.diagnostics.filter(({ severity }) => severity === 'error');
  if (!pod) throw notAddedError(manifest, errors);

  if (second && options.name !== undefined) {
    const message = `--name ${options.name}: ${manifest.shown} contains ${count(read.pods.length, 'pod')}, which cannot all have the same name`;
    throw new BootstrapError('usage', message, { hint: 'use a separate file for each pod, or leave --name out' });
  }
  return { pod, pods: read.pods, errors };
}

/** Invalid pod names are reported later, but must never become part of a path. */
const copyNameOf = (namespace: string, name: string): string =>
  isObjectName(namespace) && isObjectName(name) ? `${namespace}_${name}.yaml` : 'pod.yaml';

/** @param requested undefined = all nodes, including future ones */
function coversNodes(entry: Entry, requested: readonly string[] | undefined): boolean {
  return requested ? requested.every((node) => entry.nodes.includes(node)) : entry.written === undefined;
}

/** Leaves out the fields that have their default. */
function newEntry(
  source: string,
  rename: string | undefined,
  requested: readonly string[] | undefined,
  via: Entry['via'],
): NewEntry {
  return {
    source,
    ...(rename !== undefined && { name: rename }),
    ...(requested && { nodes: requested }),
    ...(via === 'http' && { via }),
  };
}

/**
 * A manifest in the cluster directory is used directly; others are copied.
 * @param name of the copy: `default_static-web.yaml`
 * @returns `path`: absolute; `source`: as written in the cluster file; `isCopy`: whether that is the path of a copy, which may exist
 */
function placeManifest({ dir, clusterFile }: Workspace, { path }: Manifest, name: string) {
  const base = dirname(clusterFile);
  const pathInDir = path === undefined ? undefined : pathBelow(dir, path);
  const isCopy = pathInDir === undefined || GENERATED_DIRS.includes(pathInDir.split(sep)[0] ?? '');
  const target = isCopy ? join(dir, COPIES, name) : join(dir, pathInDir);
  return { path: target, source: relative(base, target), isCopy };
}

/** The nodes of `--node` without duplicates, in the order of the cluster file; undefined = all. */
function requestedNodes({ cluster }: ChangeInput, names: readonly string[] | undefined): readonly string[] | undefined {
  const all = allNodes(cluster).map(({ name }) => name);
  return names?.length ? all.filter((name) => names.includes(name)) : undefined;
}

/**
 * An existing copy must be identical.
 * @throws BootstrapError `cluster-file` if it belongs to another pod
 */
function rejectDifferentCopy(
  { workspace, cluster }: ChangeInput,
  manifest: Manifest,
  { path, isCopy }: ReturnType<typeof placeManifest>,
  pod: StaticPod,
  names: readonly string[],
): void {
  if (!isCopy || !existsSync(path) || readFileSync(path).equals(manifest.bytes)) return;

  const conflict = (message: string, hint: string) =>
    notAddedError(manifest, [errorAt(locate(pod.tree, ['metadata', 'name']), message, hint)]);

  const other = podEntriesOf(workspace, cluster).find((each) => each.file === path);
  if (!other)
    throw conflict(
      `${workspace.show(path)} already exists with another content`,
      'remove it if it is no longer needed, or use --name',
    );
  throw conflict(
    `${names[0]} already exists: ${placeOf(other)} uses ${workspace.show(path)}, whose content is different`,
    `to change that pod, edit that file and run ${suggest('bootstrap apply')}; to add another pod, use --name`,
  );
}

function notAddedError({ shown, text }: Manifest, diagnostics: readonly Diagnostic[], cause?: unknown): BootstrapError {
  const errors = diagnostics.filter(({ severity }) => severity === 'error');
  const message = `${shown} is not added: ${count(errors.length, 'error')}`;
  const isTemplate = shown.endsWith('.hbs') && text.includes('{{');
  const hint = `this command does not fill templates: move the file to templates/pods/, and add \`source: pods/${basename(shown)}\` to spec.staticPods`;
  return new BootstrapError('cluster-file', message, { diagnostics, cause, ...(isTemplate && { hint }) });
}

/**
 * Rewrites errors about the changed cluster file. That file is not saved, so they refer to "the new entry" instead of its lines.
 * @param entry index of the entry that is added or changed
 */
function rewriteDiagnostics(error: unknown, manifest: Manifest, current: CurrentFile, entry: number): unknown {
  if (!(error instanceof BootstrapError) || !error.diagnostics.length) return error;

  const diagnostics = error.diagnostics
    .map((diagnostic): Diagnostic => {
      const isNew = isIn(diagnostic.at, current.shown) && diagnostic.at?.path.startsWith(`spec.staticPods[${entry}]`);
      const at = { path: diagnostic.at?.path ?? '', origin: { kind: 'option', text: 'the new entry' } } as const;
      return isNew ? { ...diagnostic, at } : diagnostic;
    })
    // leave out warnings about the rest of the cluster file, whose line numbers have changed
    .filter(({ severity, at }) => severity === 'error' || !isIn(at, current.shown));
  return notAddedError(manifest, diagnostics, error);
}

const isIn = (at: Located | undefined, file: string): boolean =>
  at !== undefined && 'place' in at.origin && at.origin.place.file === file;
