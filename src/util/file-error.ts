import { existsSync, lstatSync, type Stats } from 'node:fs';
import { dirname, isAbsolute, join } from 'node:path';
import { BootstrapError, systemErrorCode, systemErrorReason } from './errors.ts';
import { shellQuoted } from './posix-quote.ts';

/**
 * Converts an error of a file operation to an error for the user, because it is not a bug, with a command that fixes it if possible.
 */
export function fileError(path: string, done: 'read' | 'written' | 'used', cause: unknown): BootstrapError {
  const hint = hintFor(path, systemErrorCode(cause));
  return new BootstrapError('failed', `${path}: cannot be ${done}: ${systemErrorReason(cause)}`, {
    ...(hint && { hint }),
    cause,
  });
}

/** System errors that are caused by the environment. */
const ENVIRONMENT_ERRORS: ReadonlySet<string> = new Set(
  'EACCES EDQUOT EIO EISDIR ELOOP EMFILE ENAMETOOLONG ENOSPC ENOTDIR EPERM EROFS'.split(' '),
);

/** Converts an unexpected file error; other errors are unchanged. */
export function convertFileError(error: unknown): unknown {
  if (!ENVIRONMENT_ERRORS.has(systemErrorCode(error) ?? '')) return error;
  if (!(error instanceof Error) || !('path' in error)) return error;

  const { path } = error;
  return typeof path === 'string' && isAbsolute(path) ? fileError(path, 'used', error) : error;
}

function hintFor(path: string, code: string | undefined): string | undefined {
  if (code === 'EACCES' || code === 'EPERM') return ownerHint(path);
  if (code !== 'ENOTDIR' && code !== 'EEXIST') return undefined;

  const file = upwards(path).find(({ stat }) => !stat.isDirectory())?.path;
  return file && `this must be a directory: \`mv ${shellQuoted(file)} ${shellQuoted(`${file}.old`)}\` renames the file`;
}

/** Usually the files belong to root, because someone once ran a command as root. */
function ownerHint(path: string): string {
  const me = process.geteuid?.();
  const pathAndParents = upwards(path);
  const firstOwnedIndex = pathAndParents.findIndex(({ stat }) => stat.uid === me);
  if (firstOwnedIndex === 0) return `\`chmod u+rw ${shellQuoted(path)}\` gives you access`;

  const topmostForeign = pathAndParents[firstOwnedIndex - 1]?.path;
  if (topmostForeign === undefined) return 'run this as the user who owns the cluster directory';

  // if the parent is the cluster directory, all of it is suggested, because its other files usually have the same wrong owner
  const parent = dirname(topmostForeign);
  const toChown = existsSync(join(parent, 'pki')) ? parent : topmostForeign;
  return `it belongs to a different user: \`sudo chown -R ${me} ${shellQuoted(toChown)}\` makes it yours`;
}

/** The path and the directories above it that exist, ending with the root. */
function upwards(path: string): readonly { readonly path: string; readonly stat: Stats }[] {
  const above = path === dirname(path) ? [] : upwards(dirname(path));
  try {
    return [{ path, stat: lstatSync(path) }, ...above];
  } catch {
    return above;
  }
}
