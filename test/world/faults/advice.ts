import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { running } from '../../support/running.ts';

const MOST_COMMANDS = 3;
/** Processes that have just started need no command. */
const SETTLE_MS = 90_000;

/** The first command in a text that changes something. */
export const commandIn = (text: string) =>
  /`bootstrap ((?!status|plan|explain|etcd snapshots)[^`]+)`/.exec(text)?.[1]?.split(/\s+/);

/** The command for the first error of `status`; undefined if it finds none. No fault of these tests needs a person. */
async function readAdvice(dir: string): Promise<readonly string[] | undefined> {
  for (const end = Date.now() + SETTLE_MS; ; await delay(1000)) {
    const [first] = JSON.parse((await running(dir, 'status', '-o', 'json').ended).stdout).problems;
    if (first?.severity !== 'error') return undefined;
    const command = commandIn(first.hint);
    if (command) return command;
    if (Date.now() > end) expect.fail(`\`status\` advises no command: ${JSON.stringify(first)}`);
  }
}

/**
 * Runs the command that `status` prints, or the one in the error of the previous command, until the cluster works.
 * @returns the commands
 */
export async function followAdvice(dir: string): Promise<readonly string[]> {
  const [commands, outputs]: [string[], string[]] = [[], []];
  for (let next = await readAdvice(dir); next;) {
    commands.push(next.join(' '));
    if (commands.length > MOST_COMMANDS)
      expect.fail(`the advice does not end: ${commands.join(', ')}\n${outputs.join('\n')}`);
    const { status, stderr } = await running(dir, ...next, '--yes').ended;
    outputs.push(`$ ${commands.at(-1)}\n${stderr}`);
    expect(status, stderr).not.toBe(70);
    next = (status ? commandIn(stderr.slice(stderr.search(/^error: /m))) : undefined) ?? (await readAdvice(dir));
  }
  return commands;
}
