import { existsSync, realpathSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { isSea } from 'node:sea';
import { completeSuggestions, editCommands } from '../../util/advice.ts';
import { type ClusterSelection, clusterFlagsOf } from '../../util/shown-path.ts';
import { startedAs } from '../entry/started-as.ts';
import { outOption } from './user-data-advice.ts';

/**
 * Messages mark the commands that they suggest with `suggest` (src/util/advice.ts). Before they are printed, this file adds what only the
 * CLI knows: the name of the program, and options such as `--dir`.
 */

/** Completes the commands and pages that a message suggests, so that the user can copy them. */
export function completeAdvice(
  text: string,
  selection: ClusterSelection,
  proc: Pick<NodeJS.Process, 'argv' | 'env'>,
): string {
  return completeSuggestions(text, (suggestion) => {
    if (suggestion.kind === 'page') return pageOnThisMachine(suggestion.path, proc.argv[1]);
    if (suggestion.kind === 'node') return suggestion.name;

    const line = editOwnCommands(suggestion.line, (args) => {
      const options = neededOutOption(args, selection.dir) + neededClusterFlags(args, clusterFlagsOf(selection));
      return `${startedAs(proc)} ${args}${options}`;
    });
    return suggestion.isQuoted ? `\`${line}\`` : line;
  });
}

/**
 * Adds the options that select the cluster to the suggested commands now, because the text is about to be wrapped.
 * @param flags ` --dir prod`; '' if none are needed
 */
export const withClusterFlags = (text: string, flags = ''): string =>
  editCommands(text, (line) => editOwnCommands(line, (args) => `bootstrap ${args}${neededClusterFlags(args, flags)}`));

/** A call of this program in a command line, up to the next `&&` or `|`. Wrapping may have put line breaks between its words. */
const OWN_COMMAND = /(?<=^|(?:&&|\||sudo)\s+)bootstrap\s+(.+?)(?=\s+(?:&&|\|)\s|$)/gs;

const editOwnCommands = (line: string, edit: (args: string) => string): string =>
  line.replaceAll(OWN_COMMAND, (_, args: string) => edit(args));

/** Commands without a cluster directory, and help. */
const NEEDS_NO_CLUSTER = /^(?:completion|config schema|help|templates show)\b|--help\b/;

/** Commands that do not read the cluster file. */
const ONLY_DIRECTORY = /^(?:serve|version|pki credential)\b/;

/** `--file` or `--profile` with its value, which may be quoted. */
const FILE_OR_PROFILE = / (--file|--profile) ((?:'[^']*'|[^\s'])+)/g;

/**
 * The part of `flags` that a suggested command needs in order to select the same cluster.
 * @param args the command without `bootstrap`
 * @param flags such as ` --dir prod --profile ha`
 */
function neededClusterFlags(args: string, flags: string): string {
  const words = args.split(/\s+/);
  const selectsCluster = ['--dir', '-d', '--file', '-f'].some((option) => words.includes(option));
  if (selectsCluster || NEEDS_NO_CLUSTER.test(args)) return '';

  const isNeeded = (option: string, value: string) => {
    if (ONLY_DIRECTORY.test(args)) return false;
    // leave --file out if the command already names that file as an argument
    if (option === '--file') return !words.includes(value);
    return !words.includes(option) && words[0] !== 'profiles';
  };
  return flags.replaceAll(FILE_OR_PROFILE, (flag, option: string, value: string) =>
    isNeeded(option, value) ? flag : '',
  );
}

/**
 * ` --out DIR` if a suggested `user-data` command with options writes keys, and `outOption` requires a directory; otherwise ''.
 */
function neededOutOption(args: string, dir = '.'): string {
  const [name, ...options] = args.split(/\s+/);
  const writesFiles = name === 'user-data' && options.length > 0 && !options.includes('--workers');
  return writesFiles && !options.includes('--out') ? outOption(dir) : '';
}

/**
 * The path at which the user finds a page of the manual, such as `docs/guides/certs.md`.
 * @param script the started file: `dist/bootstrap.cjs` of the package, or a link to it
 */
function pageOnThisMachine(page: string, script = ''): string {
  // the single executable contains no manual
  if (isSea()) return `the source package's ${page}`;

  const installed = existsSync(script) ? join(realpathSync(script), '../..', page) : page;
  return existsSync(installed) && installed !== resolve(page) ? installed : page;
}
