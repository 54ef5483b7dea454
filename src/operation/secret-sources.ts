import { existsSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { openUserFiles } from '../pki/age/user-files.ts';
import { AGE_SUFFIX, isEncrypted } from '../pki/store.ts';
import { BootstrapError, type Diagnostic, errorAt, warning, warningAt } from '../util/errors.ts';
import { git } from '../util/git.ts';
import { gitStates } from '../util/git-secrets.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { listed } from '../util/text.ts';
import { ignoreSecretFiles, stopIgnoring } from './gitignore.ts';
import { secretsInAddon } from './load-addons.ts';
import type { Workspace } from './load-cluster.ts';
import { filesIn } from './own-files.ts';

/** The sources of `files` and `staticPods` that are secret: encrypted like the keys, or kept out of git. */

/** Absolute paths with `.age`. */
export const encryptedSources = ({ sources }: Cluster): readonly string[] => [
  ...new Set(sources.filter(({ state }) => state !== 'plain').map(({ path }) => path + AGE_SUFFIX)),
];

/**
 * Decrypts them into memory, if the command may. The cluster must then be loaded again.
 * @returns why files cannot be decrypted, by their paths; undefined if nothing was tried
 */
export async function decryptSources(space: Workspace, cluster: Cluster | undefined) {
  const paths = cluster ? encryptedSources(cluster) : [];
  return paths.length && space.decryptsSources?.() ? openUserFiles(paths, space.ageIdentities) : undefined;
}

/** @param failures the result of {@link decryptSources} */
export function checkEncryptedSources(
  { show }: Workspace,
  { sources }: Cluster,
  failures: ReadonlyMap<string, BootstrapError> | undefined,
): readonly Diagnostic[] {
  return sources.flatMap(({ path, state, at }) => {
    const file = show(path + AGE_SUFFIX);
    const encrypt = `run \`bootstrap pki encrypt ${shellQuoted(show(path))}\`, or delete it`;
    if (state === 'copy') return warningAt(at, `the decrypted copy ${show(path)} is used instead of ${file}`, encrypt);
    if (state === 'decrypted' && existsSync(path))
      return warningAt(at, `${show(path)} is older than ${file}, and is not used`, 'delete it');
    if (state !== 'locked') return [];

    const failure = failures?.get(path + AGE_SUFFIX);
    if (!failure) return warningAt(at, `${file} is encrypted, and was not checked`);
    if (failure.code === 'usage') return errorAt(at, `${file} cannot be decrypted: ${failure.message}`, failure.hint);
    const hint = 'restore it with git, or ask one of its recipients to run `bootstrap pki rekey`';
    return errorAt(at, `${file} is not encrypted for your identity, or damaged`, hint);
  });
}

/** @throws BootstrapError if the files of the nodes would have ciphertext */
export function rejectLockedSources({ show }: Workspace, { sources }: Cluster): void {
  const locked = sources.filter(({ state }) => state === 'locked').map(({ path }) => show(path + AGE_SUFFIX));
  if (!locked.length) return;
  const hint = 'set BOOTSTRAP_AGE_IDENTITY=FILE to your age identity';
  throw new BootstrapError('usage', `${listed([...new Set(locked)], 3)} must be decrypted for this command`, { hint });
}

/** A file with a Secret of the last commit must stay in git: after a rename, a pipeline would otherwise prune them. */
async function addonsWithNewSecrets(space: Workspace): Promise<readonly string[]> {
  const files = filesIn(space, 'addons', /\.(?:ya?ml|json)$/).flatMap(({ path }) => {
    const content = statSync(path, { throwIfNoEntry: false })?.isFile() ? readFileSync(path) : undefined;
    const secrets = secretsInAddon(content);
    return secrets.length ? [{ path, secrets }] : [];
  });
  if (!files.length) return [];

  const names = String((await git(space.dir, ['grep', '-lz', 'Secret', 'HEAD', '--', 'addons'])) ?? '').split('\0');
  const contents = await Promise.all(
    names.filter(Boolean).map((name) => git(space.dir, ['show', name.replace(':', ':./')])),
  );
  const committed = new Set(contents.flatMap(secretsInAddon));
  return files.filter(({ secrets }) => !secrets.some((name) => committed.has(name))).map(({ path }) => path);
}

/** Makes git ignore the unencrypted secrets of the user, unless it tracks them or the user has chosen to commit them. */
export async function ignorePlainSources(space: Workspace, { sources }: Cluster): Promise<readonly Diagnostic[]> {
  const hasRecipients = isEncrypted(join(space.dir, 'pki'));
  const plain = sources.filter(({ state, isSecret }) => isSecret && state === 'plain').map(({ path }) => path);
  const addons = hasRecipients ? await addonsWithNewSecrets(space) : [];
  const states = await gitStates([...new Set([...plain, ...addons])]);

  const filtered = states.filter(({ choice, isIgnored }) => choice === 'filter' && isIgnored);
  await stopIgnoring(
    space.dir,
    filtered.map(({ path }) => path),
  );
  const staged = states.filter(({ choice, isIgnored, isTracked }) => !choice && !isIgnored && !isTracked);
  if (staged.length) await ignoreSecretFiles(space.dir, ...staged.map(({ path }) => path));

  // with encrypted keys, the directory is meant to be complete in git
  const reported = states.filter(
    (each) => staged.includes(each) || (hasRecipients && !each.choice && plain.includes(each.path)),
  );
  return reported.map(({ path, isTracked }) => {
    const file = space.show(path);
    const effect = isTracked ? 'git has it in plain text' : 'git ignores it, so clones lack it';
    const encrypt = `${hasRecipients ? '' : '`bootstrap pki encrypt` and '}\`bootstrap pki encrypt ${shellQuoted(file)}\``;
    return warning(`${file} is secret and not encrypted: ${effect}`, `to commit it safely, run ${encrypt}`);
  });
}
