import { join } from 'node:path';
import { allNodes, type Cluster, type ClusterNode } from '../../../config/cluster.ts';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { warnIfUnpublished } from '../../../directory/write/served-pods.ts';
import { mayKubeletSetLabel } from '../../../kubernetes/kubelet/node-labels.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { sameEndpoint } from '../../../pki/records/endpoints.ts';
import { readStored } from '../../../pki/store.ts';
import { findHiddenName, SNI_ADVICE, SNI_FLAG } from '../../../render/check/sni.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import { argValue } from '../../../render/manifests/flag-use.ts';
import { advertiseAddress, apiPlace, hasApi } from '../../../render/view/common.ts';
import { readerOf, readSettings } from '../../../rules/settings.ts';
import { asErrors, judgeSettings } from '../../../rules/unsafe-settings.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, type Diagnostic, uniqueDiagnostics, warning } from '../../../util/errors.ts';
import { asUnsafe } from '../../../util/unsafe-setting.ts';
import { unsupportedSettings } from '../additions.ts';
import { rebootWarnings } from '../formats/ignition.ts';
import { pathWarnings } from '../formats/ignition-paths.ts';
import { containerdWarnings } from '../merge/containerd.ts';
import { firewallWarnings } from '../merge/firewall.ts';
import { ownWarnings } from '../merge/merge.ts';
import { conflictsWithCluster } from '../merge/warnings.ts';
import { providerIdWarnings } from '../provider-id.ts';
import { PROVIDERS } from '../providers.ts';
import type { UserData } from '../user-data.ts';
import { checkGroupTemplates } from '../worker-group.ts';
import type { UserDataRequest } from './request.ts';

/**
 * Collects the warnings of a run of `user-data` from the checks in the other files. A warning that is marked `unsafe` is about
 * a setting that cannot work. It becomes an error, unless the user has accepted it with an entry in spec.exceptions.
 */

/**
 * All warnings of a run, including those about the cluster file.
 * @throws BootstrapError if the machines cannot work, and the cluster file has no exception for that
 */
export function userDataWarnings(
  source: RenderedCluster,
  request: UserDataRequest,
  made: readonly UserData[],
): readonly Diagnostic[] {
  const { config, rendered } = source;
  const { cluster } = config;
  const { settings, group } = request;
  const ofControlPlane = [
    ...unsupportedSettings(cluster, settings.format, settings.provider),
    ...untrustedCertificates(source),
  ];
  const warnings = [...ofControlPlane];

  if (group) warnings.push(...checkGroupTemplates(cluster, config.context, group), ...unsetLabels(cluster, group));
  else warnings.push(...warnIfUnpublished(source, request.nodes));
  if (request.hasOverrides && !group) warnings.push(...otherEndpoint(source));
  const nodes = allNodes(cluster).filter(({ name }) => request.nodes.has(name));
  warnings.push(...bootWarnings(cluster, nodes, request, made), ...providerIdWarnings(cluster, settings, nodes));

  const images = PROVIDERS[settings.provider].unfitImages;
  if (images && images.distribution === settings.distribution) warnings.push(warning(images.message, images.hint));

  // the findings about the control plane's machines do not concern a worker
  const hasControlPlane = nodes.some(({ role }) => role === 'control-plane');
  // unsafe settings of the control plane must not block user-data that is only for workers. Its other warnings are still shown
  const relevant = warnings.filter((each) => hasControlPlane || !each.unsafe || !ofControlPlane.includes(each));
  const judged = [...config.warnings, ...rendered.warnings, ...judgeSettings(cluster, relevant, 'warning')];
  rejectFindings(judged, request);
  return judged;
}

/** @throws BootstrapError `cluster-file` for the warnings that need an exception, unless this run is a step of a rotation or replacement */
export function rejectFindings(warnings: readonly Diagnostic[], { clusterOptions }: UserDataRequest): void {
  const diagnostics = asErrors(uniqueDiagnostics(warnings.filter(({ unsafe }) => unsafe)));
  if (diagnostics.length && !clusterOptions.allowsUnsafeSettings)
    throw new BootstrapError('cluster-file', 'machines with this user-data would not work', { diagnostics });
}

/**
 * Finds an SNI certificate of the API server that the cluster's own clients would get, but do not trust. `apply` rejects it
 * too.
 */
function untrustedCertificates({ config: { cluster }, rendered }: RenderedCluster): readonly Diagnostic[] {
  const node = cluster.controlPlaneNodes.find(({ apiServer }) => argValue(apiServer.extraArgs, SNI_FLAG));
  const fileSet = rendered.fileSets.find((each) => each.node === node?.name);
  if (!node || !fileSet) return [];

  return readSettings(readerOf(fileSet)).untrustedSni.flatMap((sni) => {
    const name = findHiddenName(sni, [cluster.endpoint?.host ?? [], advertiseAddress(node)].flat());
    const message = `--${SNI_FLAG}: the cluster's own clients would reject ${sni.path} for ${name}`;
    return name ? asUnsafe('untrusted-certificate', sni.path, warning(message, SNI_ADVICE)) : [];
  });
}

/** What the user's own file or the machine's image would do to the nodes. */
function bootWarnings(
  cluster: Cluster,
  nodes: readonly ClusterNode[],
  request: UserDataRequest,
  made: readonly UserData[],
): readonly Diagnostic[] {
  const { own, format, secrets } = request.settings;
  if (format === 'ignition')
    return [...pathWarnings(nodes, secrets.kind === 'fetch'), ...rebootWarnings(cluster, nodes)];
  if (!own.length) return [];

  const installsPackages = made.every(({ packages }) => packages === 'repositories');
  const lines = own.flatMap((file) => file.lines);
  return [
    ...ownWarnings(own),
    ...firewallWarnings(cluster, nodes, lines),
    ...containerdWarnings(cluster, lines, installsPackages),
    ...conflictsWithCluster(cluster, nodes, own),
  ];
}

/** The effects of `--set` and `--profile` are not saved, so the kubeconfigs may not lead to the machines. */
function otherEndpoint({ workspace, config: { cluster } }: RenderedCluster): readonly Diagnostic[] {
  const kubeconfig = join(workspace.dir, 'admin.conf');
  const saved = serverIn(readStored(kubeconfig)?.text ?? '');
  if (!saved || !hasApi(cluster) || sameEndpoint(saved, apiPlace(cluster))) return [];

  const endpoint = formatHostPort(apiPlace(cluster));
  const message = `${workspace.show(kubeconfig)} keeps the API endpoint ${formatHostPort(saved)}, but the machines get ${endpoint}`;
  const update = `put the settings of --set and --profile into ${workspace.show(workspace.clusterFile)}, and run ${suggest('bootstrap render')}`;
  return [warning(message, `${update}; or use \`kubectl --server https://${endpoint}\``)];
}

/** `apply` sets these labels through the API, but only on nodes of the cluster file. */
function unsetLabels({ workers }: Cluster, group: string): readonly Diagnostic[] {
  const { labels = {} } = workers.find(({ name }) => name === group) ?? {};
  return Object.entries(labels)
    .filter(([key]) => !mayKubeletSetLabel(key))
    .map(([key, value]) =>
      warning(
        `the machines do not get the label ${key}: kubelets must not set it themselves`,
        `kubectl label node NAME ${key}=${value}, for each new machine; pods should select a label that the kubelet can set`,
      ),
    );
}
