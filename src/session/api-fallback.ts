/** Lets commands that need only the API work without SSH. */

import type { ApiClient } from '../clients/api-client.ts';
import { retryFor } from '../clients/api-retry.ts';
import type { Cluster } from '../config/cluster.ts';
import { findApi } from '../health/connect/find-api.ts';
import type { Pki } from '../pki/pki.ts';
import { observerThroughApi } from '../rollout/control-plane/observer-through-api.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import { withResources } from '../util/resources.ts';
import { type Connections, type ConnectionsInput, unreachableError } from './connections.ts';
import type { Run } from './run.ts';

/**
 * Adds a direct connection to the API if SSH reaches no control-plane node. Disposing the result closes only that connection.
 * @throws BootstrapError `unreachable` with both errors, if neither SSH nor the direct connection works
 */
export async function fallBackToApi(
  { signal, step }: Pick<Run, 'signal' | 'step'>,
  { cluster, rendered }: ConnectionsInput,
  connections: Connections,
): Promise<Connections & AsyncDisposable> {
  await using resources = new AsyncDisposableStack();
  const sshError = unreachableError([...connections.unreachable.values()], 'control-plane nodes');
  if (connections.controlPlane.length || !sshError) return withResources(connections, resources);

  const api = await step('connecting to the API without SSH', () => tryDirectApi(cluster, rendered.identities, signal));
  if (api instanceof BootstrapError) throw noAccessError(sshError, api);
  resources.defer(() => api.close());

  const observer = { ...connections.observer, ...observerThroughApi({ api, cluster, rendered, signal }) };
  return withResources({ ...connections, directApi: api, observer }, resources);
}

/**
 * Checks once for a ready API server with a certificate of the cluster CA.
 * @returns its client, which the caller must close, or why there is none
 */
export function tryDirectApi(cluster: Cluster, pki: Pki, signal: AbortSignal): Promise<ApiClient | BootstrapError> {
  return findApi(cluster, pki, retryFor(0, signal), () => {}).catch((error: unknown) => {
    if (error instanceof BootstrapError && error.code === 'unreachable') return error;
    throw error;
  });
}

function noAccessError(ssh: BootstrapError, api: BootstrapError): BootstrapError {
  const forSsh = ssh.hint ? `. For SSH, ${ssh.hint}` : '';
  return new BootstrapError('unreachable', `${api.message}\nSSH fails too: ${ssh.message}`, {
    hint: `${suggest('bootstrap status')} shows more. This command needs the API or SSH. For the API, check DNS, load balancer and firewall${forSsh}`,
    timedOut: ssh.timedOut || api.timedOut,
  });
}
