import { isAbsolute } from 'node:path';
import { BootstrapError, systemErrorCode, systemErrorReason } from './errors.ts';

/** Converts an error of a file operation to an error for the user, because it is not a bug. */
export function fileError(path: string, done: 'read' | 'written' | 'used', cause: unknown): BootstrapError {
  const isDenied = ['EACCES', 'EPERM'].includes(systemErrorCode(cause) ?? '');
  return new BootstrapError('failed', `${path}: cannot be ${done}: ${systemErrorReason(cause)}`, {
    ...(isDenied && { hint: 'check its owner and mode: a command may have run as root before' }),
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
