import { existsSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { findProfile, type ProfileFolder } from '../config/profiles/find.ts';
import { commonDir } from '../config/read/allowed-paths.ts';
import { readerOfRendered } from '../output/files/nodes-directory.ts';
import type { IdentitySource } from '../pki/age/stream.ts';
import type { KeyPool } from '../pki/x509/keys.ts';
import { hasAsset, readAsset } from '../util/assets.ts';
import { BootstrapError } from '../util/errors.ts';
import { type ClusterSelection, shownPath } from '../util/shown-path.ts';
import { givenIdentity, hasNoKeysFor, type KeyReader, needsKeys, userIdentitiesFor } from './keys/unlock.ts';
import type { ValuesEditor } from './load/edit-values.ts';
import type { CheckedCluster } from './load/load-cluster.ts';

/**
 * A `Workspace` tells a command where the cluster directory, its cluster file and the profiles are. Opening it is the first step, before
 * the cluster is loaded.
 */

/** Files of the package that the program needs. */
const OWN_FILES = ['package.json', 'profiles', 'templates/node/node.sh'];

/**
 * The root of the package above `dist/` or `src/directory/`.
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

  const workspace = {
    dir: root,
    clusterFile,
    show: shownPath,
    packageDir,
    profileFolders,
    trusted: trustClusterFile,
    acceptsLosses: acceptLosses,
    ageIdentities: userIdentitiesFor(caller, { dir: root, show: shownPath }),
    // decrypt if the user has given an identity, or if the command has to decrypt the keys anyway, and can
    decryptsSources: () =>
      givenIdentity() !== undefined ||
      (needsKeys({ show: shownPath }, kubeconfig) && !hasNoKeysFor(caller, { dir: root })),
    keyPool,
    onNodesWritten,
  };
  checkProfileNames(profile, workspace);
  return workspace;
}

/**
 * Lets rendering read the previous files in `nodes/`. Renewals and rotations use this, so that they do not add a protection (a
 * secure default) that the rendered files lack; see `getsProtection`.
 */
export const withRenderedFiles = <T extends CheckedCluster>({ dir }: Workspace, config: T): T => ({
  ...config,
  context: { ...config.context, readRendered: readerOfRendered(join(dir, 'nodes')) },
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
 * Checks the profiles from the command line.
 * @throws BootstrapError `usage` if one does not exist, or must not be read
 */
export function checkProfileNames(names: readonly string[], workspace: Workspace): void {
  for (const name of names) {
    try {
      findProfile({ name }, workspace);
    } catch (error) {
      const [problem] = error instanceof BootstrapError ? error.diagnostics : [];
      // a link out of profiles/ is an error of the cluster directory, which loading reports
      if (problem?.code === 'outside-of-directory') continue;
      if (!problem) throw error;
      throw new BootstrapError('usage', problem.message, problem.hint ? { hint: problem.hint } : {});
    }
  }
}

/** The directories of one run: the cluster directory and this package. */
export interface Workspace {
  readonly dir: string;
  readonly clusterFile: string;
  /** Formats a path for messages: relative to the working directory, unless that is longer. */
  readonly show: (path: string) => string;
  readonly profileFolders: readonly ProfileFolder[];
  /** The root directory of the package, with `profiles/` and `templates/`. */
  readonly packageDir: string;
  /**
   * If false, the cluster file may come from another person: it cannot read files outside of the cluster directory, start
   * programs on this machine or change it, unless the user allows it on the command line or in the environment.
   */
  readonly trusted: boolean;
  /** The user lets the command destroy the only copy of data: see `rejectLosses`. */
  readonly acceptsLosses?: boolean | undefined;
  /** The user's identities, which decrypt the snapshots and addons of this directory. */
  readonly ageIdentities: IdentitySource;
  /** Whether encrypted sources are decrypted with them, which may prompt. */
  readonly decryptsSources?: (() => boolean) | undefined;
  /** Set only by `plan --base`, which replaces secret values by placeholders. */
  readonly valuesEditor?: ValuesEditor | undefined;
  readonly keyPool?: KeyPool | undefined;
  /** Called just before `nodes/` is written, with the paths there that change. */
  readonly onNodesWritten?: ((workspace: Workspace, changed: readonly string[]) => void) | undefined;
}
