import { join, resolve } from 'node:path';
import { USER_DATA } from '../../directory/own-files.ts';
import { isEncrypted } from '../../pki/store.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { shownPath } from '../../util/shown-path.ts';

/**
 * The option ` --out DIR/user-data` for a suggested `user-data` command, or '' if it needs none. If the keys in `pki/` are
 * encrypted, that command writes them unencrypted only to a directory that the user has named.
 * @param dir the cluster directory
 */
export function outOption(dir: string): string {
  return isEncrypted(join(dir, 'pki')) ? ` --out ${shellQuoted(shownPath(resolve(dir, USER_DATA)))}` : '';
}
