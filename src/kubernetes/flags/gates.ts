import { suggest } from '../../util/advice.ts';
import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { parseGoBool } from '../values/go-values.ts';
import {
  absence,
  availabilityIn,
  availableIn,
  type Histories,
  type Program,
  programText,
} from '../versions/history.ts';
import { minorText } from '../versions/version.ts';

/** Feature gates: whether a version has a gate, whether it can be changed, and whether it is enabled. */

/** Stage and default of each gate (`beta on`, `GA on locked`), the programs that lack it, and the gates that it depends on. */
export interface GateData {
  readonly featureGates: Histories;
  readonly gatesMissingIn?: Histories;
  readonly gateNeeds?: Histories;
}

export interface GateDiagnostic extends Diagnostic {
  readonly gate: string;
}

/**
 * Checks feature gates (name → value) of a program.
 * @param emulated the minor version that it emulates (`--emulated-version`), which determines the available gates and values
 * (component-base/featuregate/feature_gate.go, unsafeSetFromMap)
 */
export function checkGates(
  program: Program,
  data: GateData,
  gates: ReadonlyMap<string, boolean>,
  emulated = program.minor,
): readonly GateDiagnostic[] {
  if (!gates.size) return [];

  const asEmulated = { ...program, minor: emulated };
  const findings = [...gates].flatMap(([gate, value]) => {
    const finding = checkGate(program, asEmulated, data, gate, value);
    return finding ? [{ ...finding, gate }] : [];
  });
  if (!data.gateNeeds) return findings;

  const needs = availableIn(program, data.gateNeeds);
  return [...findings, ...checkNeeds(asEmulated, data.featureGates, needs, gates)];
}

/** Parses `GA on locked`. The program exits if a locked gate is set to a value other than its default. */
function stateOf(text: string) {
  const [stage = '', on, locked] = text.split(' ');
  return { stage, on: on === 'on', locked: locked !== undefined };
}

/** Checks that a gate exists, also in the emulated version, and is not locked there. */
function checkGate(program: Program, asEmulated: Program, data: GateData, gate: string, value: boolean) {
  const { featureGates: gates, gatesMissingIn = {} } = data;
  const text = programText(program);
  // `gatesMissingIn` lists, for each gate, the programs that lack it. `there` means that the list has an entry for this version.
  const lacking = availabilityIn(program, gatesMissingIn, gate);
  if (lacking.kind === 'there' && lacking.is.split(' ').includes(program.name))
    return error(`${text} has no feature gate ${gate}`, 'set it only for the components that have it');

  const absent = absence(program, gates, gate, `feature gate ${gate}`);
  if (absent) return absent;

  const minor = minorText(asEmulated);
  const emulated = availabilityIn(asEmulated, gates, gate);
  if (emulated.kind === 'later')
    return error(
      `${text} emulates ${minor}, which does not have the feature gate ${gate} yet: it was added in ${emulated.from}`,
      `set it after ${suggest('bootstrap upgrade --finish')}`,
    );

  const { on, locked } = stateOf(emulated.kind === 'there' ? emulated.is : '');
  if (!locked) return undefined;
  if (value !== on) {
    return error(`the feature gate ${gate} cannot be set to ${value}: it is locked to ${on} in ${minor}`);
  }
  return warning(
    `the feature gate ${gate} is locked to ${value} in ${minor}: setting it has no effect`,
    'remove it before a later version removes the gate',
  );
}

/** Whether the program has enabled a gate; undefined if it does not have it. `gates` are the explicit settings. */
export function isGateOn(
  program: Program,
  histories: Histories,
  gates: ReadonlyMap<string, boolean>,
  name: string,
): boolean | undefined {
  const availability = availabilityIn(program, histories, name);
  if (availability.kind !== 'there') return undefined;

  const { stage, on, locked } = stateOf(availability.is);
  if (locked) return on;
  if (gates.has(name)) return gates.get(name);
  if (stage === 'alpha') return gates.get('AllAlpha') ?? on;
  if (stage === 'beta') return gates.get('AllBeta') ?? on;
  return on;
}

/** Since 1.35, a program does not start if an enabled gate depends on a disabled one (kubernetes/kubernetes#133697). */
function checkNeeds(
  program: Program,
  histories: Histories,
  needs: ReadonlyMap<string, string>,
  gates: ReadonlyMap<string, boolean>,
): readonly GateDiagnostic[] {
  const isOn = (name: string) => isGateOn(program, histories, gates, name);
  return [...needs].flatMap(([gate, others]) => {
    if (!isOn(gate)) return [];

    const missing = others.split(' ').find((need) => isOn(need) === false);
    if (!missing) return [];

    // the defaults are consistent, so one of these explicit settings is the cause
    const culprit = [gate, missing, 'AllAlpha', 'AllBeta'].find((name) => gates.has(name));
    if (culprit === undefined) return [];

    const message = `the feature gate ${gate} needs ${missing}, which is off: ${programText(program)} does not start`;
    const hint = culprit === gate ? `set ${missing}=true too` : `set ${gate}=false too`;
    return [{ ...error(message, hint), gate: culprit }];
  });
}

/** Parses `A=true,kube:B=false`. Skips invalid parts, which the type check of the flag reports. */
export function readGates(values: readonly string[]): ReadonlyMap<string, boolean> {
  const gates = new Map<string, boolean>();
  for (const pair of values.flatMap((value) => value.split(','))) {
    const [, name, value] = /^\s*(?:[^:=]*:)?([^=]+)=\s*(\S+)\s*$/.exec(pair) ?? [];
    const on = parseGoBool(value ?? '');
    if (name && on !== undefined) gates.set(name.trim(), on);
  }
  return gates;
}
