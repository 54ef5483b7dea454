import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { makeNodeFiles, type NodeFiles } from '../../node-files/node-files.ts';
import { KUBELET_DROP_IN } from '../../render/layout.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import type { UserDataSettings } from './user-data.ts';

/**
 * A cloud controller matches a Node with its machine by the provider ID. That ID is only known once the machine exists, so the kubelet
 * gets it through a variable.
 */

/**
 * The cloud controller of AWS finds a machine only by its provider ID, or by a Node name that is its instance ID or its full private DNS
 * name (cloud-provider-aws, getInstanceByNodeName). On Ubuntu and Debian, cloud-init sets the short name.
 */
const usesAwsController = ({ hasCloudProvider }: Cluster, { provider }: UserDataSettings): boolean =>
  hasCloudProvider && provider === 'aws';

/**
 * Whether the user-data can pass the ID to the kubelet. It comes from cloud-init, so the format must be cloud-config. With
 * `--secrets none`, the kubelet first starts with the files of `apply`, which do not use the ID.
 */
const canReadId = ({ format, secrets }: UserDataSettings): boolean =>
  format === 'cloud-config' && secrets.kind !== 'none';

/**
 * Whether the controller finds the machine without our help: the node has a providerID, or is named like the private DNS name
 * of one of its addresses. An instance ID in the name does not count. It must be that of an earlier machine, because AWS
 * assigns the ID only after it has received the user-data.
 */
function isFoundByController({ name, hostname, providerID, addresses }: ClusterNode): boolean {
  const address = /^ip-([\d-]+)\..+\.internal$/.exec(hostname ?? name)?.[1]?.replaceAll('-', '.');
  return Boolean(providerID) || (address !== undefined && addresses.includes(address));
}

/**
 * Whether the machine reads its provider ID from cloud-init at the first boot (templates/user-data/install.sh).
 * @param node undefined if the address of the machine is not known yet
 */
export function findsProviderId(cluster: Cluster, settings: UserDataSettings, node?: ClusterNode): boolean {
  const needsId = !node || !isFoundByController(node);
  return usesAwsController(cluster, settings) && canReadId(settings) && needsId;
}

/** The line of a drop-in of the kubelet that sets `PROVIDER_ID`. */
export const PROVIDER_ID_LINE = 'EnvironmentFile=-/var/lib/kubelet/provider-id.env';

/** Makes the kubelet use `PROVIDER_ID`, unless the user has set the flag. Rendering would escape the variable. */
export function withProviderIdVariable({ node, directories, files }: NodeFiles): NodeFiles {
  const changed = files.map((file) => {
    if (file.path !== KUBELET_DROP_IN || file.content.includes('--provider-id')) return file;
    const text = file.content
      .toString()
      .replace(/--(?:bootstrap-)?kubeconfig=/, (flag) => `--provider-id=\${PROVIDER_ID} ${flag}`);
    return { ...file, content: Buffer.from(text) };
  });
  return makeNodeFiles(node, directories, changed);
}

/** Warns about the nodes that the cloud controller of AWS would not find. */
export function providerIdWarnings(
  cluster: Cluster,
  settings: UserDataSettings,
  nodes: readonly ClusterNode[],
): readonly Diagnostic[] {
  if (!usesAwsController(cluster, settings) || canReadId(settings)) return [];

  const unknown = nodes.filter((node) => !isFoundByController(node));
  if (!unknown.length) return [];

  const names = listed(unknown.map(({ name }) => name));
  const message = `${names}: the cloud controller of AWS finds a Node without a provider ID only by the full private DNS name of its machine`;
  const hint = settings.isGroup
    ? 'make sure that the image sets this host name, or use --format cloud-config, which sets the provider ID'
    : 'name each node like ip-10-0-0-11.eu-west-1.compute.internal, or set its providerID';
  return [warning(message, hint)];
}
