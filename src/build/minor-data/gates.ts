import { groupByKey } from '../../util/text.ts';
import { expectAll, type Programs } from './programs.ts';
import type { Table } from './tables.ts';

/** For `npm run minor-data`: finds the feature gates of a Kubernetes version, and their dependencies. */

/** The flag that sets these gates. */
const gatesFlag = (gates: readonly (readonly [string, boolean])[]) =>
  `--feature-gates=${gates.map(([name, on]) => `${name}=${on}`).join()}`;

/** The alpha and beta gates of a program → `beta on`. The help omits all others. */
function gatesInHelp(help: string): Table {
  const rows = expectAll(help, /(\w+)=true\|false \((\w+) - default=(\w+)\)/g, 'the feature gates in the help');
  return Object.fromEntries(
    rows.map(([name, stage = '', on]) => [name, `${stage.toLowerCase()} ${on === 'true' ? 'on' : 'off'}`]),
  );
}

/**
 * The gates that only some programs have: their states, and the programs that lack them.
 * @param helps by program
 */
export function gatesOfSomePrograms(helps: ReadonlyMap<string, string>): { states: Table; missingIn: Table } {
  const tables = [...helps].map(([program, help]) => ({ program, gates: gatesInHelp(help) }));
  const lacking = (gate: string) => tables.filter(({ gates }) => !gates[gate]).map(({ program }) => program);
  const rows = tables.flatMap(({ gates }) => Object.entries(gates)).filter(([gate]) => lacking(gate).length);
  return {
    states: Object.fromEntries(rows),
    missingIn: Object.fromEntries(rows.map(([gate]) => [gate, lacking(gate).join(' ')])),
  };
}

/**
 * Gate → stage, default, and whether it is locked.
 * @param metrics of an API server that runs without `--feature-gates`. They take precedence over the help, which shows defaults
 *   that need `--min-compatibility-version`
 */
export function featureGates(programs: Programs, help: string, metrics: string): Table {
  const rows = expectAll(
    metrics,
    /^kubernetes_feature_enabled\{name="(\w+)",stage="(\w*)"\} (\d)/gm,
    'the feature gates in the metrics',
  );

  const inMetrics = rows
    // the stage PRE_ALPHA marks gates that only later versions have
    .filter(([, stage]) => stage !== 'PRE_ALPHA')
    .map(([name, stage = '', on]) => [name, `${stage.toLowerCase() || 'GA'} ${on === '1' ? 'on' : 'off'}`]);
  const gates = Object.entries<string>({ ...gatesInHelp(help), ...Object.fromEntries(inMetrics) });

  // a locked gate shows itself by rejecting the opposite of its default
  const opposite = gatesFlag(gates.map(([name, state]) => [name, state.endsWith(' off')]));
  const errors = programs.validate('kube-apiserver', opposite);
  const locked = expectAll(errors, /cannot set feature gate (\w+) to \w+, feature is locked/g, 'locked gates').flat();
  return Object.fromEntries(gates.map(([name, state]) => [name, locked.includes(name) ? `${state} locked` : state]));
}

/** The errors of the API server for settings in which each of these gates is enabled while each other one is disabled. */
function tryPairs(programs: Programs, names: readonly string[], ...args: readonly string[]) {
  // Each run sets every gate to one bit of its index, or to the inverse. Any two indexes differ in a bit.
  const outputs: string[] = [];
  for (let bit = 0; 2 ** bit < names.length; bit++) {
    for (const onValue of [0, 1]) {
      const flag = gatesFlag(names.map((name, i) => [name, ((i >> bit) & 1) === onValue]));
      outputs.push(programs.validate('kube-apiserver', flag, ...args));
    }
  }
  return outputs.join('\n');
}

/** The gates that can be set, according to the errors of the API server for both values. */
function unlockedGates(programs: Programs, gates: Table, ...args: readonly string[]) {
  const names = Object.keys(gates).filter((name) => !/^All(Alpha|Beta)$/.test(name));
  const errors = [true, false].map((on) =>
    programs.validate('kube-apiserver', gatesFlag(names.map((name) => [name, on])), ...args),
  );
  const fixed = expectAll(errors.join('\n'), /cannot set feature gate (\w+) to/g, 'locked gates').flat();
  return names.filter((name) => !fixed.includes(name));
}

/**
 * Gate → the gates that it depends on. The API server reports every enabled gate with a disabled dependency. A locked gate can still be
 * set if the server emulates an older minor version, so these are tried too. Dependencies that no setting can violate are not found.
 */
export function gateNeeds(programs: Programs, gates: Table, minor: number): Table {
  const outputs = [0, 1, 2, 3].map((older) => {
    const emulation = `--emulated-version=1.${minor - older}`;
    return tryPairs(programs, unlockedGates(programs, gates, emulation), emulation);
  });

  const error = /(\w+) is enabled, but depends on features that are disabled: \[([\w ]+)\]/g;
  const pairs = expectAll(outputs.join('\n'), error, 'dependencies between gates').flatMap(([gate = '', needs = '']) =>
    needs.split(' ').map((need) => [gate, need] as const),
  );
  return Object.fromEntries([...groupByKey(pairs)].map(([gate, all]) => [gate, [...new Set(all)].sort().join(' ')]));
}
