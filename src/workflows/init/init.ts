/**
 * `bootstrap init`: creates a cluster directory in three steps: the cluster file, the certificates, and the files of
 * the nodes.
 */

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { DirectoryAccess, RenderedCluster } from '../../directory/cluster-directory.ts';
import { ignoreImportedKeys } from '../../directory/git/gitignore.ts';
import { rejectSecondPki } from '../../directory/keys/guard-pki.ts';
import { withCopyCheck } from '../../directory/records/copied.ts';
import { recordUnapplied } from '../../directory/records/endpoints.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { type CertificateOptions, ensureCertificates, planCertificates } from '../../directory/write/certificates.ts';
import { renderFiles } from '../../directory/write/files.ts';
import { rejectUnsafeNewCluster } from '../../directory/write/new-cluster.ts';
import { pkiDirectory } from '../../pki/import.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { apiPlace } from '../../render/view/common.ts';
import { makeDirectory } from '../../util/atomic-file.ts';
import { loadClusterFile } from './cluster-file.ts';
import { type Draft, saveDraft } from './draft.ts';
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
  workspace: Workspace,
  request: InitRequest,
  access: DirectoryAccess,
): Promise<InitResult> {
  const { dryRun, pkiDir } = request;

  // configuration
  const { draft, config } = await loadClusterFile(workspace, request);
  const keys = keysToImport(draft, request);
  const directory = { workspace, config };
  const originalKeys = pkiDir === undefined ? [] : keysIn(pkiDir);
  await access.decryptKeys(config.cluster);
  if (!dryRun) await makeDirectory(workspace.dir, 0o755);

  return access.withLock(async () => {
    // certificates
    const plan = await planCertificates(directory, { ...request, ...keys, founding: true });
    if (!keys.importFrom) rejectSecondPki(workspace);
    const isNew = plan.isNewCluster && draft.origin.kind === 'created';
    if (isNew) rejectUnsafeNewCluster(workspace, config.cluster, plan.trial);
    // saved only after the keys to import were read and checked. If the file existed after a failed import, the next run would
    // create new CAs
    if (!dryRun) await saveDraft(workspace, draft);
    // before the first key: a directory with keys, but without this record, counts as a cluster that may have machines
    if (!dryRun && isNew) await recordUnapplied(workspace, apiPlace(config.cluster));
    if (!dryRun && pkiDir !== undefined) await ignoreImportedKeys(workspace.dir, [pkiDir, ...originalKeys]);
    const certificates = await withCopyCheck(directory, dryRun, () => ensureCertificates(directory, plan));

    // files
    const rendered = await renderFiles(directory, certificates, request);
    return { workspace, config, rendered, draft, dryRun, originalKeys };
  });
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
