import { InvalidArgumentError, Option } from 'commander';

/**
 * Commands declare their options as tables. This file derives both commander's options and the type of the parsed values from such a
 * table.
 */

interface OptionDetails {
  readonly text: string;
  readonly choices?: readonly string[];
  readonly default?: string;
  readonly required?: true;
  /** Makes it repeatable: adds a value to the earlier ones. */
  readonly list?: typeof collect;
  /** Options that cannot be used with it, by their names after parsing: `fromKubeadm`. */
  readonly conflicts?: readonly string[];
  readonly hidden?: true;
  /** Its heading in the help. */
  readonly group?: string;
}

/** Options by their flags, such as `-n, --node <name>`, with their help texts. Parser, help and types are made from it. */
export type OptionTable = Readonly<Record<string, string | OptionDetails>>;

/** Parses a repeatable option: each use adds one value. */
export const collect = (value: string, all: readonly string[] = []): readonly string[] => [...all, value];

/** Like `collect`, but one use can add several values, separated by commas. */
export const collectList = (value: string, all: readonly string[] = []): readonly string[] => {
  const names = value.split(',').map((name) => name.trim());
  if (names.includes('')) throw new InvalidArgumentError('One of the names is empty.');
  return [...all, ...names];
};

const detailsOf = (entry: string | OptionDetails): OptionDetails =>
  typeof entry === 'string' ? { text: entry } : entry;

type WithDetails<Table> = {
  readonly [Flags in keyof Table]: Table[Flags] extends string ? { readonly text: string } : Table[Flags];
};

/** Lists these options below a heading in the help. */
export function inGroup<const Table extends OptionTable>(group: string, table: Table): WithDetails<Table> {
  const entries = Object.entries(table).map(([flags, entry]) => [flags, { ...detailsOf(entry), group }]);
  return Object.fromEntries(entries);
}

export function commanderOptions(table: OptionTable): readonly Option[] {
  return Object.entries(table).map(([flags, entry]) => {
    const details = detailsOf(entry);
    const { text, choices, list, group, conflicts = [], required = false, hidden = false } = details;
    const option = new Option(flags, text).default(details.default).conflicts([...conflicts]);
    if (choices) option.choices(choices);
    // each item of a list must be one of the choices too
    const check = option.parseArg ?? ((item: string) => item);
    if (list) option.argParser((value, all?: readonly string[]) => list(value, all).map((item) => check(item, item)));
    if (group) option.helpGroup(group);
    return option.makeOptionMandatory(required).hideHelp(hidden);
  });
}

type CamelCase<Name> = Name extends `${infer First}-${infer Rest}` ? `${First}${Capitalize<CamelCase<Rest>>}` : Name;

/** As in commander: `dryRun` for `--dry-run`, `apply` for `--no-apply`, `node` for `-n, --node <name>`. */
type NameOf<Flags> = Flags extends `${string}--${infer Long}`
  ? CamelCase<Long extends `${infer Name} ${string}` ? Name : Long extends `no-${infer Name}` ? Name : Long>
  : never;

/** A list, one of the choices, text for `<value>`, text or true for `[value]`, otherwise a switch. */
type ValueOf<Flags, Entry> = Entry extends { readonly list: unknown }
  ? readonly string[]
  : Entry extends { readonly choices: readonly (infer Choice)[] }
    ? Choice
    : Flags extends `${string} <${string}`
      ? string
      : Flags extends `${string} [${string}`
        ? string | true
        : boolean;

type AlwaysSet = { readonly default: string } | { readonly required: true };

/** The values of the options of a table: first those that are always set, then the optional ones. */
export type Parsed<Table> = {
  readonly [Flags in keyof Table as Table[Flags] extends AlwaysSet ? NameOf<Flags> : never]: ValueOf<
    Flags,
    Table[Flags]
  >;
} & {
  readonly [Flags in keyof Table as Table[Flags] extends AlwaysSet ? never : NameOf<Flags>]?:
    | ValueOf<Flags, Table[Flags]>
    | undefined;
};
