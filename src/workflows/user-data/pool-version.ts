import { type ApiClient, openApi } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import type { Cluster } from '../../config/cluster.ts';
import { apiAddresses, superAdmin } from '../../health/connect/find-api.ts';
import { nameOnNode } from '../../health/pods/manifest.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import {
  emulatedMinor,
  isOlder,
  minorText,
  newestPatch,
  type Release,
  releaseOf,
  releaseOfImage,
} from '../../kubernetes/versions/version.ts';
import { type RenderedCluster, renderInMemory } from '../../operation/cluster-directory.ts';
import { type ClusterOptions, loadChecked } from '../../operation/load-cluster.ts';
import { releaseText } from '../../rollout/changes/releases.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { scaled } from '../../util/timeouts.ts';

/** A firewall may drop the connections to single API servers, so the wait is short. */
const DIRECT_SECONDS = 2;

/**
 * The oldest version that an API server runs or emulates, because a load balancer can lead a kubelet to any of them. It asks their
 * pods, which also show the servers that are down, and the servers themselves.
 * @returns undefined if none reports a version
 * @throws ProbeError if `api` does not respond
 */
export async function oldestApiServer(
  api: ApiClient,
  { loaded: { cluster }, rendered }: RenderedCluster,
  signal: AbortSignal,
): Promise<Release | undefined> {
  const credentials = superAdmin(rendered.identities);
  const direct = apiAddresses({ ...cluster, endpoint: undefined }).map(async ({ host, port, identity }) => {
    const server = credentials && openApi({ reach: { host, port }, identity, ...credentials });
    if (!server) return undefined;
    return servedVersion(server, { signal, seconds: scaled(DIRECT_SECONDS) })
      .catch(ignoreProbeError)
      .finally(() => server.close());
  });
  const ofPods = cluster.controlPlaneNodes.map(({ name }) => versionOfPod(api, name, signal));

  const found = await Promise.all([servedVersion(api, { signal }), ...direct, ...ofPods]);
  const releases = found.filter((release) => release !== undefined);
  return releases.find((release) => !releases.some((other) => isOlder(other, release)));
}

async function servedVersion(api: ApiClient, options: { signal: AbortSignal; seconds?: number }) {
  const { body } = await api.request('GET', '/version', options);
  return asEmulated(releaseOf(textAt(body, 'gitVersion')), emulatedMinor(`1.${textAt(body, 'emulationMinor')}`));
}

async function versionOfPod(api: ApiClient, node: string, signal: AbortSignal) {
  const pod = await api.get(PATHS.pods.named('kube-system', nameOnNode('kube-apiserver', node)), { signal });
  const { image = '', command = [] } = pod?.spec?.containers?.[0] ?? {};
  const flag = '--emulated-version=';
  const emulated = command.findLast((word) => word.startsWith(flag))?.slice(flag.length);
  return asEmulated(releaseOfImage(image), emulatedMinor(emulated));
}

function asEmulated(release: Release | undefined, minor: number | undefined): Release | undefined {
  if (minor === undefined || minor === release?.minor) return release;
  return { major: 1, minor, patch: newestPatch(minor) ?? 0 };
}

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
  const { space, loaded } = source;
  const { packages, bundle } = loaded.cluster;
  const desired = kubeletVersionOf(loaded.cluster);
  if (!oldest || desired.minor <= oldest.minor) return { source, warnings: [] };

  const version = `v${releaseText(oldest)}`;
  const reason = `kubelets must not be newer than an API server, which serves ${minorText(oldest)}`;
  const hint = `finish the upgrade of the control plane with \`bootstrap upgrade\`, or set spec.kubernetesVersion to ${version}`;
  const reject = (why: string, cause?: BootstrapError) =>
    new BootstrapError('refused', `spec.kubernetesVersion is ${desired.text}, but ${reason}, and ${why}`, {
      hint,
      diagnostics: cause?.diagnostics ?? [],
    });
  if (bundle || (packages && packages.kubelet.kind !== 'repository'))
    throw reject(`${bundle ? 'spec.bundle' : 'spec.packages'} has only one version of the kubelet`);

  const set = [...(options.set ?? []), `spec.kubernetesVersion=${version}`, 'spec.upgrade=null'];
  const limited = await loadChecked(space, { ...options, set }).catch((error: unknown) => {
    throw error instanceof BootstrapError ? reject('the cluster file is not valid for that version', error) : error;
  });

  const image = packages ? '' : '; the kubelet in their image must not be newer either';
  const message = `the workers get Kubernetes ${version} instead of ${desired.text}: ${reason}${image}`;
  return { source: await renderInMemory({ space, loaded: limited }), warnings: [warning(message, hint)] };
}
