import type { Cluster } from '../../config/cluster.ts';
import { chartName } from '../../config/sections/charts.ts';
import { locate } from '../../config/tree.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { Addon } from './addons.ts';
import type { LoadedChart } from './charts.ts';
import { type ClusterObject, objectName } from './object.ts';

/** Checks that the network plugin, kube-proxy and the user's addons work together. */

/** Network plugins by the names of their workloads and charts. */
const PLUGINS: ReadonlyMap<string, string> = new Map([
  ['antrea', 'Antrea'],
  ['antrea-agent', 'Antrea'],
  ['calico-node', 'Calico'],
  ['canal', 'Calico'],
  ['cilium', 'Cilium'],
  ['flannel', 'flannel'],
  ['kube-flannel-ds', 'flannel'],
  ['kube-ovn', 'Kube-OVN'],
  ['kube-ovn-cni', 'Kube-OVN'],
  ['tigera-operator', 'Calico'],
  ['weave-net', 'Weave Net'],
]);

/** The network plugin that has a workload or a chart with this name. */
export const networkPluginOf = (name: string): string | undefined => PLUGINS.get(name);

/** Reports two different network plugins, and Cilium without anything that implements Services. */
export function* checkNetworkAddons(
  { networking, proxy, spec }: Cluster,
  files: readonly Addon[],
  charts: readonly LoadedChart[],
): Generator<Diagnostic> {
  const objects = files.flatMap(({ name, objects }) => objects.map((each) => ({ ...each, where: `addons/${name}` })));
  const workloads = objects.filter(({ kind }) => kind === 'DaemonSet' || kind === 'Deployment');

  const ciliumConfigMap = objects.find(({ kind, name }) => kind === 'ConfigMap' && name === 'cilium-config');
  const ciliumChart = charts.find((each) => each.isCilium || chartName(each) === 'cilium');
  /** Reads a setting from the values of the chart, or otherwise from the ConfigMap. */
  const ciliumSetting = (configKey: string, ...valuePath: readonly string[]): Json | undefined =>
    ciliumChart ? below(ciliumChart.values, ...valuePath) : below(ciliumConfigMap?.data, 'data', configKey);

  // in this mode, Cilium adds its features to another plugin
  const isChained = (ciliumSetting('cni-chaining-mode', 'cni', 'chainingMode') ?? 'none') !== 'none';
  const candidates = [
    ...(networking.plugin === 'flannel' ? [{ name: 'flannel', where: 'spec.networking.plugin' }] : []),
    ...charts.map((each) => ({ name: each === ciliumChart ? 'cilium' : chartName(each), where: each.at.path })),
    ...workloads,
  ];
  const plugins = candidates
    .map(({ name, where }) => ({ plugin: networkPluginOf(name), where }))
    .filter(({ plugin }) => (plugin === 'Cilium' ? !isChained : plugin !== undefined));

  const [first] = plugins;
  const second = plugins.find(({ plugin }) => plugin !== first?.plugin);
  if (first && second) {
    const message = `there are two network plugins: ${first.plugin} (${first.where}) and ${second.plugin} (${second.where})`;
    yield errorAt(undefined, message, 'keep one; for a plugin of your own, set spec.networking.plugin to none');
  }

  // without kube-proxy, Cilium must implement Services. That is only checked if Cilium is installed, and none of its values are
  // encrypted
  const areCiliumSettingsKnown = ciliumChart ? !ciliumChart.locked.length : ciliumConfigMap !== undefined;
  const isReplaced = /^(?:true|strict)$/.test(String(ciliumSetting('kube-proxy-replacement', 'kubeProxyReplacement')));
  const hasOwnKubeProxy = workloads.some(({ name }) => name === 'kube-proxy');
  if (proxy.disabled && areCiliumSettingsKnown && !isReplaced && !hasOwnKubeProxy) {
    const message = 'Services would not work: kube-proxy is disabled, and Cilium does not replace it';
    yield errorAt(locate(spec, ['proxy', 'disabled']), message, "set Cilium's value kubeProxyReplacement to true");
  }
}

/** Reports flannel without a Service proxy. Only a warning, because one may be installed by other means. */
export function missingProxy({ networking, proxy, charts, spec }: Cluster, files: readonly Addon[]): Diagnostic[] {
  const names = [...files.flatMap(({ objects }) => objects.map(({ name }) => name)), ...charts.map(chartName)];
  const hasProxyAddon = names.some((name) => /kube-(proxy|router)|cilium/.test(name));
  if (networking.plugin !== 'flannel' || !proxy.disabled || hasProxyAddon) return [];

  const message = 'Services do not work without a Service proxy, and neither flannel nor an addon is one';
  return [warningAt(locate(spec, ['proxy', 'disabled']), message, 'remove it, unless you install one yourself')];
}

/** Names or images of programs that enforce NetworkPolicies next to flannel. */
const ENFORCERS = /network-?polic|kube-router|calico|canal|cilium|antrea/;

type Named = Pick<ClusterObject, 'kind' | 'namespace' | 'name' | 'data'>;

/**
 * Warns of NetworkPolicies that nothing enforces: the API accepts them, but flannel ignores them.
 * @param objects of the addons or the API; only NetworkPolicies and DaemonSets matter
 */
export function policiesWithoutEffect(
  { networking, charts }: Pick<Cluster, 'networking' | 'charts'>,
  objects: readonly Named[],
): readonly Diagnostic[] {
  const policies = objects.filter(({ kind }) => kind === 'NetworkPolicy');
  if (!policies.length || networking.networkPolicy) return [];

  const daemonSets = objects.filter(({ kind }) => kind === 'DaemonSet');
  const names = [...daemonSets.map(({ name }) => name), ...charts.map(chartName)];
  const images = daemonSets
    .flatMap(({ data }) => listAt(data, 'spec', 'template', 'spec', 'containers'))
    .map((container) => textAt(container, 'image'));
  const hasFlannel = networking.plugin === 'flannel' || names.some((name) => networkPluginOf(name) === 'flannel');
  if (!hasFlannel || [...names, ...images].some((name) => ENFORCERS.test(name))) return [];

  const message = `flannel does not enforce NetworkPolicies, so they block no traffic: ${listed(policies.map(objectName))}`;
  const hint =
    networking.plugin === 'flannel'
      ? 'set spec.networking.networkPolicy to true'
      : 'add kube-network-policies to addons/, or use Cilium or Calico as the network plugin';
  return [warningAt(undefined, message, hint)];
}
