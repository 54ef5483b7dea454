import { isKnownType } from '../../kubernetes/flags/flag-types.ts';
import { expectAll, type Programs } from './programs.ts';
import type { ProgramName, Table } from './tables.ts';

/** For `npm run minor-data`: reads the flags of a Kubernetes program. */

/** Types that the help prints under a different name (pflag, UnquoteUsage). */
const TYPE_BY_HELP_WORD: Table = { '': 'bool', strings: 'stringSlice', float: 'float64' };

/** [value, error, type] for flags without a type in the help. A flag has the type of the first row whose value causes that error. */
const PROBES = [
  ['"', /ParseBool/, 'bool'],
  ['"', /invalid duration/, 'duration'],
  ['"', /parse error on line/, 'stringSlice'],
  ['4294967296', /ParseInt/, 'int32'],
  ['4294967296', /ParseUint/, 'uint32'],
  ['1e39', /ParseFloat/, 'float32'],
  ['"', /ParseInt/, 'int'],
  ['"', /ParseUint/, 'uint'],
  ['"', /ParseFloat/, 'float64'],
  ['"', /invalid argument/, 'unknown'],
] as const;

/** The name of a flag, its type if it has one, and its description up to the next flag or empty line. */
const HELP_ROW =
  /^ {2}(?:-\w, | {4})--([\w.-]+)(?: ([^\s[]*(?:\[\]\S+)?))?(?:\[=\S*\])? {2,}(.*(?:\n(?! {2}(?:-\w, | {4})--| *$).*)*)/gm;

/** Flag → type, and whether it is deprecated. Includes the flags that the help hides. */
export function flagsOf(programs: Programs, program: ProgramName, help: string): Table {
  const rows = expectAll(help, HELP_ROW, `the flags in the help of ${program}`);
  const inHelp = new Map(rows.map(([name = '', word = '', usage = '']) => [name, { word, usage }]));
  // with --v=1, the program logs every flag with its value
  const defaults = expectAll(
    programs.validate(program, '--v=1'),
    /FLAG: --([\w.-]+)=(".*")$/gm,
    `the flags of ${program}`,
  );
  const outputWith = (name: string, value: string) => programs.run(program, `--${name}=${value}`, '--version');

  function probedType(name: string) {
    const outputs = new Map(
      [...new Set(PROBES.map(([value]) => value))].map((value) => [value, outputWith(name, value)]),
    );
    return PROBES.find(([value, error]) => error.test(outputs.get(value) ?? ''))?.[2] ?? 'string';
  }

  function describe(name: string, defaultValue: string) {
    const { word, usage } = inHelp.get(name) ?? {};
    const printed = word === undefined ? undefined : (TYPE_BY_HELP_WORD[word] ?? word);
    // If a flag's description has a word in backquotes, the help prints that word in place of the type. So an unknown word that
    // also occurs in the description is not a type, and the type must be probed.
    const isType = printed !== undefined && (isKnownType(printed) || !usage?.includes(printed));
    const type = isType ? printed : probedType(name);

    const reason =
      usage === undefined ? deprecationInOutput(name, outputWith(name, defaultValue)) : deprecationInHelp(usage);
    return reason === undefined ? type : `${type} deprecated${shortReason(reason)}`;
  }

  return Object.fromEntries(
    defaults
      .filter(([name]) => name !== 'help')
      .map(([name = '', quoted = '']) => [name, describe(name, quoted.slice(1, -1))]),
  );
}

function deprecationInHelp(usage: string): string | undefined {
  const found = /\(DEPRECATED: (.*)\)\s*$/s.exec(usage) ?? /^DEPRECATED: (.*?)(?: \(default .*\))?\s*$/s.exec(usage);
  return found?.[1];
}

/** For a flag that the help hides: the program prints the reason when the flag is used. */
function deprecationInOutput(name: string, output: string): string | undefined {
  return new RegExp(`^Flag --${name} has been deprecated, (.*)`, 'm').exec(output)?.[1];
}

function shortReason(reason: string) {
  // `instead.json` has the field that replaces the flag
  if (reason.startsWith('This parameter should be set via the config file')) return '';
  return `: ${reason.startsWith('This is a cadvisor flag') ? 'cadvisor flag, scheduled for removal' : reason}`;
}
