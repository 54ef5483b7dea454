import type { Cluster } from '../../config/cluster.ts';
import { copyError, copyWarnings } from '../../config/read/decrypted-copy.ts';
import { openUserFiles } from '../../pki/age/user-files.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import type { Workspace } from '../workspace.ts';

/**
 * A source is a file that the cluster file refers to, for a node's file, a static pod, a patch or containerd's settings. The user
 * may encrypt it as `FILE.age`. This file decrypts such sources, and reports those that stay locked. "Locked" means not
 * decrypted.
 */

/** Absolute paths with `.age`. */
export const encryptedSources = ({ sources }: Cluster): readonly string[] => [
  ...new Set(sources.filter(({ state }) => state !== 'plain').map(({ path }) => path + AGE_SUFFIX)),
];

/**
 * Decrypts the encrypted sources into memory, if the command may. The cluster must then be loaded again.
 * @returns why files cannot be decrypted, by their paths; undefined if nothing was tried
 */
export async function decryptSources(workspace: Workspace, cluster: Cluster | undefined) {
  const paths = cluster ? encryptedSources(cluster) : [];
  return paths.length && workspace.decryptsSources?.() ? openUserFiles(paths, workspace.ageIdentities) : undefined;
}

/** @param failures the result of {@link decryptSources} */
export function checkEncryptedSources(
  { show }: Workspace,
  { sources }: Cluster,
  failures: ReadonlyMap<string, BootstrapError> | undefined,
): readonly Diagnostic[] {
  return sources.flatMap(({ path, state, copy, at }) => {
    if (state !== 'locked') return copyWarnings(path, copy, show, at);

    const file = show(path + AGE_SUFFIX);
    const failure = failures?.get(path + AGE_SUFFIX);
    if (!failure) return warningAt(at, `${file} is encrypted, and was not checked`);
    if (failure.code === 'usage') return errorAt(at, `${file} cannot be decrypted: ${failure.message}`, failure.hint);
    const hint = `restore it with git, or ask one of its recipients to run ${suggest('bootstrap pki rekey')}`;
    return errorAt(at, `${file} is not encrypted for your identity, or damaged`, hint);
  });
}

/** The sources whose decrypted copy is neither clearly newer nor clearly older. The cluster is loaded with the encrypted content. */
export const undecidedCopies = ({ show }: Workspace, { sources }: Cluster): readonly BootstrapError[] =>
  sources.flatMap(({ path, copy }) => copyError(path, copy, show) ?? []);

/** @throws BootstrapError if the files of the nodes would have ciphertext */
export function rejectLockedSources({ show }: Workspace, { sources }: Cluster): void {
  const locked = sources.filter(({ state }) => state === 'locked').map(({ path }) => show(path + AGE_SUFFIX));
  if (!locked.length) return;
  const hint = 'set BOOTSTRAP_AGE_IDENTITY=FILE to your age identity';
  throw new BootstrapError('usage', `${listed([...new Set(locked)], 3)} must be decrypted for this command`, { hint });
}
