import { existsSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ETCD_MINORS } from '../kubernetes/versions/etcd-releases.ts';
import { KNOWN_MINORS } from '../kubernetes/versions/version.ts';

/** Kind of table (`kubelet`, `featureGates`) → name → its type or state, or null if it was removed. Some kinds are lists of names. */
type Tables = Readonly<Record<string, Readonly<Record<string, string | null>> | readonly string[]>>;

/** The data of one minor version: complete tables that were measured from its programs, or the changes in its release notes. */
interface Step {
  readonly minor: number;
  readonly tables: Tables;
  /** Whether missing names were removed; otherwise they are unchanged. */
  readonly isWhole: boolean;
}

/** Type or state by the first minor version that has it. */
type History = Readonly<Record<string, string | null>>;

/**
 * Joins the tables of all minor versions (`src/kubernetes/data`) into one file, which loads four times as fast, because most entries are
 * the same in all versions. `<out>/kubelet-fields.json` is a separate file for code that needs only this part.
 */
export async function writeHistories(root: string, out: string): Promise<void> {
  const pathOf = (name: string) => join(root, `src/kubernetes/data/${name}.json`);
  const read = async (name: string) => JSON.parse(await readFile(pathOf(name), 'utf8')) as unknown;
  const readMeasured = async (name: string, minor: number): Promise<Step> => {
    const { version: _, ...tables } = (await read(name)) as Tables;
    return { minor, tables, isWhole: true };
  };

  const measuredMinors: readonly number[] = KNOWN_MINORS.filter((minor) => existsSync(pathOf(`1.${minor}`)));
  // until the programs of a minor version are measured, its flags can come from its reference pages
  const documentedMinors = KNOWN_MINORS.filter(
    (minor) => !measuredMinors.includes(minor) && existsSync(pathOf(`flags-1.${minor}`)),
  );
  const notes = (await read('release-notes')) as Readonly<Record<string, Tables>>;
  const kubernetes = [
    ...(await Promise.all(measuredMinors.map((minor) => readMeasured(`1.${minor}`, minor)))),
    ...(await Promise.all(documentedMinors.map((minor) => readMeasured(`flags-1.${minor}`, minor)))),
    ...Object.entries(notes)
      .map(([minor, tables]) => ({ minor: Number(minor), tables, isWhole: false }))
      // measured tables replace the release notes, except in the oldest version: without a predecessor, they cannot show removals
      .filter(({ minor }) => !measuredMinors.slice(1).includes(minor)),
  ];

  await writeFile(
    join(out, 'measured.ts'),
    `export const NEWEST_MEASURED_MINOR = ${Math.max(...measuredMinors)};
export const NEWEST_MINOR_WITH_FLAGS = ${Math.max(...measuredMinors, ...documentedMinors)};
`,
  );
  const etcd = await Promise.all(
    ETCD_MINORS.map((minor) => readMeasured(`etcd-${minor}`, Number(minor.slice('3.'.length)))),
  );
  const { kubeletConfiguration, ...others } = historiesOf(kubernetes);
  await writeFile(join(out, 'kubelet-fields.json'), JSON.stringify(kubeletConfiguration));
  await writeFile(join(out, 'histories.json'), JSON.stringify({ kubernetes: others, etcd: historiesOf(etcd) }));
}

/** Kind → name → its history, or only its type or state if it never changed. */
function historiesOf(steps: readonly Step[]): Readonly<Record<string, Readonly<Record<string, History | string>>>> {
  const found: Record<string, Record<string, History>> = {};
  for (const { minor, tables, isWhole } of steps.toSorted((a, b) => a.minor - b.minor)) {
    for (const [kind, table] of Object.entries(tables)) {
      found[kind] ??= {};
      addChanges(found[kind], table, { minor, isWhole });
    }
  }

  const oldestMeasured = Math.min(...steps.filter(({ isWhole }) => isWhole).map(({ minor }) => minor));
  const shorten = (history: History) =>
    Object.keys(history).length === 1 ? (history[oldestMeasured] ?? history) : history;
  return mapValues(found, (histories) => mapValues(histories, shorten));
}

/** Records the names whose type or state differs from that in the previous minor version. */
function addChanges(
  histories: Record<string, History>,
  table: Tables[string],
  { minor, isWhole }: Omit<Step, 'tables'>,
): void {
  const removedUnlessListed = isWhole ? Object.keys(histories).map((name) => [name, null]) : [];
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
