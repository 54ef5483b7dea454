import { existsSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Cluster } from '../config/cluster.ts';
import { commonDir } from '../config/read/allowed-paths.ts';
import type { ClusterDirectory, DirectoryAccess } from '../operation/cluster-directory.ts';
import {
  type CheckedCluster,
  type ClusterOptions,
  checkProfileNames,
  loadChecked,
  type Workspace,
} from '../operation/load-cluster.ts';
import { readerOfRendered } from '../publish/directory.ts';
import { hasAsset, readAsset } from '../util/assets.ts';
import { BootstrapError } from '../util/errors.ts';
import { acquireLock, acquireLockInTurn } from '../util/lock.ts';
import { forRenewal, loadForCertificates } from '../workflows/certs/load.ts';
import type { CommonOptions, ReaderOptions } from './command-parts.ts';
import { type Io, onSignal, processIo } from './io.ts';
import type { Parsed } from './option-table.ts';
import { shownPath } from './output/format.ts';
import type { ACCEPT_LOSSES } from './shared-options.ts';
import { givenIdentity, hasNoKeys, needsKeys, unlock, unlockCopies, userIdentities } from './unlock.ts';

/** Files of the package that the program needs. */
const OWN_FILES = ['package.json', 'profiles', 'templates/node/node.sh'];

/**
 * The root of the package above `dist/` or `src/cli/`.
 * @throws BootstrapError if the program was copied without it
 */
function findPackageDir(): string {
  const own = fileURLToPath(new URL('.', import.meta.url));
  for (let dir = own; ; dir = resolve(dir, '..')) {
    if (OWN_FILES.every((file) => hasAsset(join(dir, file)))) return dir;
    if (dir === resolve(dir, '..')) {
      const message = `this copy of bootstrap is incomplete: profiles/ and templates/ not found next to ${own}`;
      const hint = 'copy the whole package folder, not only dist/, or install it: `npm install --global FOLDER`';
      throw new BootstrapError('failed', message, { hint });
    }
  }
}

/** @throws BootstrapError `usage` if `--dir` is not a directory, or a profile does not exist */
export function workspace({
  dir = '.',
  file,
  profile = [],
  trustClusterFile = process.env['BOOTSTRAP_TRUST_CLUSTER_FILE'] === '1',
  acceptLosses,
  kubeconfig,
  keyPool,
  onNodesWritten,
}: Pick<CommonOptions, 'dir' | 'file' | 'profile' | 'trustClusterFile'> &
  Pick<Workspace, 'keyPool' | 'onNodesWritten'> &
  Pick<ReaderOptions, 'kubeconfig'> &
  Parsed<typeof ACCEPT_LOSSES>): Workspace {
  const root = resolve(dir);
  if (isNonDirectory(root)) throw new BootstrapError('usage', `--dir ${dir}: is not a directory`);
  const clusterFile = file === undefined ? join(root, 'cluster.yaml') : resolve(file);

  const packageDir = findPackageDir();
  const builtin = join(packageDir, 'profiles');
  const userDirs = [root, commonDir(root)].filter((dir) => dir !== undefined);
  const profileFolders = [
    ...userDirs.map((dir) => ({
      path: join(dir, 'profiles'),
      shown: shownPath(join(dir, 'profiles')),
      // unless the cluster file is trusted, symbolic links must not lead out of the directory
      ...(!trustClusterFile && { within: dir }),
    })),
    // messages call the built-in folder `profiles`, unless the cluster directory has a folder with that name too
    { path: builtin, shown: existsSync(join(root, 'profiles')) ? builtin : 'profiles' },
  ];

  const space = {
    dir: root,
    clusterFile,
    show: shownPath,
    packageDir,
    profileFolders,
    trusted: trustClusterFile,
    acceptsLosses: acceptLosses,
    // no option affects the prompt for a passphrase
    ageIdentities: userIdentities(processIo({}), { dir: root, show: shownPath }),
    decryptsSources: () =>
      givenIdentity() !== undefined ||
      (needsKeys({ show: shownPath }, kubeconfig) && !hasNoKeys(processIo({}), { dir: root })),
    keyPool,
    onNodesWritten,
  };
  checkProfileNames(profile, space);
  return space;
}

/** What nearly every command needs: output, paths, and a validated cluster. */
export interface OpenedCluster extends ClusterDirectory {
  readonly io: Io;
  readonly cluster: Cluster;
}

/**
 * @param use `keep` for commands that install no settings, which must also work if a running cluster has errors in them
 * @throws BootstrapError with all errors in the cluster file, or if encrypted keys cannot be decrypted
 */
export async function openCluster(
  options: ReaderOptions & ClusterOptions,
  use: 'install' | 'keep' | 'keep-pods' = 'install',
): Promise<OpenedCluster> {
  const io = processIo(options);
  const space = workspace(options);
  const loaded = await loadChecked(space, options, undefined, use);
  if (needsKeys(space, options.kubeconfig)) await unlock(io, space, loaded.cluster);
  return { io, space, loaded, cluster: loaded.cluster };
}

/**
 * Like `openCluster`, for commands that renew certificates: errors that do not affect certificates are warnings.
 * @throws BootstrapError with errors in the identities of the nodes, or if encrypted keys cannot be decrypted
 */
export async function openForRenewal(options: CommonOptions) {
  const io = processIo(options);
  const space = workspace(options);
  const found = withRenderedFiles(space, forRenewal(await loadForCertificates(space, options)));
  const loaded = { ...found, context: { ...found.context, isRenewal: true } };
  await unlock(io, space, loaded.cluster);
  return { io, space, loaded, cluster: loaded.cluster };
}

/** For renewals and rotations, which bring no protection back; see `getsProtection`. */
export const withRenderedFiles = <T extends CheckedCluster>({ dir }: Workspace, loaded: T): T => ({
  ...loaded,
  context: { ...loaded.context, readRendered: readerOfRendered(join(dir, 'nodes')) },
});

/** Whether the path exists and is not a directory. If it cannot be checked, reading or writing it will fail later. */
function isNonDirectory(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false })?.isDirectory() === false;
  } catch {
    return false;
  }
}

export function packageVersion(): string {
  const { version } = JSON.parse(String(readAsset(join(findPackageDir(), 'package.json')))) as { version: string };
  return version;
}

/**
 * Runs `work` with the lock on the directory, and releases it at once if the user interrupts. Files written until then are
 * complete, and the same command resumes.
 * @throws BootstrapError `locked` if another command holds the lock, and the errors of `work`
 */
export async function withLock<T>(dir: string, command: string, io: Io, work: () => Promise<T>): Promise<T> {
  return runAndRelease(acquireLock(dir, command, new Date()), command, io, work);
}

/** Like `withLock`, for a command that pipelines run in parallel: its runs wait for each other. */
export async function withLockInTurn<T>(
  { io, space, cluster }: OpenedCluster,
  command: string,
  work: () => Promise<T>,
): Promise<T> {
  return runAndRelease(await acquireLockInTurn(space.dir, command), command, io, async () => {
    // an earlier run may have written new keys
    await unlock(io, space, cluster);
    return work();
  });
}

async function runAndRelease<T>(
  lock: { release(): void },
  command: string,
  io: Io,
  work: () => Promise<T>,
): Promise<T> {
  const removeSignalHandlers = onSignal((status) => {
    lock.release();
    io.progress('');
    io.err(`interrupted; run \`${command}\` again to resume`);
    process.exit(status);
  });

  try {
    return await work();
  } finally {
    removeSignalHandlers();
    lock.release();
  }
}

/**
 * For workflows that only change the cluster directory.
 * @param pki a directory with more keys to decrypt
 */
export function directoryAccess(
  io: Io,
  space: Workspace,
  command: string,
  { dryRun, pki }: { readonly dryRun?: boolean | undefined; readonly pki?: string | undefined },
): DirectoryAccess {
  return {
    async decryptKeys(cluster) {
      await unlock(io, space, cluster);
      if (pki !== undefined) await unlockCopies(io, space, [pki]);
    },
    withLock: (work) => (dryRun ? work() : withLock(space.dir, command, io, work)),
  };
}

/** Shows the number of generated keys; RSA keys take a second or two each. */
export function keyProgress(io: Io): (made: number) => void {
  return (made) => io.progress(`${made} keys generated`);
}
