import type { Diagnostic } from '../util/errors.ts';
import type { Json, JsonMap } from '../util/json.ts';
import { COMPONENTS, type Component } from './component.ts';
import { checkRuntimeConfig } from './flags/api-versions.ts';
import { type FlagFacts, type FlagNotes, type FlagTable, flagTable } from './flags/flag-table.ts';
import { checkFlagName, checkFlagValues, checkNames } from './flags/flags.ts';
import { checkGates, isGateOn, readGates } from './flags/gates.ts';
import {
  canonicalKubeletConfig,
  checkKubeletConfig,
  type FieldDiagnostic,
  fieldTree,
  type KubeletField,
} from './kubelet/kubelet-config.ts';
import { overrideFields } from './kubelet/kubelet-flags.ts';
import type { EtcdMinor } from './versions/etcd-releases.ts';
import { minorFacts } from './versions/facts.ts';
import { availabilityIn, type Program, programText } from './versions/history.ts';
import { KNOWN_MINORS } from './versions/version.ts';

/** The flags, gates and fields of one Kubernetes minor version, and of the etcd version used with it. */
export interface Catalogue {
  readonly etcdMinor: EtcdMinor;
  /** The same Kubernetes version with a different etcd, for a custom image tag (see `etcdMinorFor`). */
  withEtcd(etcdMinor: EtcdMinor): Catalogue;
  /** Finds a flag by its name without dashes; undefined if the component does not have it. */
  find(component: Component, name: string): FlagFacts | undefined;
  flags(component: Component): readonly FlagFacts[];
  /**
   * Checks one flag: name, spelling, deprecation, type and range of each value, feature gates.
   * Several values mean that the flag is repeated; no values mean that a default is removed.
   */
  checkFlag(
    component: Component,
    name: string,
    values: readonly string[],
    emulatedMinor?: number,
  ): readonly Diagnostic[];
  /** Whether a component of Kubernetes has enabled a feature gate. `gates` are the explicit settings. */
  isGateOn(component: Component, gate: string, gates: ReadonlyMap<string, boolean>, emulatedMinor?: number): boolean;
  /** The KubeletConfiguration with all flags of the kubelet (name → values) that override its fields. */
  withKubeletFlags(config: JsonMap, flags: ReadonlyMap<string, readonly string[]>): JsonMap;
  /** Checks a complete KubeletConfiguration: fields, types, gates. */
  checkKubeletConfig(config: Json): readonly FieldDiagnostic[];
  /** Formats durations and quantities of a KubeletConfiguration like Go; invalid values are unchanged. */
  canonicalKubeletConfig(config: Json): Json;
}

type Data = typeof import('./data.ts');

/** The oldest minor version with data. If an API server emulates an older one, its features are not known exactly. */
const [OLDEST_MINOR] = KNOWN_MINORS;

const loaded = new Map<number, Catalogue>();

/** Loads the data of one of the `KNOWN_MINORS`. All later calls are synchronous. */
export async function loadCatalogue(minor: number): Promise<Catalogue> {
  const data = await import('./data.ts');
  return loaded.getOrInsertComputed(minor, () => makeCatalogue(data, minor, minorFacts(minor).etcd, new Map()));
}

/** Flag tables are created on first use. Catalogues from `withEtcd` share them. */
function makeCatalogue(data: Data, minor: number, etcdMinor: EtcdMinor, tableCache: Map<string, FlagTable>): Catalogue {
  const { kubernetes, etcd } = data.histories;
  // `takes` has more specific types for flags, and `instead` the replacements of deprecated flags; see `flagTable`.
  const takes: FlagNotes = data.takes;
  const instead: FlagNotes = data.instead;

  const programOf = (name: Component): Program =>
    name === 'etcd' ? { name, major: 3, minor: Number(etcdMinor.slice('3.'.length)) } : { name, major: 1, minor };
  const tableOf = (name: Component): FlagTable => {
    const program = programOf(name);
    const histories = name === 'etcd' ? etcd.etcd : kubernetes[name];
    return tableCache.getOrInsertComputed(programText(program), () => flagTable(program, histories, takes, instead));
  };

  const kubelet = programOf('kubelet');
  let tree: KubeletField | undefined;
  const fields = () => {
    tree ??= fieldTree(kubelet, data.kubeletFields, data.takes.kubeletConfiguration);
    return tree;
  };

  return {
    etcdMinor,
    withEtcd: (other) => makeCatalogue(data, minor, other, tableCache),
    find: (component, name) => tableOf(component).flags.get(name),
    flags: (component) => [...tableOf(component).flags.values()],

    checkFlag(component, name, values, emulated) {
      const emulatedMinor = emulated && Math.max(emulated, OLDEST_MINOR);
      const table = tableOf(component);
      const unknown = checkFlagName(table, name, () => COMPONENTS.map(tableOf));
      if (unknown) return [unknown];

      const findings = [
        ...checkFlagValues(table, name, values),
        ...checkNames(kubernetes, table.program, name, values),
      ];
      if (name === 'runtime-config')
        findings.push(...checkRuntimeConfig(table.program, kubernetes.apiVersions, values, emulatedMinor));

      // the kubelet's gates are checked together with those in its configuration
      const hasOwnGates = name === 'feature-gates' && component !== 'kubelet';
      // False if the emulated version is older than our data, and was raised to `OLDEST_MINOR` above.
      const hasDataForEmulated = emulatedMinor === emulated;
      if (hasOwnGates && hasDataForEmulated) {
        const gateData = component === 'etcd' ? etcd : kubernetes;
        findings.push(...checkGates(table.program, gateData, readGates(values), emulatedMinor));
      }
      return findings;
    },

    isGateOn(name, gate, gates, emulated = minor) {
      const histories = kubernetes.featureGates;
      const version = Math.max(emulated, OLDEST_MINOR);
      const availability = availabilityIn({ major: 1, minor: version }, histories, gate);
      // the behavior of a removed gate stays as it was in its last version
      const lastWithGate = availability.kind === 'removed' ? Number(availability.in.replace(/^.*\./, '')) - 1 : version;
      return isGateOn({ name, major: 1, minor: lastWithGate }, histories, gates, gate) ?? false;
    },

    withKubeletFlags: (config, flags) => overrideFields(tableOf('kubelet'), fields(), config, flags),
    checkKubeletConfig: (config) => checkKubeletConfig(kubelet, fields(), kubernetes, config),
    canonicalKubeletConfig: (config) => canonicalKubeletConfig(fields(), config),
  };
}
