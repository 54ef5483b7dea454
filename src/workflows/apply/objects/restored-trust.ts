import type { Workload } from '../../../health/pods/workload-rollout.ts';
import { decodeBase64 } from '../../../kubernetes/api/objects.ts';
import { readyApi } from '../../../operation/connections.ts';
import { serverTrustOf } from '../../../pki/trust/chain.ts';
import { certificatesIn, shareAuthority } from '../../../pki/x509/certificate.ts';
import { authorityOf } from '../../../render/credentials/kubeconfig.ts';
import { withoutGates } from '../../../rollout/disrupt-node.ts';
import { restartWorkloads } from '../../../rollout/objects/restart-workloads.ts';
import { waitForRootCas } from '../../../rollout/objects/wait-for-trust.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { TaskContext } from '../context.ts';
import { RESETTING, resetNetwork } from '../finish/restored-network.ts';
import type { Task } from '../task.ts';
import { CLUSTER_INFO_PATH } from './api-objects.ts';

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
    run.warn(
      'the restored objects are from before a CA rotation, so pods that have started since may trust only the old CA',
      'the built-in workloads were restarted. Restart yours that use the API, the network plugin first: `kubectl rollout restart`',
    );
  };
  return { step: 'restarting pods that trust the old CA', run };
};

/**
 * Pods read the CA only at startup, and reject the API servers once it has expired. This task must run after the workers are
 * updated, because it needs their kubelets.
 */
export const restartPodsAfterCaExpiry: Task = (input) => {
  const hasExpiredCa = (node: string) => input.surveyed.get(node)?.expired.authorities?.includes('kubernetes');
  if (!input.changing.some(({ node }) => hasExpiredCa(node.name))) return undefined;

  const run = async ({ run }: TaskContext) => {
    await resetNetwork(run, input, withoutGates('dead'));
    run.warn(
      'the cluster CA had expired, and running pods still trust only its old certificate',
      'the built-in workloads were restarted. Restart yours that use the API, the network plugin first: `kubectl rollout restart`',
    );
  };
  return { step: RESETTING, run };
};
