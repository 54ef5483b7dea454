import { allNodes, type Cluster } from '../../config/cluster.ts';
import type { Chart } from '../../config/sections/charts.ts';
import { familyOf } from '../../kubernetes/values/addresses.ts';
import type { BootstrapError, Diagnostic } from '../../util/errors.ts';
import { isMap, type JsonMap, mapOf } from '../../util/json.ts';
import { machinesPlace } from '../view/common.ts';
import type { Addon, AddonObject } from './addons.ts';

/** Computes the values with which Helm installs each chart of the cluster file. */

/** A chart with its values, and with its archive in the cluster directory. */
export interface LoadedChart extends Chart {
  /** Absolute path. The file may not be downloaded yet. */
  readonly archive: string;
  /** False if the archive was never downloaded: then the digests do not identify it. */
  readonly isStored: boolean;
  /** SHA-256 of the archive and the values. */
  readonly digest: string;
  /** Like `digest`, but without encrypted values, for users who cannot decrypt them. */
  readonly publicDigest: string;
  /** Like `publicDigest`, but also changes with the encrypted files. */
  readonly sourceDigest: string;
  /** Whether to repeat an upgrade that was rolled back. */
  readonly isRetried: boolean;
  /** About decrypted copies of its values files. */
  readonly warnings: readonly Diagnostic[];
  /** The secrets in its values, and all texts in encrypted ones, which must not appear in messages. */
  readonly secrets: readonly string[];
  /** Encrypted values files that were not decrypted, and are missing from `values`. */
  readonly locked: readonly string[];
}

/** A chart with the objects that Helm renders without a cluster. */
export interface RenderedChart extends LoadedChart {
  readonly objects: readonly AddonObject[];
  /** The objects in its directories `crds/`, which are not part of the release. */
  readonly definitions: readonly AddonObject[];
  /** Why it has no objects. If it needs a cluster, it may still work there. */
  readonly failure?: BootstrapError;
  /** Its templates look up kinds or objects. */
  readonly needsCluster?: boolean;
  /** Helm is not installed, so neither its objects nor its definitions are known. */
  readonly lacksHelm?: boolean;
}

/** Such as `Helm release kube-system/cilium`. */
export const releaseName = ({ namespace, release }: Pick<Chart, 'namespace' | 'release'>): string =>
  `Helm release ${namespace}/${release}`;

/** Merges values as Helm does: a null is kept, because it removes a default of the chart. */
export function mergeValues(base: JsonMap, over: JsonMap): JsonMap {
  const merged = Object.entries(over).map(([key, value]) => {
    const before = base[key];
    return [key, isMap(before) && isMap(value) ? mergeValues(before, value) : value] as const;
  });
  return mapOf([...Object.entries(base), ...merged]);
}

/** The values of Cilium's chart that follow from the cluster file. */
export function ciliumValues(cluster: Cluster): JsonMap {
  const { host, port } = machinesPlace(cluster);
  const { podSubnets } = cluster.networking;
  const hasIPv6 = podSubnets.some((range) => familyOf(range) === 6);
  const lacksIPv4 = allNodes(cluster).some(({ addresses }) => addresses.every((address) => familyOf(address) === 6));

  return {
    // the chart's own pool is 10.0.0.0/8, which contains the nodes of most clusters
    ipam: { mode: 'kubernetes' },
    ipv4: { enabled: podSubnets.some((range) => familyOf(range) === 4) },
    ipv6: { enabled: hasIPv6 },
    // before Cilium 1.20, the tunnels between nodes use IPv4 by default
    ...(hasIPv6 && lacksIPv4 && { underlayProtocol: 'ipv6' }),
    k8sServiceHost: host,
    k8sServicePort: port,
    kubeProxyReplacement: cluster.proxy.disabled,
    // the chart's two operator replicas cannot run on the same node
    ...(allNodes(cluster).length === 1 && { operator: { replicas: 1 } }),
  };
}

/** With these, Cilium's chart replaces the pods whose ConfigMap changes. They read it only at startup. */
const CILIUM_RESTARTS = {
  rollOutCiliumPods: true,
  operator: { rollOutPods: true },
  envoy: { rollOutPods: true },
  hubble: { relay: { rollOutPods: true }, ui: { rollOutPods: true } },
};

/**
 * The values for Helm. For Cilium, it adds `CILIUM_RESTARTS`. These are not part of the chart's digests, so they alone cause no
 * upgrade of an existing release.
 */
export function valuesForHelm({ isCilium, values }: Pick<Chart, 'isCilium' | 'values'>): JsonMap {
  // `apply` pauses the rollout of Cilium's agents to test them, but only finds them under the usual name and namespace. Others
  // would all restart without a test
  const agents = `${values['namespaceOverride'] || 'kube-system'}/${values['name'] || 'cilium'}`;
  return isCilium && agents === 'kube-system/cilium' ? mergeValues(CILIUM_RESTARTS, values) : values;
}

/** The files in `addons/` of the cluster directory, and the charts of the cluster file. */
export interface OwnAddons {
  /** Loaded on first use, since they may be megabytes. Undefined if the directory is missing or empty. */
  readonly addons: () => readonly Addon[] | undefined;
  readonly charts: () => readonly LoadedChart[];
  /** Downloads missing archives, and runs Helm. */
  readonly renderCharts: () => Promise<readonly RenderedChart[]>;
  /** Whether to delete this object or release, which is in no file. */
  readonly prunes: (object: string) => boolean;
}

/** Encrypted files that were not decrypted. */
export const lockedFiles = ({ addons, charts }: OwnAddons): readonly string[] => [
  ...(addons() ?? []).flatMap(({ locked }) => locked ?? []),
  ...charts().flatMap(({ locked }) => locked),
];
