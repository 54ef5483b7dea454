import {
  type DirectoryTrust,
  generationText,
  revisionProviders,
  revisionsWithRemovedTrust,
  revisionTrustPaths,
} from '../health/generations.ts';
import { factsRequest, type ManagedNode, type WorkerNode } from '../health/managed-node.ts';
import type { NodeFacts } from '../machines/node-facts.ts';
import { revisionFiles } from '../machines/revisions.ts';
import type { NodeSelection } from '../operation/nodes.ts';
import type { ConnectedCluster } from '../operation/open-cluster.ts';
import { NO_LOCKS, withChange } from '../operation/open-cluster.ts';
import type { Run } from '../operation/run.ts';
import { storedUnencrypted } from '../pki/encryption.ts';
import type { Plan } from '../rollout/plan/types.ts';
import { BootstrapError } from '../util/errors.ts';
import { mapInOrderOf } from '../util/order.ts';
import { listed } from '../util/text.ts';
import { withSlowHint } from '../util/timeouts.ts';
import { prePullPodImages } from './apply/images.ts';
import { controlPlaneTask, ONLY_FILES, workersTask } from './apply/node-tasks.ts';
import { planTasks } from './apply/plan.ts';
import { type Applied, type ApplyRequest, runTasks } from './apply/run-tasks.ts';
import { rejectMovedRuntime } from './apply/runtime-places.ts';
import type { NodesTask, Task, TaskList } from './apply/task.ts';
import { verifyRepair } from './repaired.ts';
import { forgetTargets, newestRevision, type RollbackTarget, readTargets, saveTargets } from './rollback-targets.ts';

export interface RollbackRequest extends Omit<ApplyRequest, 'check' | 'onConfirmed' | 'show'>, NodeSelection {
  /** The revision to roll every node back to. Default: on each node, the one before its current revision. */
  readonly to: number | undefined;
  readonly dryRun: boolean;
  /** @param targets node name → the revision it is rolled back to */
  readonly show: (plan: Plan, unreached: Applied['unreached'], targets: ReadonlyMap<string, number>) => void;
}

/**
 * Rolls nodes back to revisions that are stored on them. API objects are not changed. The caller must hold the lock of the
 * cluster directory.
 */
export async function rollback(run: Run, request: RollbackRequest): Promise<Applied> {
  const { space, dryRun } = request;
  const applied = await withChange(run, { ...request, ...(dryRun && { locks: NO_LOCKS }) }, async (opened, change) => {
    const { connections, targets } = await run.step('finding previous revisions', () =>
      findTargets(run, request, opened),
    );
    const desired = { rendered: opened.rendered, connections, endpoints: undefined };
    const tasks = rollbackTasks(request, targets);
    const revisions = new Map([...targets].map(([node, { revision }]) => [node, revision]));
    const show: ApplyRequest['show'] = (plan, unreached) => request.show(plan, unreached, revisions);
    if (dryRun) {
      const { plan, input } = await planTasks(run, { ...request, ...desired, generations: change.generations }, tasks);
      return { plan, unreached: input.unreached, revisions: new Map(), objects: [], approved: [] };
    }
    return runTasks(run, { ...request, show }, change, desired, tasks);
  });
  if (!dryRun && !applied.unreached.size) await forgetTargets(space);
  return applied;
}

/** What `rollback` does, in this order. It may be urgent, so obstacles such as a wrong clock do not prevent it. */
function rollbackTasks({ space, to }: RollbackRequest, targets: ReadonlyMap<string, RollbackTarget>): TaskList {
  const deliver = async ({ name }: ManagedNode) => targets.get(name)?.revision ?? 0;
  const rememberTargets: Task = () => ({
    run: () => (to === undefined ? saveTargets(space, targets) : forgetTargets(space)),
  });
  const tasks = [
    rejectExpiredCertificates,
    rejectMovedRuntime,
    prePullPodImages,
    rememberTargets,
    controlPlaneTask({ ...ONLY_FILES, deliver }),
    workersTask(deliver),
    verifyRepair,
  ];
  return tasks.map(despiteObstacles);
}

function despiteObstacles(task: Task | NodesTask): Task | NodesTask {
  const clear = <T>(planned: T | undefined) => planned && { ...planned, obstacles: [] };
  return typeof task === 'function'
    ? async (input, earlier) => clear(await task(input, earlier))
    : { planNodes: async (input) => clear(await task.planNodes(input)) };
}

/** @returns also the connections, in which the desired files of the chosen nodes are those of their targets */
async function findTargets(run: Run, request: RollbackRequest, { rendered, connections: all }: ConnectedCluster) {
  const { chosen, needed } = request;
  const { trust } = rendered;
  const interrupted = readTargets(request.space);
  const targets = new Map<string, RollbackTarget>();
  const unreachable = new Map(all.unreachable);
  const controlPlane = await Promise.all(
    all.controlPlane.map((node) => (chosen.has(node.name) ? earlier(node) : node)),
  );
  const workers = (await Promise.all(all.workers.map(earlierWorkers))).flat();
  return { connections: { ...all, controlPlane, workers, unreachable: mapInOrderOf(all.names, unreachable) }, targets };

  async function earlier<T extends ManagedNode>(node: T): Promise<T> {
    const facts = await node.agent.facts(factsRequest(node));
    const newest = newestRevision(facts);
    const resumed = interrupted.get(node.name);
    const revision = request.to ?? (resumed?.newest === newest ? resumed.revision : before(facts));
    const kept = facts.revisions.find(({ number }) => number === revision);
    const fileSet = kept && revision !== undefined ? await revisionFiles(node.agent, revision) : undefined;
    if (!kept || !fileSet || revision === undefined) throw noRevision(node.name, request.to, facts, trust);
    const files = await node.agent.read(revisionTrustPaths([revision]));
    if (revisionsWithRemovedTrust(files, [revision], trust.trust).length)
      throw removedTrustError(node.name, revision, trust);
    const present = rendered.identities.encryption?.providers ?? new Map();
    const plain = storedUnencrypted(revisionProviders(files, revision), present);
    if (plain.length) throw notEncrypted(node.name, revision, plain);
    targets.set(node.name, { revision, newest });
    return { ...node, fileSet, digest: kept.digest };
  }

  /** Skips a worker that was not selected with `--node` if it has no revision to roll back to. */
  async function earlierWorkers(node: WorkerNode): Promise<readonly WorkerNode[]> {
    try {
      return [await earlier(node)];
    } catch (error) {
      if (needed.has(node.name) || !(error instanceof BootstrapError)) throw error;
      if (error.code === 'unreachable') {
        unreachable.set(node.name, error);
        return [];
      }
      if (error.code !== 'refused') throw error;
      run.warn(`${error.message}: it was not changed`, withSlowHint(error.timedOut));
      return [];
    }
  }
}

/** The certificates in an old revision may have expired since it was applied. */
const rejectExpiredCertificates: Task = ({ surveyed, chosen }) => {
  for (const [node, { expired }] of surveyed) {
    const [path] = expired.wanted;
    if (path === undefined || !chosen.has(node)) continue;
    const message = `${node} cannot be rolled back: certificates of that revision have expired, such as ${path}`;
    const hint = 'restore the previous cluster file and run `bootstrap apply`, which installs valid certificates';
    throw new BootstrapError('refused', message, { hint });
  }
  return undefined;
};

/**
 * The default target of a rollback. If a revision is in progress and not confirmed, that is the current revision. Otherwise it is
 * the newest older revision with different files, except revisions that were rolled back.
 */
function before({ revisions, current, transaction }: NodeFacts): number | undefined {
  if (transaction && transaction.state !== 'preparing') return current;
  const now = revisions.find(({ number }) => number === current)?.digest;
  const isEarlier = (number: number) => current !== undefined && number < current;
  return revisions.filter(({ number, digest, takenBack }) => isEarlier(number) && digest !== now && !takenBack).at(-1)
    ?.number;
}

function removedTrustError(node: string, revision: number, { generations }: DirectoryTrust): BootstrapError {
  const last = generations.at(-1);
  const message = `${node} cannot be rolled back to revision ${revision}: it trusts a CA or key that was removed later${last ? ` (${generationText(last)})` : ''}`;
  const hint =
    'restore the previous cluster file and run `bootstrap apply`, which installs the same with current certificates';
  return new BootstrapError('refused', message, { hint });
}

function notEncrypted(node: string, revision: number, resources: readonly string[]): BootstrapError {
  const message = `${node} cannot be rolled back to revision ${revision}: its API server would store ${listed(resources)} unencrypted`;
  const hint =
    'restore the other settings of the cluster file and run `bootstrap apply`; use `bootstrap encryption rotate` to end the encryption';
  return new BootstrapError('refused', message, { hint });
}

function noRevision(
  node: string,
  to: number | undefined,
  { revisions, current }: NodeFacts,
  { generations }: DirectoryTrust,
): BootstrapError {
  if (current === undefined) {
    const hint = `run \`bootstrap apply\` to create the first one`;
    return new BootstrapError('refused', `${node} has no revision: nothing was ever applied to it`, { hint });
  }
  const last = generations.length > 1 ? generations.at(-1) : undefined;
  const kept = revisions.map(({ number }) => (number === current ? `${number} (current)` : number)).join(', ');
  const deleted = last ? `; revisions with removed CAs or keys were deleted (${generationText(last)})` : '';
  const what = to === undefined ? `no other revision before ${current}` : `no revision ${to}`;
  return new BootstrapError('refused', `${node} has ${what}`, { hint: `revisions on ${node}: ${kept}${deleted}` });
}
