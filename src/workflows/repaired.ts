import { healthFailure } from '../health/component-health.ts';
import type { ManagedNode } from '../health/managed-node.ts';
import type { NodeClient } from '../health/node-client.ts';
import { kubeletHealthPort } from '../health/pods/desired.ts';
import { POD_COMPONENTS, type PodComponent } from '../render/layout.ts';
import { GATE_SECONDS } from '../rollout/control-plane/gates.ts';
import { planChanges } from '../rollout/plan/has-changes.ts';
import { BootstrapError } from '../util/errors.ts';
import { anyTimedOut, blame, type FailedCheck, type Pending, pendingText, prefixed } from '../util/failed-check.ts';
import { checkResult, waitFor } from '../util/wait.ts';
import { always, type Task, type TaskContext, type TasksFor } from './apply/task.ts';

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

/** The same for one node, without its name. */
export async function failingComponents(
  client: NodeClient,
  components: readonly PodComponent[],
): Promise<readonly FailedCheck[]> {
  const found = components.map(async (component) => blame(component, await problemOf(client, component)));
  return (await Promise.all(found)).flat();
}

async function problemOf(client: NodeClient, component: PodComponent): Promise<FailedCheck | undefined> {
  if (component === 'etcd') {
    const { serves, problem, timedOut } = await client.etcd('answers');
    return serves ? undefined : { code: 'unhealthy', text: problem ?? 'it does not serve yet', timedOut };
  }
  return healthFailure(await client.health(component));
}

export async function failingKubelet({ fileSet, kubeletHealth }: ManagedNode): Promise<readonly FailedCheck[]> {
  const port = kubeletHealthPort(fileSet);
  const failure = port ? healthFailure(await kubeletHealth(port)) : undefined;
  return blame('kubelet', failure);
}

const unhealthyKubelet = async (node: ManagedNode) =>
  (await failingKubelet(node)).map((check) => prefixed(node.name, check));

/** The last task of a command that repairs: the chosen nodes must work, also if their files were right before. */
export const verifyRepair: Task = ({ machines, connections, loaded }) => {
  const { nodeClients, observer } = connections;
  const clients = machines.flatMap(({ name }) => nodeClients.get(name) ?? []);
  const hasEtcd = loaded.cluster.etcd.kind === 'local' && clients.length > 0;
  const components = POD_COMPONENTS.filter((component) => hasEtcd || component !== 'etcd');
  const alarms = async () => {
    const members = hasEtcd ? (await observer.cluster()).etcd.members : [];
    return members.flatMap(({ name, alarms }) =>
      alarms.map((alarm) => `${name}: etcd: alarm ${alarm}, so it accepts no writes`),
    );
  };
  const run = async ({ run, signal, plan, times }: TaskContext) => {
    const look = async () => {
      const found = [unhealthyComponents(clients, components), alarms(), ...machines.map(unhealthyKubelet)];
      return checkResult<Pending>((await Promise.all(found)).flat());
    };
    await Promise.all(machines.filter(({ name }) => nodeClients.has(name)).map((node) => observer.refresh(node)));
    const onPending = ([first = '']: readonly string[]) => run.waiting(`waiting for ${first}`);
    const pending = await waitFor(look, { seconds: Math.min(GATE_SECONDS, times.readySeconds), signal, onPending });
    if (!pending.length) return;
    const done = planChanges(plan) ? 'the change was made' : 'there was nothing to change';
    throw new BootstrapError(
      'failed',
      [`${done}, but the cluster is not healthy:`, ...pending.map(pendingText)].join('\n  '),
      {
        timedOut: anyTimedOut(pending),
        hint: '`bootstrap status` shows the cause, and what repairs it',
      },
    );
  };
  return { step: 'checking the result', when: always, run };
};

export const withVerifiedRepair =
  (tasks: TasksFor): TasksFor =>
  (cluster) => [...tasks(cluster), verifyRepair];
