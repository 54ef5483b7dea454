import { existsSync, realpathSync } from 'node:fs';
import { basename, delimiter, join, relative, resolve } from 'node:path';
import { isSea } from 'node:sea';
import { shellQuoted } from '../../util/posix-quote.ts';

/** Finds out how to start this program again: it may be in PATH, in a checkout, or a single executable. */

type ProcessInfo = Pick<NodeJS.Process, 'argv' | 'env'>;

/** The words that start this program from any directory, for units and crontabs. */
export function ownProgram(): readonly [string, ...string[]] {
  return isSea() ? [process.execPath] : [process.execPath, resolve(process.argv[1] ?? '')];
}

/** The command with which the user started this program, so that suggested commands can be copied. */
export function startedAs({ argv: [, script = ''], env }: ProcessInfo): string {
  if (isSea()) return shellQuoted(script);
  const program = realPath(script);
  // not started from the built package
  if (basename(program) !== 'bootstrap.cjs') return 'bootstrap';

  const isLink = basename(script) !== 'bootstrap.cjs';
  const name = isLink ? basename(script) : 'bootstrap';
  if (script.includes('/node_modules/.bin/')) return `npx ${name}`;

  const paths = (env['PATH'] ?? '').split(delimiter).filter(Boolean);
  const found = paths.map((folder) => join(folder, name)).find((path) => existsSync(path));
  if (found !== undefined && realPath(found) === program) return name;

  const relativePath = relative(process.cwd(), script);
  const path = shellQuoted(relativePath.length < script.length ? relativePath : script);
  if (isLink) return path.includes('/') ? path : `./${path}`;
  return `node ${path}`;
}

/** Follows symbolic links, such as those that npm creates for commands. */
const realPath = (path: string): string => (existsSync(path) ? realpathSync(path) : path);
