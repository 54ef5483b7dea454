import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Command } from 'commander';
import { program } from '../cli/program.ts';

/**
 * Writes the `--help` output of every command at 80 columns, so that it can be shown without loading commander, which takes half as
 * long as starting Node.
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
  visit(
    program(() => undefined),
    '',
  );

  const head =
    '/** `config show` → its --help output at 80 columns. */\nexport const HELP: Readonly<Record<string, string>> =';
  await writeFile(join(out, 'help.ts'), `${head} ${JSON.stringify(texts, undefined, 2)};\n`);
}
