import { lstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { join } from 'node:path';
import type { Box } from '../../support/node-box.ts';

const BOOT = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();

/** Values that differ in each run: the path of the box, times, process IDs. */
const PASSING: readonly (readonly [RegExp, string])[] = [
  [/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g, 'TIME'],
  // uptimes in the lock and the deadline
  [new RegExp(`${BOOT}([\\t ])\\d+`, 'g'), 'BOOT$1UPTIME'],
  // the owner of `busy` or `lease`, and of a lock that is being taken over
  [new RegExp(`${BOOT.slice(0, 8)}([:-])\\d+[:-]\\d+`, 'g'), 'BOOT$1PROCESS'],
  [/(\.(?:trash|transaction)-)\d+/g, '$1PROCESS'],
  [/(\.staging-)\w{6}/g, '$1RANDOM'],
];

/**
 * The complete state of a node that later runs can observe: all paths with mode, content and hard links. Nodes with the same state differ
 * only in values that change with each run.
 */
export function stateOf(box: Box): string {
  const names = new Map<bigint, string>();
  const plain = (text: string) =>
    PASSING.reduce((so, [what, word]) => so.replace(what, word), text.replaceAll(box.root, ''));
  const lines = readdirSync(box.root, { recursive: true, encoding: 'utf8' })
    .map((path) => ({ path, shown: plain(path) }))
    .sort((a, b) => (a.shown < b.shown ? -1 : 1))
    .map(({ path, shown }) => {
      const at = join(box.root, path);
      const stat = lstatSync(at, { bigint: true });
      const mode = stat.mode.toString(8);
      if (stat.isDirectory()) return `${mode} ${shown}`;
      const first = names.get(stat.ino) ?? shown;
      names.set(stat.ino, first);
      return `${mode} ${shown} ${first} ${plain(stat.isSymbolicLink() ? readlinkSync(at) : readFileSync(at, 'utf8'))}`;
    });
  return lines.join('\n');
}
