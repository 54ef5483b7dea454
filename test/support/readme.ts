import { blocksIn, read } from './manual.ts';

/** The text of a section of the README, up to the next one. */
export function readmeSection(heading: string): string {
  const [, rest] = read('README.md').split(`\n## ${heading}\n`);
  if (rest === undefined) throw new Error(`README.md has no section "${heading}"`);
  return rest.replace(/\n## .*/s, '');
}

/** The commands in the shell blocks of a text. A continued line stays part of its command. */
export const shellCommands = (text: string): readonly string[] =>
  blocksIn(text, 'sh').flatMap((block) => block.trimEnd().split(/(?<!\\)\n/));

/** The commands that create the cluster `prod`, run an application in it, and remove the cluster. */
export const quickStartCommands = (): readonly string[] =>
  ['Quick start over SSH', 'Remove the cluster'].map(readmeSection).flatMap(shellCommands);

export const onOneLine = (command: string): string => command.replace(/\s*\\\n\s*/g, ' ');
