import { posix } from 'node:path';
import { flagsIn, valuesByName } from '../flags/command-line.ts';
import { withHint } from '../problem.ts';

/** Works out from the files of kubelet.service with which command systemd starts the kubelet. */

/** Where systemd looks for units, in the order of precedence (systemd.unit(5)). */
const UNIT_DIRS = ['/etc', '/run', '/usr/local/lib', '/usr/lib', '/lib'].map((dir) => `${dir}/systemd/system`);

/** The files of kubelet.service; `/**` stands for everything in a directory. */
export const KUBELET_UNIT_PATHS = UNIT_DIRS.flatMap((dir) => [`${dir}/kubelet.service`, `${dir}/kubelet.service.d/**`]);

/** What kubeadm's drop-in (10-kubeadm.conf) contains, for a machine whose unit was not found. */
const KUBEADM_UNIT = `[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
EnvironmentFile=-/etc/sysconfig/kubelet
ExecStart=/usr/bin/kubelet $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS`;

/** Texts by path. */
type Files = ReadonlyMap<string, string>;

/** The unit and its drop-ins in the order in which systemd reads them. A file hides those with its name in later `UNIT_DIRS`. */
export function unitFilesIn(files: Files): readonly string[] {
  const paths = [...files.keys()];
  const dropIns = UNIT_DIRS.toReversed().flatMap((dir) =>
    paths.filter((path) => posix.dirname(path) === `${dir}/kubelet.service.d` && path.endsWith('.conf')),
  );
  const byName = new Map(dropIns.map((path) => [posix.basename(path), path]));

  const unit = UNIT_DIRS.map((dir) => `${dir}/kubelet.service`).find((path) => files.has(path));
  const sortedDropIns = [...byName.keys()].sort().flatMap((name) => byName.get(name) ?? []);
  return unit ? [unit, ...sortedDropIns] : sortedDropIns;
}

/** The values of a setting since the last empty one, which resets it. */
function valuesOf(files: Files, key: string): readonly string[] {
  const texts = unitFilesIn(files).map((path) => files.get(path) ?? '');
  const values = (texts.length ? texts : [KUBEADM_UNIT]).flatMap((text) => {
    const withoutComments = text.replace(/^[ \t]*[#;].*\n?/gm, '');
    const joined = withoutComments.replace(/\\\r?\n/g, ' ');
    return [...joined.matchAll(new RegExp(`^[ \\t]*${key}[ \\t]*=(.*)`, 'gm'))].map(([, value = '']) => value.trim());
  });
  return values.slice(values.lastIndexOf('') + 1).map((value) => value.replaceAll('%%', '%'));
}

/** The `ExecStart=` that takes effect, with its variables. */
export const execStartOf = (files: Files): string => valuesOf(files, 'ExecStart').at(-1) ?? '';

/** An assignment that is not empty, such as `KUBELET_EXTRA_ARGS="--v=2"`. It can be in a shell command. */
const ARGS_ASSIGNMENT = /(KUBELET_(?:[A-Z]{1,20}_){0,3}ARGS) ?=[\\"' ]{0,9}(?:[-$%{]|\\$)/;

/**
 * Finds kubelet flags in variables such as KUBELET_EXTRA_ARGS, which kubeadm's drop-in reads. bootstrap's unit ignores them, because
 * running kubelets would get flags that no plan shows.
 * @param command the unit's `ExecStart=`; variables that it uses are not reported
 */
export function findIgnoredArgs(text: string, command: string) {
  return text.split('\n').flatMap((line, i) => {
    const isComment = /^\s*[#;]/.test(line);
    if (isComment) return [];

    const match = ARGS_ASSIGNMENT.exec(line);
    if (!match?.[1] || command.includes(match[1])) return [];

    const problem = withHint(
      `${match[1]} has no effect, because bootstrap's kubelet unit does not use it`,
      'move the flags to spec.kubelet.extraArgs',
    );
    return { line: i + 1, column: match.index + 1, problem };
  });
}

/** The paths of `EnvironmentFile=`. */
export const environmentFilesOf = (files: Files): readonly string[] =>
  valuesOf(files, 'EnvironmentFile').map((path) => path.replace(/^-/, ''));

/**
 * The command line with which systemd would start the kubelet (systemd.service(5), "Command lines").
 * @param files those of the unit, and of {@link environmentFilesOf}
 */
export function unitCommand(files: Files): readonly string[] {
  const variables = new Map([
    ...valuesOf(files, 'Environment')
      .flatMap(splitWords)
      .map((word) => [word.replace(/=.*/s, ''), word.replace(/^[^=]*=/, '')] as const),
    ...environmentFilesOf(files).flatMap((path) => readEnvironmentFile(files.get(path) ?? '')),
  ]);

  const withoutPrefixes = execStartOf(files).replace(/^[-+!:]+/, '');
  return splitWords(withoutPrefixes).flatMap((word) => expandVariables(word, variables));
}

/** `$NAME` as a word becomes several words, `${NAME}` stays within its word, and `$$` is a dollar sign. */
function expandVariables(word: string, variables: ReadonlyMap<string, string>): readonly string[] {
  const read = (name: string) => variables.get(name) ?? '';
  if (/^\$\w+$/.test(word)) return splitWords(read(word.slice(1)));
  return [word.replace(/\$\$|\$\{(\w+)\}/g, (_, name?: string) => (name ? read(name) : '$'))];
}

/** The flags in the command line of a kubelet, which reads `_` in their names as `-`. Undefined if it is empty. */
export function kubeletFlagsOf(command: readonly string[]) {
  if (!command.length) return undefined;
  return valuesByName(flagsIn(command).map(({ name, value }) => ({ name: name.replaceAll('_', '-'), value })));
}

const WORD = /(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|\S)+/gs;
const QUOTED_OR_ESCAPED = /"((?:\\.|[^"\\])*)"|'([^']*)'|\\(.)/gs;

const splitWords = (text: string): readonly string[] => (text.match(WORD) ?? []).map(unquote);

function unquote(word: string): string {
  return word.replace(QUOTED_OR_ESCAPED, (_, double?: string, single?: string, escaped?: string) => {
    if (double !== undefined) return double.replace(/\\(.)/gs, '$1');
    return single ?? escaped ?? '';
  });
}

/** Quotes count only at the start of a value, and a backslash continues a line (systemd.exec(5), `EnvironmentFile=`). */
function readEnvironmentFile(text: string): readonly (readonly [string, string])[] {
  const assignment = /^[ \t]*(\w+)[ \t]*=[ \t]*(?:"((?:\\.|[^"\\])*)"|'([^']*)')?((?:\\.|[^\n\\])*)/gms;
  return [...text.matchAll(assignment)].map(([, name = '', double = '', single = '', rest = '']) => [
    name,
    double.replace(/\\(["\\`$])|\\\n/g, '$1') + single + rest.replace(/\\\n|\\(.)/g, '$1').trimEnd(),
  ]);
}
