import { entryOf, isMap, type Json, type JsonMap, listAt, textAt, textsAt } from '../../util/json.ts';
import { didYouMean, oneOf, quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { parseGoBool } from '../values/go-values.ts';
import { isExtendedResource } from '../values/names.ts';
import { compareQuantities, sumOfQuantities } from '../values/quantity.ts';
import { type FieldRules, nested, type Violation, violation } from './rule.ts';
import type { Settings } from './settings.ts';

/**
 * Rules for the fields of KubeletConfiguration that configure the CPU, memory and topology managers. `rule.ts` describes the form of the
 * table.
 */

/**
 * Options of the static CPU manager policy, with the first minor versions in which they are beta and stable (Infinity: not yet).
 */
const CPU_OPTIONS: Readonly<Record<string, readonly [beta: number, stable: number]>> = {
  'full-pcpus-only': [23, 33],
  'distribute-cpus-across-numa': [33, Infinity],
  'align-by-socket': [Infinity, Infinity],
  'distribute-cpus-across-cores': [Infinity, Infinity],
  'strict-cpu-reservation': [33, 35],
  'prefer-align-cpus-by-uncorecache': [34, 36],
};

/** Pairs of CPU manager options that exclude each other. */
const CPU_CONFLICTS = [
  ['full-pcpus-only', 'distribute-cpus-across-cores'],
  ['distribute-cpus-across-numa', 'distribute-cpus-across-cores'],
  ['prefer-align-cpus-by-uncorecache', 'distribute-cpus-across-cores'],
  ['prefer-align-cpus-by-uncorecache', 'distribute-cpus-across-numa'],
] as const;

type OptionCheck = (value: string) => ValueProblem;

const booleanProblem: OptionCheck = (value) =>
  parseGoBool(value) === undefined && `${quote(value)} is not "true" or "false"`;

const NUMA_STRATEGIES = ['none', 'most-allocated', 'least-allocated'];

interface TopologyOption {
  readonly check: OptionCheck;
  readonly since?: number;
  /** Its feature gate in this minor version, if it needs one. */
  readonly gate?: (minor: number) => string | undefined;
}

const ALPHA_IN_38 = { since: 38, gate: () => 'TopologyManagerPolicyAlphaOptions' };

const TOPOLOGY_OPTIONS: Readonly<Record<string, TopologyOption>> = {
  'prefer-closest-numa-nodes': { check: booleanProblem },
  'max-allowable-numa-nodes': {
    check: (value) =>
      !(/^\+?\d+$/.test(value) && Number(value) >= 8) && `${quote(value)} is not a number of at least 8`,
    gate: (minor) => (minor < 35 ? 'TopologyManagerPolicyBetaOptions' : undefined),
  },
  'numa-allocation-strategy': {
    ...ALPHA_IN_38,
    check: (value) =>
      !NUMA_STRATEGIES.includes(value) && withHint(`${quote(value)} is not allowed`, `use ${oneOf(NUMA_STRATEGIES)}`),
  },
  'numa-score-weights': { ...ALPHA_IN_38, check: weightsProblem },
};

/** The managers of CPUs, memory and NUMA nodes, as far as they do not depend on the machine. */
export const MANAGERS: FieldRules = {
  'pkg/kubelet/cm/cpumanager/cpu_manager.go, NewManager': {
    cpuManagerPolicy: (policy, _, config) =>
      policy === 'static' &&
      !reservesCpus(config) &&
      withHint('static needs reserved CPUs', 'set kubeReserved: {cpu: 500m}, or reservedSystemCPUs'),
    cpuManagerPolicyOptions: cpuOptionViolations,
  },
  'pkg/kubelet/cm/topologymanager/policy_options.go, NewPolicyOptions': {
    topologyManagerPolicyOptions: topologyOptionViolations,
  },
  'pkg/kubelet/apis/config/validation/validation_reserved_memory.go; pkg/kubelet/cm/memorymanager/memory_manager.go, validateReservedMemory':
    { '': (_, settings, config) => [...reservationViolations(config), memoryManagerViolation(settings, config)] },
};

function reservesCpus(config: JsonMap): boolean {
  if (textAt(config, 'reservedSystemCPUs')) return true;
  return ['kubeReserved', 'systemReserved'].some(
    (field) => compareQuantities(textAt(config, field, 'cpu') || '0', 0) !== 0,
  );
}

const unknownOption = (names: readonly string[], name: string): ValueProblem =>
  !names.includes(name) &&
  withHint(`${quote(name)} is not an option`, didYouMean(name, names) ?? `use ${oneOf(names)}`);

function cpuOptionViolations(
  value: Json | undefined,
  settings: Settings,
  config: JsonMap,
): ValueProblem | readonly Violation[] {
  const options = Object.entries(textsAt(value));
  if (textAt(config, 'cpuManagerPolicy') !== 'static') return options.length > 0 && 'needs cpuManagerPolicy: static';

  const enabled = options.filter(([, optionValue]) => parseGoBool(optionValue)).map(([name]) => name);
  return options.flatMap(([name, optionValue]) => {
    const [beta = 0, stable = 0] = entryOf(CPU_OPTIONS, name) ?? [];
    const gate = `CPUManagerPolicy${settings.minor < beta ? 'Alpha' : 'Beta'}Options`;
    const conflict = CPU_CONFLICTS.find(
      ([first, other]) => first === name && enabled.includes(name) && enabled.includes(other),
    );
    const alignsBySocket = name === 'align-by-socket' && enabled.includes(name);

    const problems = [
      unknownOption(Object.keys(CPU_OPTIONS), name) || booleanProblem(optionValue),
      settings.minor < stable && !settings.gate(gate) && `needs the feature gate ${gate}`,
      conflict && withHint(`cannot be combined with ${conflict[1]}`, 'remove one of them'),
      alignsBySocket &&
        textAt(config, 'topologyManagerPolicy') === 'single-numa-node' &&
        'cannot be combined with topologyManagerPolicy: single-numa-node',
    ];
    return nested([name], problems);
  });
}

function topologyOptionViolations(value: Json | undefined, settings: Settings, config: JsonMap): readonly Violation[] {
  // the policy "none" ignores them
  if ((textAt(config, 'topologyManagerPolicy') || 'none') === 'none') return [];

  const known = Object.entries(TOPOLOGY_OPTIONS).flatMap(([name, { since = 0 }]) =>
    since <= settings.minor ? name : [],
  );
  return Object.entries(textsAt(value)).flatMap(([name, optionValue]) => {
    const option = known.includes(name) ? TOPOLOGY_OPTIONS[name] : undefined;
    const gate = option?.gate?.(settings.minor);
    const problems = [
      unknownOption(known, name),
      gate && !settings.gate(gate) && `needs the feature gate ${gate}`,
      option?.check(optionValue),
    ];
    return nested([name], problems);
  });
}

/** policy_options.go, parseNUMAScoreWeights. */
function weightsProblem(value: string): ValueProblem {
  const seen = new Set<string>();
  for (const pair of value.split(',').filter((each) => each.trim())) {
    const [, resource = '', weight] = /^\s*([^=\s]+)\s*=\s*\+?(\d+)\s*$/.exec(pair) ?? [];
    const isResource = /^(?:cpu$|memory$|hugepages-)/.test(resource) || isExtendedResource(resource);
    if (!isResource || Number(weight) > 100)
      return withHint(
        `${quote(pair)} is not a resource with a weight from 0 to 100`,
        'write it like cpu=3,example.com/gpu=6',
      );
    if (seen.has(resource)) return `${quote(resource)} is listed twice`;
    seen.add(resource);
  }
  return undefined;
}

const reservationsIn = (config: JsonMap) =>
  listAt(config, 'reservedMemory').flatMap((item, i) => {
    if (!isMap(item) || !isMap(item['limits'])) return [];

    return Object.entries(item['limits']).map(([resource, amount]) => ({
      path: ['reservedMemory', i, 'limits', resource],
      node: String(item['numaNode'] ?? 0),
      resource,
      amount,
    }));
  });

function reservationViolations(config: JsonMap): readonly Violation[] {
  const all = reservationsIn(config);
  return all.flatMap(({ path, node, resource, amount }, i) => {
    if (!/^(memory$|hugepages-)/.test(resource))
      return violation(path, withHint(`${quote(resource)} cannot be reserved`, 'use memory'));
    if (compareQuantities(amount, 0) === 0) return violation(path, withHint('must not be 0', 'remove it'));

    const isRepeated = all.slice(0, i).some((other) => other.node === node && other.resource === resource);
    return isRepeated ? violation(path, `is already reserved for NUMA node ${node}`) : [];
  });
}

/**
 * With the static memory manager, the reservations of all NUMA nodes must add up to the memory that pods cannot use:
 * kubeReserved, systemReserved and the hard eviction threshold.
 */
function memoryManagerViolation(settings: Settings, config: JsonMap): Violation | undefined {
  if (textAt(config, 'memoryManagerPolicy') !== 'Static') return undefined;

  const pages = hugePageViolation(settings, config);
  if (pages) return pages;

  const all = reservationsIn(config).filter(({ resource }) => resource === 'memory');
  const threshold = evictionThreshold(settings, config);
  // a percentage depends on the memory of the machine
  if (threshold.endsWith('%')) return undefined;

  const reserved = sumOfQuantities(all.map(({ amount }) => amount));
  const needed = sumOfQuantities([
    threshold,
    ...['kubeReserved', 'systemReserved'].map((field) => textAt(config, field, 'memory') || '0'),
  ]);
  if (needed === '0') return violation(['memoryManagerPolicy'], 'Static needs reserved memory');
  if (reserved === undefined || needed === undefined || reserved === needed) return undefined;
  return violation(
    [config['reservedMemory'] ? 'reservedMemory' : 'memoryManagerPolicy'],
    `the limits add up to ${reserved}, but kubeReserved, systemReserved and evictionHard reserve ${needed} of memory`,
  );
}

/**
 * For each size of huge pages, `reservedMemory` must add up to the amount in kubeReserved and systemReserved. These can only
 * contain huge pages since 1.38.
 */
function hugePageViolation({ minor }: Settings, config: JsonMap): Violation | undefined {
  const all = reservationsIn(config);
  const totals = ['kubeReserved', 'systemReserved'].map((field) => textsAt(config, field));
  const resources = [...all.map(({ resource }) => resource), ...totals.flatMap(Object.keys)];

  for (const resource of resources.filter((name) => name.startsWith('hugepages-'))) {
    const limits = all.filter((each) => each.resource === resource);
    const reserved = sumOfQuantities(['0', ...limits.map(({ amount }) => amount)]);
    const needed = sumOfQuantities(totals.map((amounts) => amounts[resource] ?? '0'));
    if (compareQuantities(reserved, needed) === 0) continue;

    const path = limits[0]?.path ?? ['memoryManagerPolicy'];
    if (minor < 38)
      return limits[0] && violation(path, withHint('cannot be reserved with memoryManagerPolicy: Static', 'remove it'));
    return violation(
      path,
      `reservedMemory has ${reserved} of ${resource}, but kubeReserved and systemReserved reserve ${needed}`,
    );
  }
  return undefined;
}

/** The hard eviction threshold for memory.available; `0` if there is none. */
function evictionThreshold(settings: Settings, config: JsonMap): string {
  const own = config['evictionHard'] ?? undefined;
  // the defaults are merged only into the file's thresholds, which the flag replaces
  const isMerged = config['mergeDefaultEvictionSettings'] === true && !settings.has('eviction-hard');
  const threshold = textAt(own, 'memory.available') || (own === undefined || isMerged ? '100Mi' : '0');
  const isIgnored = settings.isOn('experimental-allocatable-ignore-eviction') || ['0%', '100%'].includes(threshold);
  return isIgnored ? '0' : threshold;
}
