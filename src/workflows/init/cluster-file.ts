/**
 * The first step of `init`: drafts the cluster file from its source (source.ts), and validates it. The `from-*.ts`
 * files create the drafts.
 */

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { API_VERSION } from '../../config/api-version.ts';
import { withEdits } from '../../config/edit/edit-lists.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import { mayHaveMachines } from '../../directory/records/endpoints.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { placedMessage } from '../../util/errors.ts';
import { describeEdit, migrateText } from '../migrate.ts';
import { type Draft, loadDraft } from './draft.ts';
import { assumedVersionNotes, earlierVersion } from './earlier-version.ts';
import { draftFromFile, hasClusterFile, keepExistingFile } from './from-file.ts';
import { draftFromKubeadm } from './from-kubeadm.ts';
import { draftFromObject } from './from-object.ts';
import { draftFromOptions } from './from-options.ts';
import type { ClusterSource } from './source.ts';

interface FileRequest {
  readonly source: ClusterSource;
  readonly pkiDir: string | undefined;
  readonly dryRun: boolean;
}

interface LoadedDraft {
  readonly draft: Draft;
  readonly config: CheckedCluster;
}

/**
 * The cluster file of `init`, which is not written yet. A new cluster gets all protections; one that may already run stays as it is.
 * @throws BootstrapError with all errors in it
 */
export async function loadClusterFile(workspace: Workspace, request: FileRequest): Promise<LoadedDraft> {
  const { source, pkiDir } = request;
  const keys = pkiDir === undefined ? resolve(workspace.dir, 'pki') : resolve(pkiDir);
  // keys of an existing cluster mean that it may run, if they were imported with --pki, or if machines may have got them
  const mayBeRunning = hasKeysOfCluster(keys) && (pkiDir !== undefined || mayHaveMachines(workspace));
  const earlier = mayBeRunning && ['options', 'kubeadm'].includes(source.kind) ? earlierVersion(keys) : undefined;

  const first = await draftClusterFile(workspace, request, earlier?.text);
  const draft = await keepEarlierConversion(workspace, source, first, keys);

  const isGenerated = draft.file.kind === 'generated';
  // A cluster that was read from its nodes runs. One that may run is treated as running too, unless both its cluster file and
  // its keys were already in this directory.
  const isRunning = draft.origin.kind !== 'created' || (mayBeRunning && (isGenerated || pkiDir !== undefined));
  const found = { draft, config: await loadDraft(workspace, draft, isRunning) };
  // an object is the user's own file, which is written unchanged
  if (!isGenerated || source.kind === 'object') return found;
  if (!isRunning) return hasExternalCa(keys) ? withoutExtension(workspace, found) : found;

  const notes = [...draft.notes, ...assumedVersionNotes(earlier, found.config.cluster.version.text)];
  const noted = { ...found, draft: { ...draft, notes } };
  // the file that the API has stored belongs to the user, and is restored unchanged
  const isStored = source.kind === 'running cluster' && !draft.conversion;
  return isStored ? noted : migrateDraft(workspace, noted);
}

async function draftClusterFile(
  workspace: Workspace,
  { source, dryRun }: FileRequest,
  runningVersion: string | undefined,
): Promise<Draft> {
  switch (source.kind) {
    case 'options':
      return draftFromOptions(workspace, source.description, runningVersion);
    case 'file':
      return draftFromFile(workspace, source.description);
    case 'object':
      return draftFromObject(workspace, source.text);
    case 'kubeadm':
      return draftFromKubeadm(workspace, source, runningVersion);
    case 'running cluster':
      return (await import('./from-running-cluster.ts')).draftFromRunningCluster(workspace, source, dryRun);
  }
}

/** A second run of a conversion keeps the file of the first one. */
function keepEarlierConversion(
  workspace: Workspace,
  source: ClusterSource,
  draft: Draft,
  keys: string,
): Draft | Promise<Draft> {
  const isConversion = source.kind === 'kubeadm' || source.kind === 'running cluster';
  if (!isConversion || !hasClusterFile(workspace)) return draft;
  return keepExistingFile(workspace, draft, source, earlierConversionTexts(workspace, source, draft, keys));
}

/** What an earlier run of the same conversion may have written. */
async function* earlierConversionTexts(
  workspace: Workspace,
  source: ClusterSource,
  draft: Draft,
  keys: string,
): AsyncGenerator<string> {
  let ofRunning = draft;
  if (source.kind === 'kubeadm') {
    const { text } = (await draftFromKubeadm(workspace, source)).file;
    yield text;
    yield withEdits({ shown: '', text }, [NO_EXTENSION]);
    ofRunning = await draftFromKubeadm(workspace, source, earlierVersion(keys).text);
    yield ofRunning.file.text;
  }

  const config = await loadDraft(workspace, ofRunning, true);
  yield (await migrateDraft(workspace, { draft: ofRunning, config })).draft.file.text;
}

/** Converts the file to the current `apiVersion`, and explicitly turns off the protections that the cluster does not have. */
async function migrateDraft(workspace: Workspace, { draft, config }: LoadedDraft): Promise<LoadedDraft> {
  if (config.cluster.apiVersion === API_VERSION) return { draft, config };

  const shown = workspace.show(workspace.clusterFile);
  const { text, stated, accepted } = await migrateText(workspace, { shown, text: draft.file.text }, config);
  const notes = [...draft.notes, ...accepted.map((each) => `accepted in spec.exceptions: ${placedMessage(each)}`)];
  if (stated.length)
    notes.push(
      `the cluster may already run, so ${shown} keeps protections off: ${stated.map(describeEdit).join(', ')}`,
    );
  return withText(workspace, { ...draft, notes }, text);
}

const NO_EXTENSION = [['spec', 'pki', 'extendOnNodes'], false] as const;

/** Turns off the default of spec.pki.extendOnNodes: the nodes cannot extend certificates without the keys of all CAs. */
function withoutExtension(workspace: Workspace, { draft, config }: LoadedDraft): Promise<LoadedDraft> | LoadedDraft {
  const isDefault = config.cluster.addedProtections().some(({ path }) => path.includes('extendOnNodes'));
  if (!isDefault) return { draft, config };
  return withText(
    workspace,
    draft,
    withEdits({ shown: workspace.show(workspace.clusterFile), text: draft.file.text }, [NO_EXTENSION]),
  );
}

async function withText(workspace: Workspace, given: Draft, text: string): Promise<LoadedDraft> {
  const draft = { ...given, file: { ...given.file, text } };
  return { draft, config: await loadDraft(workspace, draft, true) };
}

/** CAs may be prepared for a new cluster, but a service-account key usually comes from an existing one. */
const hasKeysOfCluster = (pkiDir: string): boolean =>
  ['sa.key', 'sa.pub'].some((file) => existsSync(resolve(pkiDir, file)));

function hasExternalCa(pkiDir: string): boolean {
  const has = (file: string) => existsSync(resolve(pkiDir, file));
  return Object.values(AUTHORITY_PATHS).some((path) => has(`${path}.crt`) && !has(`${path}.key`));
}
