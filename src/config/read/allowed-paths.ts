import { existsSync, lstatSync, realpathSync, statSync } from 'node:fs';
import { basename, dirname, join, relative, sep } from 'node:path';
import { workTreeRoot } from '../../util/git.ts';

/**
 * Limits the files that a cluster file or profile can refer to. It may come from a shared repository, and must not be able to copy the
 * user's other files, or the cluster's keys, to a node. `--trust-cluster-file` lifts the limits.
 */

/** The hint for settings that a shared cluster file must not decide on its own. */
export const TRUST_HINT = 'allow it with --trust-cluster-file, if you trust everyone who can edit the cluster file';

export const OUTSIDE = 'is outside of the cluster directory';

const OWN_SECRET = "is one of bootstrap's own secrets";

/** Subdirectories of the cluster directory that the cluster file must not refer to: generated, moved or secret files. */
export const GENERATED_DIRS: readonly string[] = ['nodes', 'pki', 'serve', 'user-data'];

/**
 * Why the cluster file must not refer to this file; undefined if it may.
 * @param dir the cluster directory, which contains `pki/`
 * @param base the directory of the cluster file, if it is a different one
 */
export function whyNotRead(path: string, dir: string, base = dir): string | undefined {
  if (isOutside(path, dir, base)) return OUTSIDE;
  return isSecret(realPath(path), realPath(dir)) ? OWN_SECRET : undefined;
}

/** Whether a file is not in the cluster directory, the directory of the cluster file, or `common/files/`. */
export function isOutside(path: string, dir: string, base: string): boolean {
  const common = commonDir(dir);
  const isCommon = common !== undefined && pathBelow(common, path)?.startsWith(`files${sep}`);
  return !isCommon && pathBelow(dir, path) === undefined && pathBelow(base, path) === undefined;
}

/**
 * Why the cluster file must not use this file as a profile; undefined if it may.
 * @param path a real path
 */
export function whyNotProfile(path: string, dir: string, base: string) {
  const workTrees = [dir, base].flatMap((each) => workTreeRoot(realPath(each)) ?? []);
  const roots = [dir, base, commonDir(dir) ?? [], workTrees].flat();
  if (roots.every((root) => pathBelow(root, path) === undefined)) {
    if (workTrees.length) return { message: 'is outside of the git work tree of the cluster', hint: TRUST_HINT };
    const hint = `run \`git init\` in a folder that contains both, or ${TRUST_HINT}`;
    return { message: `${OUTSIDE}, which is not in a git work tree`, hint };
  }

  if (path.toLowerCase().split(sep).includes('.git')) return { message: 'is in .git', hint: TRUST_HINT };
  return isSecret(path, realPath(dir)) ? { message: OWN_SECRET, hint: TRUST_HINT } : undefined;
}

/**
 * Why a profile that is loaded by path must not read this file; undefined if it may. Anyone who can add a profile can name it after any
 * folder of the work tree, so even links to other files of that folder are rejected.
 * @param root the folder `templates/` of the profile, or the file itself. Links in this path are not resolved.
 */
export function whyNotInProfile(path: string, root: string): string | undefined {
  const real = realPath(path);
  if (real !== root && !real.startsWith(root + sep)) return 'is a link that leads out of the files of its profile';
  // no cluster directory is given, so only directories with the typical files of one are recognized
  return isSecret(real, '') ? OWN_SECRET : undefined;
}

/**
 * The directory `common/` next to a cluster directory, with shared profiles, templates and files. Undefined if it is
 * missing or cannot be trusted: a link could lead anywhere, and another user could have created it next to a directory in /tmp.
 */
export function commonDir(dir: string): string | undefined {
  const path = join(dirname(dir), 'common');
  if (!existsSync(path)) return undefined;

  const trustedOwners = [0, process.getuid?.(), statSync(dir, { throwIfNoEntry: false })?.uid];
  const stat = lstatSync(path);
  return stat.isDirectory() && trustedOwners.includes(stat.uid) ? path : undefined;
}

/** The relative path from a directory to a file in it, after resolving symbolic links; undefined if the file is outside. */
export function pathBelow(directory: string, path: string): string | undefined {
  const below = relative(realPath(directory), realPath(path));
  return below === '..' || below.startsWith(`..${sep}`) ? undefined : below;
}

/** Resolves all symbolic links, also for a path that does not exist yet. */
export function realPath(path: string): string {
  try {
    // `native` returns the case that the path has on disk
    return realpathSync.native(path);
  } catch {
    return path === dirname(path) ? path : join(realPath(dirname(path)), basename(path));
  }
}

/**
 * Whether a file is a secret of this or another cluster directory: several can share a parent directory.
 * @param dir the cluster directory; both must be real paths
 */
function isSecret(path: string, dir: string): boolean {
  const hasAny = (directory: string, ...names: readonly string[]) =>
    names.some((name) => existsSync(join(directory, name)));

  for (let ancestor = dirname(path); ; ancestor = dirname(ancestor)) {
    // checked by content, because a copy of `pki/`, or the target of a link, can have any name
    const isPki = hasAny(ancestor, 'ca.crt') && hasAny(ancestor, 'sa.pub', 'sa.key', 'sa.key.age');
    if (isPki && !isPublic(path)) return true;

    const isCluster =
      ancestor === dir || hasAny(ancestor, 'pki/ca.crt', 'pki/ca.key', 'pki/ca.key.age', 'nodes/.rendered.json');
    if (isCluster && isSecretBelow(relative(ancestor, path))) return true;
    if (ancestor === dirname(ancestor)) return false;
  }
}

const isPublic = (path: string): boolean => /\.(?:crt|pub)$/.test(path);

/**
 * Whether this is a place for secrets: a generated file other than a certificate or public key, an admin kubeconfig, or an etcd
 * snapshot.
 * @param path relative to a cluster directory
 */
function isSecretBelow(path: string): boolean {
  // some file systems are case-insensitive
  const below = path.toLowerCase();
  const [top = ''] = below.split(sep);
  return (
    (GENERATED_DIRS.includes(top) && !isPublic(below)) ||
    /^\.?(?:super-)?admin\.conf(?:$|\.tmp-)/.test(below) ||
    /^snapshots\b.*\.db\b/.test(below)
  );
}
