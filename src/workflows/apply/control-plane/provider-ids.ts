import { isSuccess } from '../../../clients/api-client.ts';
import { patchObject, rejection, retryFor } from '../../../clients/api-retry.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import { UNINITIALIZED } from '../../../kubernetes/api/schedulable.ts';
import { removeNodeObject } from '../../../rollout/drain.ts';
import { changeOf, deletionOf } from '../../../rollout/objects/diff-objects.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { readyApi } from '../../../session/connections.ts';
import { listed } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import type { Task } from '../task.ts';

/**
 * Makes `spec.providerID` of each Node match its machine. The ID links a Node to a cloud machine, and cannot be changed once it
 * is set.
 * - If a new machine replaces an old one, its Node is deleted, so that the new kubelet registers it again and gets a new ID.
 * - If a running node has no ID, but the cluster file gives one, it is set through the API. The kubelet sets its ID only when it
 * creates the Node (pkg/kubelet/kubelet_node_status.go, initialNode).
 */
export const updateProviderIds: Task = async (input) => {
  const { api, machines, surveyed, connections, signal } = input;
  const { cluster } = input.config;
  const usesProviderIds = cluster.hasCloudProvider || machines.some(({ node }) => node.providerID);
  if (!cluster.controlPlaneNodes.length || !usesProviderIds) return undefined;

  // 0: do not wait for an API server
  const client = api ?? (await readyApi(connections, 0).catch(() => undefined));
  if (!client) return undefined;

  const nodes = await listNodes(client, { signal });
  const nodeObjects = new Map(nodes.map((each) => [nameOf(each), each]));
  const registered = machines.flatMap(({ name, nodeName, node: { providerID: wanted } }) => {
    const object = nodeObjects.get(nodeName);
    const facts = surveyed.get(name)?.facts;
    if (!object || !facts) return [];

    // it has no revision, no unfinished installation and no running kubelet, so another machine has registered the Node
    const isNewMachine = facts.current === undefined && !facts.transaction && facts.kubelet.active !== 'active';
    const awaitsCloud = object.spec?.taints?.some(({ key }) => key === UNINITIALIZED) === true;
    return [{ name, nodeName, wanted, current: object.spec?.providerID, isNewMachine, awaitsCloud }];
  });

  const running = registered.filter(({ isNewMachine }) => !isNewMachine);
  rejectAll(await findRejections('apply', { providerIds: running }));

  const withoutAnyId = running
    .filter(({ wanted, current, awaitsCloud }) => !wanted && !current && !awaitsCloud)
    .map(({ name }) => name);
  const replaced = registered.filter(({ isNewMachine }) => isNewMachine).map(({ name }) => name);
  const toPatch = running.flatMap(({ name, nodeName, wanted, current }) =>
    wanted && !current ? { name, nodeName, wanted } : [],
  );
  const warning = `${listed(withoutAnyId, 5)} registered without a cloud provider, so the cloud controller may not find the machines: set their providerID`;

  return {
    warnings: cluster.hasCloudProvider && withoutAnyId.length ? [warning] : [],
    objects: [
      ...replaced.map((name) => deletionOf({ apiVersion: 'v1', kind: 'Node', name })),
      ...toPatch.flatMap(({ name }) => changeOf({ apiVersion: 'v1', kind: 'Node', name }, ['spec.providerID'])),
    ],
    run: async ({ results }) => {
      for (const name of replaced) await removeNodeObject(client, name, signal);
      for (const { name, nodeName, wanted: providerID } of toPatch) {
        const path = PATHS.nodes.named(nodeName);
        const response = await patchObject(client, path, { spec: { providerID } }, retryFor(scaled(60), signal));
        if (!isSuccess(response)) throw rejection(response, `set the provider ID of the node ${name}`);
        results.objects.push(`Node ${name}`);
      }
    },
  };
};
