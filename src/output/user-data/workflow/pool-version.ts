import type { Cluster } from '../../../config/cluster.ts';
import { type RenderedCluster, renderInMemory } from '../../../directory/cluster-directory.ts';
import { loadChecked } from '../../../directory/load/check-cluster.ts';
import type { ClusterOptions } from '../../../directory/load/load-cluster.ts';
import { minorText, type Release } from '../../../kubernetes/versions/version.ts';
import { releaseText } from '../../../rules/releases.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, type Diagnostic, warning } from '../../../util/errors.ts';

/** Until an upgrade is finished, kubelets keep the previous version. */
const kubeletVersionOf = ({ upgradedFrom, version }: Cluster) => upgradedFrom ?? version;

/**
 * Renders a pool for the version of the API servers, if the cluster file has a newer minor version. A job that extends the token thus
 * keeps working between the edit of the version and the end of the upgrade.
 * @param options those that `source` was loaded with
 * @throws BootstrapError `refused` if the settings of the pool work only with the newer version
 */
export async function limitToApi(
  source: RenderedCluster,
  options: ClusterOptions,
  oldest: Release | undefined,
): Promise<{ readonly source: RenderedCluster; readonly warnings: readonly Diagnostic[] }> {
  const { workspace, config } = source;
  const { packages, bundle } = config.cluster;
  const desired = kubeletVersionOf(config.cluster);
  if (!oldest || desired.minor <= oldest.minor) return { source, warnings: [] };

  const version = `v${releaseText(oldest)}`;
  const reason = `kubelets must not be newer than an API server, which serves ${minorText(oldest)}`;
  const hint = `finish the upgrade of the control plane with ${suggest('bootstrap upgrade')}, or set spec.kubernetesVersion to ${version}`;
  const reject = (why: string, cause?: BootstrapError) =>
    new BootstrapError('refused', `spec.kubernetesVersion is ${desired.text}, but ${reason}, and ${why}`, {
      hint,
      diagnostics: cause?.diagnostics ?? [],
    });
  if (bundle || (packages && packages.kubelet.kind !== 'repository'))
    throw reject(`${bundle ? 'spec.bundle' : 'spec.packages'} has only one version of the kubelet`);

  const set = [...(options.set ?? []), `spec.kubernetesVersion=${version}`, 'spec.upgrade=null'];
  // the control plane's images of that patch release may have no pins, and workers do not run them
  const limited = await loadChecked(workspace, {
    ...options,
    set,
    allowsMissingPins: true,
    allowsUnsafeSettings: true,
  }).catch((error: unknown) => {
    throw error instanceof BootstrapError ? reject('the cluster file is not valid for that version', error) : error;
  });

  const image = packages ? '' : '; the kubelet in their image must not be newer either';
  const message = `the workers get Kubernetes ${version} instead of ${desired.text}: ${reason}${image}`;
  return { source: await renderInMemory({ workspace, config: limited }), warnings: [warning(message, hint)] };
}
