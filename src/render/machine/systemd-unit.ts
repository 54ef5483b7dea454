import type { ExtraArg } from '../../config/cluster.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import { overlayCommand } from '../manifests/flag-use.ts';
import { placeOfLine } from '../template/fill.ts';
import type { Template } from '../template/template.ts';
import { readSystemdWord, systemdWord } from './systemd-word.ts';

/** Parses the filled template of the kubelet's systemd drop-in, merges the user's flags into its command, and writes it again. */

/** A parsed unit or drop-in: its lines, and the command of its last `ExecStart=`. */
export interface Unit {
  /** The lines before the command, and after it. */
  readonly before: readonly string[];
  readonly after: readonly string[];
  /** The program and its arguments without quoting. */
  readonly command: readonly string[];
}

/** A quoted text, or a word without quotes and spaces. */
const ONE_WORD = /^(?:"(?:[^"\\]|\\.)*"|[^\s"]*)$/;

/**
 * Parses a filled unit template, which must have one word of the command on each line.
 * @throws BootstrapError with the template if it has no command, or several words on a line
 */
export function parseUnit(text: string, template: Template): Unit {
  const lines = text.replace(/\n$/, '').split('\n');
  const first = lines.findLastIndex((line) => /^ExecStart=./.test(line));
  if (first < 0) throw invalid(template, 1, 'has no ExecStart= with a command');

  let last = first;
  while (lines[last]?.endsWith('\\')) last++;
  const words = lines.slice(first, last + 1).map((line) =>
    line
      .replace(/^ExecStart=/, '')
      .replace(/\\$/, '')
      .trim(),
  );

  const crowded = words.findIndex((word) => !ONE_WORD.test(word));
  if (crowded >= 0) throw invalid(template, first + crowded + 1, 'has more than one word of its command on a line');

  return {
    before: lines.slice(0, first),
    after: lines.slice(last + 1),
    command: words.filter(Boolean).map(readSystemdWord),
  };
}

function invalid(template: Template, line: number, problem: string): BootstrapError {
  return new BootstrapError('cluster-file', `the template ${template.file} is invalid`, {
    diagnostics: [errorAt(placeOfLine(template, line), `after filling, it ${problem}`)],
  });
}

/** Merges the user's flags into the command, by the same rules as for manifests. */
export function overlayUnit(unit: Unit, args: readonly ExtraArg[]): Unit {
  return { ...unit, command: overlayCommand(unit.command, args) };
}

export function emitUnit({ before, after, command }: Unit): string {
  const execStart = `ExecStart=${command.map(systemdWord).join(' \\\n    ')}`;
  return `${[...before, execStart, ...after].join('\n')}\n`;
}
