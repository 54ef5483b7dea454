import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type Diagnostic, warning } from '../util/errors.ts';
import { listed } from '../util/text.ts';
import type { Workspace } from './load-cluster.ts';

/** The default folder of `bootstrap user-data` in the cluster directory. */
export const USER_DATA = 'user-data';

/** What follows the name of a node or group in the names of its files. A NoCloud folder has only the name. */
const SUFFIX = /(?:\.(?:yaml|mime|ign|tar|iso)(?:\.gz(?:\.b64)?)?|-[0-9a-f]{16}\.bundle)$/;

/**
 * Warns about the files in `user-data/` that contain certificates or keys that were just replaced.
 * @param isAffected called with the name of a node, or of a group of workers
 */
export function outdatedUserData(
  { dir, show }: Pick<Workspace, 'dir' | 'show'>,
  isAffected: (name: string) => boolean,
): readonly Diagnostic[] {
  const folder = join(dir, USER_DATA);
  if (!statSync(folder, { throwIfNoEntry: false })?.isDirectory()) return [];
  const files = readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const [path, isSeed] = [join(folder, entry.name), entry.isDirectory()];
    if (!isSeed) return SUFFIX.test(entry.name) && isAffected(entry.name.replace(SUFFIX, '')) ? path : [];
    const seed = join(path, 'user-data');
    return isAffected(entry.name) && statSync(seed, { throwIfNoEntry: false }) ? seed : [];
  });
  if (!files.length) return [];
  return [
    warning(
      `this user-data is now outdated, because it contains the previous certificates or keys: ${listed(files.sort().map(show), 12)}`,
      'before you create a machine from it, run `bootstrap user-data` again with the same options, and replace copies such as launch templates',
    ),
  ];
}
