import { existsSync, realpathSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { isSea } from 'node:sea';

/** The path of a page of the manual, except in `#` comments of printed files such as profiles. */
const PAGE = /(?<![\w/.-])docs\/(?=(?:guides|reference)\/)(?<!^[ +-]*#.*)[\w/-]+\.md/gm;

/**
 * Replaces paths such as `docs/guides/certs.md` by the place of that page on this machine.
 * @param script the started file: `dist/bootstrap.cjs` of the package, or a link to it
 */
export function withManualPaths(text: string, script = ''): string {
  return text.replace(PAGE, (page) => {
    // the single executable contains no manual
    if (isSea()) return `the source package's ${page}`;
    const installed = existsSync(script) ? join(realpathSync(script), '../..', page) : page;
    return existsSync(installed) && installed !== resolve(page) ? installed : page;
  });
}
