import { existsSync, readFileSync } from 'node:fs';

/**
 * Shell code for a fake program: it records the call in this file, and sets `$call` to its number, from 1. The programs of a pipeline run
 * in parallel, so each one appends a line, which is atomic, and then searches for it.
 */
export const countCall = (file: string): string => `echo "$$ \${0##*/}" >>'${file}'
line=0
while read -r pid _; do
  line=$((line + 1))
  [ "$pid" != $$ ] || call=$line
done <'${file}'`;

/** The programs that {@link countCall} has recorded, in the order of their numbers. */
export function countedCalls(file: string): readonly string[] {
  if (!existsSync(file)) return [];
  return readFileSync(file, 'utf8').match(/\S+$/gm) ?? [];
}
