/** Lists the components whose health endpoints report a problem. */

import type { PodComponent } from '../../render/layout.ts';
import { blame, type FailedCheck, prefixed } from '../../util/failed-check.ts';
import type { ManagedNode } from '../connect/managed-node.ts';
import type { NodeClient } from '../connect/node-client.ts';
import { kubeletHealthPort } from '../pods/desired.ts';
import { healthFailure } from './component-health.ts';

/** What keeps these components from working, according to the processes themselves. Each entry starts with its node. */
export async function unhealthyComponents(
  clients: readonly NodeClient[],
  components: readonly PodComponent[],
): Promise<readonly FailedCheck[]> {
  const found = clients.map(async (client) =>
    (await failingComponents(client, components)).map((check) => prefixed(client.node, check)),
  );
  return (await Promise.all(found)).flat();
}

/** What keeps these components of one node from working. The entries do not name the node. */
export async function failingComponents(
  client: NodeClient,
  components: readonly PodComponent[],
): Promise<readonly FailedCheck[]> {
  const found = components.map(async (component) => blame(component, await problemOf(client, component)));
  return (await Promise.all(found)).flat();
}

async function problemOf(client: NodeClient, component: PodComponent): Promise<FailedCheck | undefined> {
  if (component === 'etcd') {
    // A member `serves` if it can handle client requests. 'answers' is the quick probe, which starts no process on the node.
    const { serves, problem, timedOut } = await client.etcd('answers');
    return serves ? undefined : { code: 'unhealthy', message: problem ?? 'it does not serve yet', timedOut };
  }
  return healthFailure(await client.health(component));
}

export async function failingKubelet({ fileSet, kubeletHealth }: ManagedNode): Promise<readonly FailedCheck[]> {
  const port = kubeletHealthPort(fileSet);
  const failure = port ? healthFailure(await kubeletHealth(port)) : undefined;
  return blame('kubelet', failure);
}
