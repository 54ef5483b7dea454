import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ETCD_MINORS } from '../kubernetes/versions/etcd-releases.ts';
import { KNOWN_MINORS } from '../kubernetes/versions/version.ts';

/** Kind of table (`kubelet`, `featureGates`) → name → its type or state. Some kinds are lists of names. */
type Tables = Readonly<Record<string, Readonly<Record<string, string>> | readonly string[]>>;

/** Minor version → kind of table → the names that it removed. */
type Removed = Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>;

interface MinorTables {
  readonly minor: number;
  readonly tables: Tables;
}

/** Type or state by the first minor version that has it; null from the version that removed it. */
type History = Readonly<Record<string, string | null>>;

/**
 * Joins the tables of all minor versions (`src/kubernetes/data`) into one file, which loads four times as fast, because most entries are
 * the same in all versions. `<out>/kubelet-fields.json` is a separate file for code that needs only this part.
 */
export async function writeHistories(root: string, out: string): Promise<void> {
  const read = async (name: string) =>
    JSON.parse(await readFile(join(root, `src/kubernetes/data/${name}.json`), 'utf8')) as unknown;
  const readTables = async (name: string, minor: number): Promise<MinorTables> => {
    const { version: _, ...tables } = (await read(name)) as Tables;
    return { minor, tables };
  };

  const kubernetes = await Promise.all(KNOWN_MINORS.map((minor) => readTables(`1.${minor}`, minor)));
  const etcd = await Promise.all(
    ETCD_MINORS.map((minor) => readTables(`etcd-${minor}`, Number(minor.slice('3.'.length)))),
  );

  const { kubeletConfiguration, ...others } = historiesOf(kubernetes, (await read('removed')) as Removed);
  await writeFile(join(out, 'kubelet-fields.json'), JSON.stringify(kubeletConfiguration));
  await writeFile(join(out, 'histories.json'), JSON.stringify({ kubernetes: others, etcd: historiesOf(etcd) }));
}

/**
 * Kind → name → its history, or only its type or state if it never changed.
 * @param minors oldest first
 * @param removed names that were removed too early to appear in any of these tables
 */
function historiesOf(minors: readonly MinorTables[], removed: Removed = {}) {
  const found: Record<string, Record<string, History>> = {};
  for (const [minor, kinds] of Object.entries(removed)) {
    for (const [kind, names] of Object.entries(kinds))
      found[kind] = { ...found[kind], ...Object.fromEntries(names.map((name) => [name, { [minor]: null }])) };
  }

  for (const { minor, tables } of minors) {
    for (const [kind, table] of Object.entries(tables)) {
      found[kind] ??= {};
      addChanges(found[kind], table, minor);
    }
  }

  const oldest = Math.min(...minors.map(({ minor }) => minor));
  const shorten = (history: History) => (Object.keys(history).length === 1 ? (history[oldest] ?? history) : history);
  return mapValues(found, (histories) => mapValues(histories, shorten));
}

/** Records the names whose type or state differs from that in the previous minor version. */
function addChanges(histories: Record<string, History>, table: Tables[string], minor: number): void {
  const removedUnlessListed = Object.keys(histories).map((name) => [name, null]);
  const listed = Array.isArray(table) ? table.map((name) => [name, '']) : Object.entries(table);
  const states: Record<string, string | null> = Object.fromEntries([...removedUnlessListed, ...listed]);

  for (const [name, state] of Object.entries(states)) {
    const history = histories[name] ?? {};
    if (Object.values(history).at(-1) !== state) histories[name] = { ...history, [minor]: state };
  }
}

function mapValues<A, B>(map: Readonly<Record<string, A>>, change: (value: A) => B): Readonly<Record<string, B>> {
  return Object.fromEntries(Object.entries(map).map(([name, value]) => [name, change(value)]));
}
