import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { DirectoryAccess, RenderedCluster } from '../../operation/cluster-directory.ts';
import {
  type CertificateOptions,
  ensureCertificates,
  planCertificates,
} from '../../operation/directory/certificates.ts';
import { withCopyCheck } from '../../operation/directory/copied.ts';
import { mayHaveMachines } from '../../operation/directory/endpoints.ts';
import { renderFiles } from '../../operation/directory/files.ts';
import { rejectSecondPki } from '../../operation/directory/guard-pki.ts';
import { ignoreImportedKeys } from '../../operation/gitignore.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import { pkiDirectory } from '../../pki/import.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { makeDirectory } from '../../util/atomic-file.ts';
import { draftWithDefaults } from './defaults.ts';
import { type Draft, loadDraft, saveDraft } from './draft.ts';
import { assumedVersionNotes, earlierVersion } from './earlier-version.ts';
import { draftFromFile, keepExistingFile } from './from-file.ts';
import { draftFromKubeadm } from './from-kubeadm.ts';
import { draftFromOptions } from './from-options.ts';
import type { ClusterSource } from './source.ts';

interface InitRequest extends Pick<CertificateOptions, 'renewBefore' | 'onKey'> {
  readonly source: ClusterSource;
  /** `--pki`: a directory with the CAs and the service-account key. */
  readonly pkiDir: string | undefined;
  readonly dryRun: boolean;
}

export interface InitResult extends RenderedCluster {
  readonly draft: Draft;
  /** The unencrypted keys of `--pki`. */
  readonly originalKeys: readonly string[];
  readonly dryRun: boolean;
}

/**
 * `init`: creates the cluster file, CAs and keys if they do not exist, and renders all files.
 * @throws BootstrapError with all errors in the cluster file, before anything is written
 */
export async function initCluster(
  space: Workspace,
  request: InitRequest,
  access: DirectoryAccess,
): Promise<InitResult> {
  const { dryRun, pkiDir } = request;

  // configuration
  const { draft, loaded } = await loadClusterFile(space, request);
  const keys = keysToImport(draft, request);
  const directory = { space, loaded };
  const originalKeys = pkiDir === undefined ? [] : keysIn(pkiDir);
  await access.decryptKeys(loaded.cluster);
  if (!dryRun) await makeDirectory(space.dir, 0o755);

  return access.withLock(async () => {
    // certificates
    const plan = await planCertificates(directory, { ...request, ...keys, founding: true });
    if (!keys.importFrom) rejectSecondPki(space);
    // saved only after the keys were imported: if the file existed after a failed import, the next run would create new CAs
    if (!dryRun) await saveDraft(space, draft);
    if (!dryRun && pkiDir !== undefined) await ignoreImportedKeys(space.dir, [pkiDir, ...originalKeys]);
    const certificates = await withCopyCheck(directory, dryRun, () => ensureCertificates(directory, plan));

    // files
    const rendered = await renderFiles(directory, certificates, request);
    return { space, loaded, rendered, draft, dryRun, originalKeys };
  });
}

async function loadClusterFile(space: Workspace, request: InitRequest) {
  const { source, pkiDir } = request;
  const keys = pkiDir === undefined ? resolve(space.dir, 'pki') : resolve(pkiDir);
  const mayBeRunning = hasKeysOfCluster(keys) && (pkiDir !== undefined || mayHaveMachines(space));
  if (source.kind === 'options' && !mayBeRunning) return draftWithDefaults(space, source.description, keys);

  const needsVersion = mayBeRunning && (source.kind === 'options' || source.kind === 'kubeadm');
  const earlier = needsVersion ? earlierVersion(keys) : undefined;
  const draft = await draftClusterFile(space, request, earlier?.text);
  const isRunning = pkiDir === undefined ? draft.origin.kind !== 'created' : mayBeRunning;
  const loaded = await loadDraft(space, draft, isRunning);

  const notes = draft.file.kind === 'generated' ? assumedVersionNotes(earlier, loaded.cluster.version.text) : [];
  return { draft: { ...draft, notes: [...draft.notes, ...notes] }, loaded };
}

async function draftClusterFile(
  space: Workspace,
  { source, dryRun }: InitRequest,
  runningVersion: string | undefined,
): Promise<Draft> {
  switch (source.kind) {
    case 'options':
      return draftFromOptions(space, source.description, runningVersion);
    case 'file':
      return draftFromFile(space, source.description);
    case 'kubeadm':
      return keepExistingFile(space, await draftFromKubeadm(space, source, runningVersion), source);
    case 'running cluster': {
      const { draftFromRunningCluster } = await import('./from-running-cluster.ts');
      return keepExistingFile(space, await draftFromRunningCluster(space, source, dryRun), source);
    }
  }
}

/** CAs may be prepared for a new cluster, but a service-account key usually comes from an existing one. */
function hasKeysOfCluster(pkiDir: string): boolean {
  return ['sa.key', 'sa.pub'].some((file) => existsSync(resolve(pkiDir, file)));
}

function keysToImport({ origin }: Draft, { pkiDir }: InitRequest): CertificateOptions {
  if (origin.kind === 'restored') return { importFrom: origin.pki, endpoints: origin.endpoints };
  if (origin.kind === 'taken over') return { importFrom: origin.pki };
  if (pkiDir !== undefined) return { importFrom: pkiDirectory(resolve(pkiDir)) };
  return {};
}

const keysIn = (pkiDir: string): readonly string[] =>
  [...Object.values(AUTHORITY_PATHS), 'sa']
    .map((path) => resolve(pkiDir, `${path}.key`))
    .filter((file) => existsSync(file));

/** CAs whose keys are neither on the nodes nor in the restored cluster directory. */
export function lostAuthorities({ draft: { origin }, rendered }: InitResult): readonly AuthorityName[] {
  if (origin.kind !== 'restored') return [];
  return origin.lostKeys.filter((name) => !rendered.identities.authorities.get(name)?.key);
}
