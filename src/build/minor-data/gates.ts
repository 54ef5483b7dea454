import { groupByKey } from '../../util/text.ts';
import { expectAll, type Programs } from './programs.ts';
import type { Table } from './tables.ts';

/** The flag that sets these gates. */
const gatesFlag = (gates: readonly (readonly [string, boolean])[]) =>
  `--feature-gates=${gates.map(([name, on]) => `${name}=${on}`).join()}`;

/** The alpha and beta gates of a program → `beta on`. The help omits all others. */
export function gatesInHelp(help: string): Table {
  const rows = expectAll(help, /(\w+)=true\|false \((\w+) - default=(\w+)\)/g, 'the feature gates in the help');
  return Object.fromEntries(
    rows.map(([name, stage = '', on]) => [name, `${stage.toLowerCase()} ${on === 'true' ? 'on' : 'off'}`]),
  );
}

/**
 * Gate → stage, default, and whether it is locked.
 * @param metrics of an API server with only AllAlpha and AllBeta set, so that all other stages have their defaults
 */
export function featureGates(programs: Programs, help: string, metrics: string): Table {
  const rows = expectAll(
    metrics,
    /^kubernetes_feature_enabled\{name="(\w+)",stage="(\w*)"\} (\d)/gm,
    'the feature gates in the metrics',
  );

  const inMetrics = rows
    // gates of later versions
    .filter(([, stage]) => stage !== 'PRE_ALPHA')
    .map(([name, stage = '', on]) => [name, `${stage.toLowerCase() || 'GA'} ${on === '1' ? 'on' : 'off'}`]);
  const gates = Object.entries<string>({ ...Object.fromEntries(inMetrics), ...gatesInHelp(help) });

  // a locked gate shows itself by rejecting the opposite of its default
  const opposite = gatesFlag(gates.map(([name, state]) => [name, state.endsWith(' off')]));
  const errors = programs.validate('kube-apiserver', opposite);
  const locked = expectAll(errors, /cannot set feature gate (\w+) to \w+, feature is locked/g, 'locked gates').flat();
  return Object.fromEntries(gates.map(([name, state]) => [name, locked.includes(name) ? `${state} locked` : state]));
}

/**
 * Gate → the gates that it depends on. The API server reports every enabled gate with a disabled dependency. Each run sets every gate
 * to one bit of its index, or to the inverse. Any two indexes differ in a bit, so each pair has a run with only the first gate on.
 * @param previous the source for pairs that cannot be tried, because a gate is locked
 */
export function gateNeeds(programs: Programs, gates: Table, previous: Table) {
  const unlocked = Object.keys(gates).filter(
    (name) => !gates[name]?.endsWith('locked') && !/^All(Alpha|Beta)$/.test(name),
  );
  const outputs: string[] = [];
  for (let bit = 0; 2 ** bit < unlocked.length; bit++) {
    for (const onValue of [0, 1]) {
      const flag = gatesFlag(unlocked.map((name, i) => [name, ((i >> bit) & 1) === onValue]));
      outputs.push(programs.validate('kube-apiserver', flag));
    }
  }

  const pairsOf = (rows: readonly (readonly string[])[]) =>
    rows.flatMap(([gate = '', needs = '']) => needs.split(' ').map((need) => [gate, need] as const));
  const error = /(\w+) is enabled, but depends on features that are disabled: \[([\w ]+)\]/g;
  const found = pairsOf(expectAll(outputs.join('\n'), error, 'dependencies between gates'));

  const copied = pairsOf(Object.entries(previous)).filter(
    ([gate, need]) =>
      gates[gate] && gates[need] && (gates[gate].endsWith('off locked') || gates[need].endsWith('on locked')),
  );
  const needs = [...groupByKey([...found, ...copied])].map(([gate, all]) => [gate, [...new Set(all)].sort().join(' ')]);
  return { needs: Object.fromEntries(needs) as Table, copied };
}
