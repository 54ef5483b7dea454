import { gunzipSync } from 'node:zlib';
import { asList, asText, at, type MapTree, type Tree } from '../../../config/tree.ts';
import type { Located } from '../../../util/errors.ts';

/**
 * Flattens a user's cloud-config or script into lines with their positions, so that the checks in this folder can search both kinds of
 * file alike.
 */

/** A line of the user's file that may change the machine. */
export interface OwnLine {
  /** Without quotes and comments. A package is the command `install NAME`. */
  readonly text: string;
  readonly at: Located;
  /** Set for a line of a file in `write_files`. */
  readonly path?: string;
}

export const commandText = (command: Tree): string => asText(command) ?? asList(command).map(asText).join(' ');

/** The files, packages and commands of a cloud-config, in the order in which cloud-init handles them. */
export function cloudConfigLines(config: MapTree): readonly OwnLine[] {
  const itemsOf = (...path: readonly string[]) => asList(at(config, path));
  const commands = (key: string) => itemsOf(key).flatMap((command) => scriptLines(commandText(command), () => command));
  const files = itemsOf('write_files').flatMap((file) => {
    const path = asText(at(file, ['path'])) ?? '';
    const content = decodedContent(file) ?? asText(at(file, ['content'])) ?? '';
    return scriptLines(content, () => file).map((line) => ({ ...line, path }));
  });

  // an item is a name, a name and a version, or `apt:` with a list of these
  const packages = itemsOf('packages')
    .flatMap((item) => (item.kind === 'map' ? asList(at(item, ['apt'])) : item))
    .map((item) => ({ text: `install ${commandText(item)}`, at: item }));
  return [...commands('bootcmd'), ...files, ...packages, ...commands('runcmd')];
}

/** @param placeOf called with the number of a line, from 1 */
export function scriptLines(script: string, placeOf: (line: number) => Located): readonly OwnLine[] {
  const lines: OwnLine[] = [];
  let number = 1;
  for (const line of script.split(/(?<!\\)\n/)) {
    const withoutComment = line.replace(/(?:^|\s)#.*/s, '');
    const text = withoutComment.replace(/["']/g, '').replace(/(?:\\\n|\s)+/g, ' ');
    if (text.trim()) lines.push({ text: text.trim(), at: placeOf(number) });
    number += line.split('\n').length;
  }
  return lines;
}

/** Longer commands are cut to this many characters, so that the patterns stay fast on lines of embedded data. */
const MAX_COMMAND = 2000;

/** Splits lines at the operators of the shell. */
export const simpleCommands = (lines: readonly OwnLine[]): readonly OwnLine[] =>
  lines.flatMap((line) =>
    line.text.split(/[;&|]+/).map((text) => ({ ...line, text: text.slice(0, MAX_COMMAND).trim() })),
  );

/**
 * Decodes the content of a `write_files` entry that is base64, optionally of gzip (cloudinit/config/cc_write_files.py).
 * @returns undefined if the entry is not encoded, and '' if it cannot be decompressed
 */
export function decodedContent(entry: Tree): string | undefined {
  const encoding = asText(at(entry, ['encoding'])) ?? '';
  if (!/b(?:ase)?64|^gz/i.test(encoding)) return undefined;

  const bytes = Buffer.from(asText(at(entry, ['content'])) ?? '', 'base64');
  const isCompressed = /^gz/i.test(encoding);
  try {
    return String(isCompressed ? gunzipSync(bytes, { maxOutputLength: 1 << 20 }) : bytes);
  } catch {
    return '';
  }
}
