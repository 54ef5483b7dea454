import { compareTexts } from '../../util/text.ts';

/** Reads, writes and compares the files `src/kubernetes/data/1.NN.json`, which `npm run minor-data` generates. */

/** Name → type or state. In lists of names, the text is empty. */
export type Table = Readonly<Record<string, string>>;

export const PROGRAMS = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet'] as const;
export type ProgramName = (typeof PROGRAMS)[number];

const LISTS = ['admissionPlugins', 'controllers'] as const;
export const KINDS = [
  ...PROGRAMS,
  'featureGates',
  'gatesMissingIn',
  'gateNeeds',
  ...LISTS,
  'apiVersions',
  'kubeletConfiguration',
] as const;
type Kind = (typeof KINDS)[number];

/** The content of `src/kubernetes/data/1.NN.json`. */
export interface MinorData extends Readonly<Record<Kind, Table>> {
  /** The newest patch that the tables were made from: `1.34.9`. */
  readonly version: string;
}

export const tableOf = (names: readonly string[]): Table => Object.fromEntries(names.map((name) => [name, '']));

const byKind = (table: (kind: Kind) => Table) =>
  Object.fromEntries(KINDS.map((kind) => [kind, table(kind)])) as Record<Kind, Table>;

export function parseData(text: string): MinorData {
  const file = JSON.parse(text) as { readonly version: string } & Partial<Record<Kind, Table | string[]>>;
  const read = (table: Table | string[] = {}) => (Array.isArray(table) ? tableOf(table) : table);
  return { version: file.version, ...byKind((kind) => read(file[kind])) };
}

export function formatData(data: MinorData): string {
  const tables = KINDS.flatMap((kind) => {
    const rows = Object.entries(data[kind]);
    // fields stay in the order of their declaration, and the short names of controllers follow the full ones
    if (kind !== 'kubeletConfiguration' && kind !== 'controllers') rows.sort(([a], [b]) => compareTexts(a, b));

    const isList = LISTS.some((list) => list === kind);
    return rows.length ? [[kind, isList ? rows.map(([name]) => name) : Object.fromEntries(rows)]] : [];
  });
  return `${JSON.stringify({ version: data.version, ...Object.fromEntries(tables) }, null, 2)}\n`;
}

export interface Difference {
  readonly kind: Kind;
  readonly name: string;
  readonly before: string | undefined;
  readonly after: string | undefined;
}

export function differences(before: MinorData, after: MinorData): readonly Difference[] {
  return KINDS.flatMap((kind) =>
    Object.keys({ ...before[kind], ...after[kind] })
      .map((name) => ({ kind, name, before: before[kind][name], after: after[kind][name] }))
      .filter((row) => row.before !== row.after),
  );
}

/**
 * One file serves all patches of a minor version. So it keeps the names of both patches, and the newer patch decides their types and
 * states. Programs of the same patch replace the file.
 */
export function joinPatches(existing: MinorData, measured: MinorData): MinorData {
  if (existing.version === measured.version) return measured;

  const patchOf = ({ version }: MinorData) => Number(version.split('.')[2]);
  const isMeasuredNewer = patchOf(existing) < patchOf(measured);
  const newer = isMeasuredNewer ? measured : existing;
  const older = isMeasuredNewer ? existing : measured;
  // the first spread decides the order of the names, the last one their values
  return { version: newer.version, ...byKind((kind) => ({ ...newer[kind], ...older[kind], ...newer[kind] })) };
}
