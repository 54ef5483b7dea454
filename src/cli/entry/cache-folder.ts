import { lstatSync, mkdirSync, realpathSync } from 'node:fs';
import { basename, dirname, isAbsolute, join } from 'node:path';

/**
 * The folder for compiled code. Whoever can write there can run code as this user, so it is used only if no other user except root can
 * change it or a folder above it. That also keeps root out of a home directory that sudo has left in HOME.
 */

/** The absolute path of the folder. Any other value, such as `off`, turns the cache off. */
const VARIABLE = 'BOOTSTRAP_CACHE_DIR';

const WRITABLE_BY_OTHERS = 0o022;
/** In such a folder, like /tmp, other users cannot rename or delete our entries. */
const STICKY = 0o1000;

/** Undefined if the cache is turned off, or the environment names no place for it. */
export function cacheFolderPath(env: NodeJS.ProcessEnv): string | undefined {
  const { [VARIABLE]: own, XDG_CACHE_HOME: caches, HOME: home } = env;
  if (own) return isAbsolute(own) ? own : undefined;
  if (caches && isAbsolute(caches)) return join(caches, 'bootstrap-kubernetes');
  return home && isAbsolute(home) ? join(home, '.cache/bootstrap-kubernetes') : undefined;
}

/**
 * Checks that only this user and root can change the folder, and returns its path without links, so that nobody can redirect it.
 * @param creates how many missing levels to create: the folder and `.cache`, but never a home directory
 * @throws Error if the folder is missing, or another user could change it
 */
export function privateFolder(path: string, creates = 0): string {
  const real = protectedFolder(path, creates);
  if (!isPrivate(lstatSync(real))) throw new Error(`${real} is not private`);
  return real;
}

/** Whether this user owns a file or folder, and no other user can write to it. */
export const isPrivate = ({ uid, mode }: { readonly uid: number; readonly mode: number }): boolean =>
  uid === process.geteuid?.() && !(mode & WRITABLE_BY_OTHERS);

/** Like `privateFolder`, but also accepts a folder of root, or a sticky one such as /tmp, as its parents may be. */
function protectedFolder(path: string, creates: number): string {
  if (creates && !lstatSync(path, { throwIfNoEntry: false })) {
    const parent = protectedFolder(dirname(path), creates - 1);
    // `recursive` also accepts a folder that a parallel run has just created
    mkdirSync(join(parent, basename(path)), { recursive: true, mode: 0o700 });
  }

  requireProtected(path);
  const real = realpathSync.native(path);
  if (real !== path) requireProtected(real);
  return real;
}

/** Checks each level from the top, so that nobody can exchange one after it was checked. */
function requireProtected(path: string): void {
  let level = '/';
  for (const name of path.split('/')) {
    level = join(level, name);
    const stat = lstatSync(level);
    const hasTrustedOwner = stat.uid === 0 || stat.uid === process.geteuid?.();
    const isOpen = stat.isDirectory() && stat.mode & WRITABLE_BY_OTHERS && !(stat.mode & STICKY);
    if (!hasTrustedOwner || isOpen) throw new Error(`another user can change ${level}`);
  }
}
