import { CLUSTER_INFO_PATH, findUntrustedOnNode } from '../../../health/certificates/held.ts';
import { ownWorkloads } from '../../../health/checks/network/pods.ts';
import type { Workload } from '../../../health/pods/workload-rollout.ts';
import { decodeBase64 } from '../../../kubernetes/api/objects.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { serverTrustOf } from '../../../pki/trust/chain.ts';
import { isRemoved, readClusterTrust } from '../../../pki/trust/retired.ts';
import { certificatesIn, shareAuthority } from '../../../pki/x509/certificate.ts';
import { authorityOf } from '../../../render/credentials/kubeconfig.ts';
import { API_SERVER_CERTIFICATE } from '../../../render/layout.ts';
import { withoutGates } from '../../../rollout/disrupt-node.ts';
import { restartWorkloads } from '../../../rollout/objects/restart-workloads.ts';
import { waitForRootCas } from '../../../rollout/objects/wait-for-trust.ts';
import { readyApi } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { TaskContext } from '../context.ts';
import { RESETTING, resetNetwork } from '../finish/restored-network.ts';
import type { Task } from '../task.ts';

/**
 * The tasks that restart the built-in workloads if their pods trust an outdated cluster CA: after a restore, or after
 * the CA has expired.
 */

/**
 * After the restore of a snapshot from before a CA rotation, pods can start with the old kube-root-ca.crt before it is replaced, and
 * most never read it again. This task detects that by the old CA in cluster-info, so it runs before cluster-info is updated.
 */
export const restartPodsWithOldCa: Task = async (input) => {
  const { api, changing, rendered, connections } = input;
  if (!api || changing.length) return undefined;

  const diff = await input.read.objectDiff();
  const changesClusterInfo = diff?.changes.some(({ ref }) => ref?.kind === 'ConfigMap' && ref.name === 'cluster-info');
  if (!changesClusterInfo) return undefined;

  const authority = authorityOf(rendered.identities, 'kubernetes');
  const clusterInfo = await api.get(CLUSTER_INFO_PATH);
  const kubeconfig = clusterInfo?.data?.['kubeconfig'] ?? '';
  const published = /certificate-authority-data: "?([^\s"]+)/.exec(kubeconfig)?.[1];
  // pods can keep using an earlier certificate of the same CA until it expires, so that needs no restart
  const unexpired = certificatesIn(decodeBase64(published)).filter(({ notAfter }) => notAfter > Date.now());
  if (!published || shareAuthority(unexpired, certificatesIn(authority.certificate))) return undefined;

  const workloads: Workload[] = [];
  for (const { kind, namespace = '', name } of input.read.desiredObjects()?.objects ?? []) {
    if (kind === 'Deployment' || kind === 'DaemonSet') workloads.push({ kind, namespace, name });
  }

  const run = async ({ run, signal }: TaskContext) => {
    const client = await readyApi(connections);
    const options = { seconds: scaled(120), signal };
    await waitForRootCas(client, serverTrustOf(authority), options);
    await restartWorkloads(client, workloads, { ...options, since: Date.now() });
    warnOfPodsWithOldCa(run);
  };
  return { step: 'restarting pods that trust the old CA', run };
};

export function warnOfPodsWithOldCa({ warn }: Pick<Run, 'warn'>): void {
  warn(
    'the restored objects are from before a CA rotation, so pods that have started since may trust only the old CA',
    'the built-in workloads are restarted. Restart yours that use the API, the network plugin first: `kubectl rollout restart`',
  );
}

/**
 * Restarts the built-in workloads whose pods would reject the API servers, because pods read the cluster CA only at startup.
 * That happens in two cases: the CA certificate had expired, or the control plane had been reverted to a CA that a rotation has
 * removed, and now gets the current one. This task must run after the workers are updated, because it needs their kubelets.
 */
export const restartPodsWithUnusableCa: Task = (input) => {
  const surveyed = input.changing.flatMap(({ node }) => input.surveyed.get(node.name) ?? []);
  const hasExpired = surveyed.some(({ expired }) => expired.authorities?.includes('kubernetes'));

  const trust = readClusterTrust(openPlainStore(input.workspace.dir));
  const untrusted = surveyed.flatMap(({ contents }) => findUntrustedOnNode({ contents, kubeletIdentity: '' }, trust));
  // if an API server with the current CA is ready, the pods have got that CA from it
  const wasReverted =
    !input.api && untrusted.some(({ place, origin }) => place === API_SERVER_CERTIFICATE && isRemoved(origin));
  if (!hasExpired && !wasReverted) return undefined;

  const run = async ({ run }: TaskContext) => {
    await resetNetwork(run, input, withoutGates('dead'), ownWorkloads(input.config.cluster));
    run.warn(
      hasExpired
        ? 'the cluster CA had expired, and running pods still trust only its old certificate'
        : 'the control plane had a removed cluster CA, and running pods may still trust only that CA',
      'the built-in workloads were restarted. Restart yours that use the API, the network plugin first: `kubectl rollout restart`',
    );
  };
  return { step: RESETTING, run };
};
