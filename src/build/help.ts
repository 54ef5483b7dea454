import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Command } from 'commander';
import { program } from '../cli/program.ts';

/**
 * Writes the version, and the `--help` output of every command at 80 columns, so that the entry file can show them without loading the
 * program.
 */
export async function writeHelp(out: string): Promise<void> {
  const texts: Record<string, string> = {};
  const visit = (command: Command, path: string): void => {
    let text = '';
    command.configureOutput({
      writeOut: (part) => {
        text += part;
      },
      getOutHelpWidth: () => 80,
      getOutHasColors: () => false,
    });
    command.outputHelp();
    texts[path] = text;

    for (const below of command.commands) visit(below, path ? `${path} ${below.name()}` : below.name());
  };
  const root = program(() => undefined);
  visit(root, '');

  const head =
    '/** `config show` → its --help output at 80 columns. */\nexport const HELP: Readonly<Record<string, string>> =';
  const version = `export const VERSION = ${JSON.stringify(root.version())};`;
  await writeFile(join(out, 'help.ts'), `${head} ${JSON.stringify(texts, undefined, 2)};\n${version}\n`);
}
