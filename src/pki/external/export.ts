import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { makeDirectory, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, error } from '../../util/errors.ts';
import type { SecretPem } from '../../util/secret.ts';
import type { AuthorityEntry, PkiInventory } from '../inventory.ts';
import type { AuthorityName } from '../pki.ts';
import { filesToWrite, type PkiStore, readRecipients, readStored } from '../store.ts';
import { failWith, readStoredPki } from '../stored.ts';
import type { Certificate } from '../x509/certificate.ts';

/** Copies CAs with their keys out of `pki/`, so that they can be kept offline or used by another cluster. */

/** A CA whose certificate and key were copied. */
export interface ExportedAuthority {
  readonly entry: AuthorityEntry;
  /** Newly written files. */
  readonly written: readonly string[];
}

/**
 * Copies certificates and keys of CAs to a directory, for `init --pki` and `certs import`. It has the layout of `pki/` and is encrypted
 * if `pki/` is. Existing files are not overwritten. The copies are flushed to disk and verified.
 * @throws BootstrapError if a key is missing, a different file exists at the target, or a copy is wrong
 */
export async function exportAuthorities(
  inventory: PkiInventory,
  store: PkiStore,
  names: readonly AuthorityName[],
  directory: string,
): Promise<readonly ExportedAuthority[]> {
  const stored = readStoredPki(inventory, store);
  const diagnostics: Diagnostic[] = [];

  const sources: { entry: AuthorityEntry; certificate: Certificate; key: SecretPem }[] = [];
  for (const name of names) {
    const { entry, certificate, key } = stored.authorities.get(name) ?? {};
    if (entry && certificate && key) sources.push({ entry, certificate, key });
    else {
      const path = `${entry?.path ?? name}.${certificate ? 'key' : 'crt'}`;
      diagnostics.push(error(`${store.shown(path)}: is missing`));
    }
  }

  const files = sources.flatMap(({ entry, certificate, key }) => [
    { entry, path: join(directory, `${entry.path}.crt`), content: certificate.pem },
    { entry, path: join(directory, `${entry.path}.key`), content: key },
  ]);
  const newFiles = files.filter(({ path, content }) => {
    const existing = readStored(path)?.text;
    if (existing === undefined) return true;

    const text = typeof content === 'string' ? content : content.reveal();
    if (existing !== text) diagnostics.push(error(`${path}: exists and is different`));
    return false;
  });
  failWith(
    diagnostics,
    directory,
    'existing files are not overwritten, and all files must exist in the cluster directory',
  );

  for (const parent of new Set([directory, ...files.map(({ path }) => dirname(path))]))
    await makeDirectory(parent, 0o700);
  await writeFilesAtomic(await filesToWrite(newFiles, readRecipients(store.directory)));
  for (const { entry, certificate, key } of sources) verifyCopy(join(directory, entry.path), certificate, key);

  return sources.map(({ entry }) => ({
    entry,
    written: newFiles.filter((file) => file.entry === entry).map(({ path }) => path),
  }));
}

/** Verifies a copy, because the user may delete the original key afterwards. */
function verifyCopy(path: string, certificate: Certificate, key: SecretPem): void {
  const certificateCopy = readStored(`${path}.crt`)?.text;
  const keyCopy = readStored(`${path}.key`)?.text;
  if (certificateCopy !== certificate.pem || keyCopy !== key.reveal())
    throw new BootstrapError('failed', `${path}.crt and .key: were not copied correctly`);
}

/** Copies of a CA key in the rendered files: kube-controller-manager has the key of the cluster CA. */
export function renderedKeys(
  nodesDirectory: string,
  nodes: readonly string[],
  { path }: AuthorityEntry,
): readonly string[] {
  return nodes
    .map((node) => join(nodesDirectory, node, 'etc/kubernetes/pki', `${path}.key`))
    .filter((file) => existsSync(file));
}
