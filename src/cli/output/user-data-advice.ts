import { join, resolve } from 'node:path';
import { USER_DATA } from '../../directory/own-files.ts';
import { isEncrypted } from '../../pki/store.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { shownPath } from '../../util/shown-path.ts';

/** With encrypted keys, `user-data` writes files with keys only to a directory that the command names. */
export function outOption(dir: string): string {
  return isEncrypted(join(dir, 'pki')) ? ` --out ${shellQuoted(shownPath(resolve(dir, USER_DATA)))}` : '';
}
