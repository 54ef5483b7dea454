import { existsSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { commonDir } from '../config/read/allowed-paths.ts';
import { readerOfRendered } from '../publish/directory.ts';
import { hasAsset, readAsset } from '../util/assets.ts';
import { BootstrapError } from '../util/errors.ts';
import { type ClusterSelection, shownPath } from '../util/shown-path.ts';
import { type CheckedCluster, checkProfileNames, type Workspace } from './load-cluster.ts';
import { givenIdentity, hasNoKeysFor, type KeyReader, needsKeys, userIdentitiesFor } from './unlock.ts';

/** Files of the package that the program needs. */
const OWN_FILES = ['package.json', 'profiles', 'templates/node/node.sh'];

/**
 * The root of the package above `dist/` or `src/operation/`.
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

export interface WorkspaceOptions extends ClusterSelection, Pick<Workspace, 'keyPool' | 'onNodesWritten'> {
  readonly trustClusterFile?: boolean | undefined;
  readonly acceptLosses?: boolean | undefined;
  readonly kubeconfig?: string | undefined;
}

/** @throws BootstrapError `usage` if `--dir` is not a directory, or a profile does not exist */
export function openWorkspace(
  caller: KeyReader,
  {
    dir = '.',
    file,
    profile = [],
    trustClusterFile = process.env['BOOTSTRAP_TRUST_CLUSTER_FILE'] === '1',
    acceptLosses,
    kubeconfig,
    keyPool,
    onNodesWritten,
  }: WorkspaceOptions,
): Workspace {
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
    ageIdentities: userIdentitiesFor(caller, { dir: root, show: shownPath }),
    decryptsSources: () =>
      givenIdentity() !== undefined ||
      (needsKeys({ show: shownPath }, kubeconfig) && !hasNoKeysFor(caller, { dir: root })),
    keyPool,
    onNodesWritten,
  };
  checkProfileNames(profile, space);
  return space;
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
