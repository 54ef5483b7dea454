import { hasKubeVip, holdsAddress } from '../../../config/cluster.ts';
import { CLUSTER_INFO_PATH } from '../../../health/certificates/held.ts';
import { rejectUnknownEndpoint } from '../../../health/connect/find-api.ts';
import { CLUSTER_INFO, PROXY_CONFIG } from '../../../health/endpoints/clients.ts';
import { endpointFailure, hasClientsToMove, rejectUnreachableEndpoint } from '../../../health/endpoints/reach.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import { apiPlace, machinesPlace } from '../../../render/view/common.ts';
import { pause } from '../../../util/concurrency.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { ApiTaskInput } from '../input.ts';
import { defineApiTask, type Task } from '../task.ts';

/** The tasks that check that the API responds at its endpoint or virtual IP address. */

/** Timeout in seconds for a control-plane node to take over the virtual IP address. */
const VIP_TIMEOUT_SECONDS = scaled(60);

/** Checks the new endpoint before clients are configured to use it. */
export const checkNewEndpoint: Task = ({ endpoints, config: { cluster }, rendered, connections, signal }) => {
  if (!hasClientsToMove(endpoints)) return undefined;

  const run = () => {
    const seconds = holdsAddress(cluster) ? VIP_TIMEOUT_SECONDS : undefined;
    return rejectUnreachableEndpoint(apiPlace(cluster), connections.nodeClients, rendered.identities, signal, seconds);
  };
  return { step: 'connecting to the new endpoint', run };
};

/** Milliseconds for a control-plane node to take over the virtual IP address after kube-vip has got its permissions. */
const VIP_TAKEOVER_DELAY_MS = 15_000;

/** Like `checkNewEndpoint` without SSH: checks it from this machine. */
export const checkNewEndpointWithoutSsh = defineApiTask(async (input) => {
  if (input.access !== 'api' || !(await publishesNewEndpoint(input))) return undefined;

  const { cluster } = input.config;
  const run = async () => {
    if (hasKubeVip(cluster)) await pause(VIP_TAKEOVER_DELAY_MS, input.signal);
    await rejectUnknownEndpoint(cluster, input.signal);
  };
  return { step: 'connecting to the new endpoint', run };
});

/** Whether the plan sends kube-proxy or joining machines to a different endpoint. */
async function publishesNewEndpoint({ api, config, read, signal }: ApiTaskInput & { access: 'api' }): Promise<boolean> {
  const { cluster } = config;
  const diff = await read.objectDiff();
  const changes = diff?.changes.filter(({ kind }) => kind === 'change') ?? [];

  const movesProxy = changes.some(
    ({ object, fields }) => object === PROXY_CONFIG && fields.some((field) => field.includes('kubeconfig.conf')),
  );
  // a change to the node's own HAProxy is checked by `rejectChangedNetworks`
  if (movesProxy && cluster.loadBalancer.type !== 'local') return true;
  if (!changes.some(({ object }) => object === CLUSTER_INFO)) return false;

  // cluster-info also changes with the CAs
  const info = await api.get(CLUSTER_INFO_PATH, { signal });
  const server = serverIn(info?.data?.['kubeconfig'] ?? '');
  return !server || formatHostPort(server) !== formatHostPort(machinesPlace(cluster));
}

/** Waits until a control-plane node holds the virtual IP address: kube-vip needs its API objects first, keepalived a few seconds. */
export const awaitVirtualIp: Task = ({ config: { cluster }, rendered, connections, signal }) => {
  if (!holdsAddress(cluster)) return undefined;

  return {
    step: 'waiting for the address of the API',
    run: async ({ run, results }) => {
      // the wait is only for runs that have created or changed API objects
      if (!results.objects.length) return;

      const { nodeClients } = connections;
      const place = apiPlace(cluster);
      const [why] = await endpointFailure(place, nodeClients, rendered.identities, signal, VIP_TIMEOUT_SECONDS);
      if (why === undefined) return;

      run.warn(
        `the API does not respond at ${formatHostPort(place)} yet: ${why}`,
        `see the log of ${hasKubeVip(cluster) ? 'kube-vip' : 'keepalived'} on the control-plane nodes (\`crictl logs\`)`,
      );
    },
  };
};
