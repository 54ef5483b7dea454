/**
 * `bootstrap rollback`: chooses a stored revision (an earlier set of files) for each node, and installs it with the tasks
 * of `../apply/rollback/earlier-revisions.ts`.
 */

import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { NodeSelection } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { ManagedNode, WorkerNode } from '../../health/connect/managed-node.ts';
import { CONFIG_MAP_PATH } from '../../health/state/bootstrap-config-map.ts';
import { type NodeFacts, newestRevision } from '../../machines/node-facts.ts';
import { rejectMovedCluster } from '../../rollout/evidence/addresses.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { describeKeptFiles } from '../../rollout/roll-back-node.ts';
import { survey } from '../../rollout/survey.ts';
import { historyIn } from '../../session/history.ts';
import type { Run } from '../../session/run.ts';
import { type ConnectedCluster, NO_LOCKS, openChange } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { removeFiles, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, ignoreBootstrapError } from '../../util/errors.ts';
import { below, isMap, parseJson } from '../../util/json.ts';
import { mapInOrderOf } from '../../util/order.ts';
import { listed } from '../../util/text.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { rejectLossOfPods } from '../apply/check/pod-capacity.ts';
import { lockObjects } from '../apply/objects/api-objects.ts';
import { planTasks } from '../apply/plan.ts';
import { checkThatPodsCanStart } from '../apply/prepare/pod-starts.ts';
import { earlierNode, type RollbackTarget, rollbackTasks } from '../apply/rollback/earlier-revisions.ts';
import { type ApplyRequest, type ApplyResult, runTasks } from '../apply/run-tasks.ts';
import { definePhase, type Task } from '../apply/task.ts';
import { verifyClusterHealthy } from '../apply/verify/result.ts';
import { testAfterChange } from '../apply/verify/tests.ts';
import { withRevisions } from '../read-history.ts';

export interface RollbackRequest extends Omit<ApplyRequest, 'check' | 'onConfirmed' | 'show'>, NodeSelection {
  /** The revision to roll every node back to. Default: on each node, the one before its current revision. */
  readonly to: number | undefined;
  readonly dryRun: boolean;
  /** @param targets node name → the revision it is rolled back to */
  readonly show: (plan: Plan, unreached: ApplyResult['unreached'], targets: ReadonlyMap<string, number>) => void;
}

/**
 * Rolls nodes back to revisions that are stored on them. API objects are not changed. The caller must hold the lock of the
 * cluster directory.
 */
export async function rollback(run: Run, request: RollbackRequest): Promise<ApplyResult> {
  const { workspace, dryRun } = request;
  await using session = await openChange(run, { ...request, ...(dryRun && { locks: NO_LOCKS }) });
  const { change } = session;
  await rejectNewAddresses(session);
  const { connections, targets } = await run.step('finding previous revisions', () =>
    findTargets(run, request, session),
  );
  const desired = { rendered: session.rendered, connections, endpoints: undefined };

  const tasks = phasesFor(request, targets);

  const revisions = new Map([...targets].map(([node, { revision }]) => [node, revision]));
  const show: ApplyRequest['show'] = (plan, unreached) => request.show(plan, unreached, revisions);
  if (dryRun) {
    const { plan, input } = await planTasks(run, { ...request, ...desired, generations: change.generations }, tasks);
    return { plan, unreached: input.unreached, revisions: new Map(), objects: [], approved: [] };
  }
  const applied = await runTasks(run, { ...request, show }, change, desired, tasks);
  if (!applied.unreached.size) await forgetTargets(workspace);
  return applied;
}

function phasesFor({ workspace, to }: RollbackRequest, targets: ReadonlyMap<string, RollbackTarget>) {
  // also take the lock in the API: `nodes replace --user-data` has no SSH, so it cannot see the locks on the nodes
  const checks: Task[] = [lockObjects, rejectLossOfPods, checkThatPodsCanStart];
  if (to === undefined) checks.push(warnOfOlderChanges);

  // without --to, a resumed rollback must not step back a second time
  const rememberTargets: Task = () => ({
    run: () => (to === undefined ? saveTargets(workspace, targets) : forgetTargets(workspace)),
  });

  return [
    definePhase('check', checks),
    ...rollbackTasks((node) => targets.get(node)?.revision ?? 0, [rememberTargets]),
    definePhase('verify', [testAfterChange, verifyClusterHealthy]),
  ];
}

/** Warns if more than the last change is undone. Each node steps back one revision, even if the last change did not affect it. */
const warnOfOlderChanges: Task = async ({ changing, surveyed, read }) => {
  // after an interrupted run, the history does not show which nodes the last change has affected
  if (changing.length < 2 || changing.some(({ plan }) => plan.unfinished)) return undefined;

  const current = changing.flatMap(({ node: { name }, plan }) => {
    const revision = surveyed.get(name)?.facts.revisions.find(({ number }) => number === plan.currentRevision);
    return revision ? [{ ...revision, node: name }] : [];
  });

  const api = await read.anyApi();
  const recorded = historyIn(await api?.get(CONFIG_MAP_PATH).catch(ignoreBootstrapError));
  // for each change, the nodes that still have its revision
  const changes = withRevisions(recorded, current).map(({ revisions }) =>
    current.filter(({ node, number }) => revisions?.[node] === number).map(({ node }) => node),
  );
  const newest = changes.findLast((nodes) => nodes.length > 0) ?? [];
  const older = current.map(({ node }) => node).filter((node) => !newest.includes(node));
  if (!newest.length || !older.length) return undefined;

  const command = ['bootstrap rollback', ...newest.map((node) => `--node ${node}`)].join(' ');
  return {
    warnings: [
      `this also undoes an older change on ${listed(older, 5)}. To undo only the last one, run ${suggest(command)}`,
    ],
  };
};

/**
 * Rejects the rollback of a cluster whose addresses have changed: all stored revisions have the old ones.
 * @throws BootstrapError `refused`
 */
async function rejectNewAddresses({
  cluster,
  connections: { controlPlane, observer },
}: ConnectedCluster): Promise<void> {
  if (cluster.etcd.kind !== 'local' || !controlPlane.length) return;
  const all = { controlPlane, nodes: cluster.controlPlaneNodes.map(({ name }) => name), hasOwnEtcd: true };
  const found = await survey(all, observer);
  // allow undoing an unconfirmed revision, whose new address may have been a mistake
  if ([...found.nodes.values()].some(({ facts }) => facts.transaction)) return;
  await rejectMovedCluster(all, found);
}

/** Finds the target revision of each chosen node. In the returned connections, the desired files are those of that revision. */
async function findTargets(run: Run, request: RollbackRequest, { rendered, connections: all }: ConnectedCluster) {
  const { chosen, needed } = request;
  const interrupted = readTargets(request.workspace);
  const targets = new Map<string, RollbackTarget>();
  const unreachable = new Map(all.unreachable);

  const controlPlane = await Promise.all(
    all.controlPlane.map((node) => (chosen.has(node.name) ? withTargetFiles(node) : node)),
  );
  const workers = (await Promise.all(all.workers.map(workerWithTargetFiles))).flat();
  return { connections: { ...all, controlPlane, workers, unreachable: mapInOrderOf(all.names, unreachable) }, targets };

  async function withTargetFiles<T extends ManagedNode>(node: T): Promise<T> {
    const saved = interrupted.get(node.name);
    // a saved target is only valid if no `apply` has added a revision since
    const choose = (facts: NodeFacts) =>
      saved?.newest === newestRevision(facts) ? saved.revision : defaultTarget(facts);
    const found = await earlierNode(node, rendered, request.to ?? choose);
    targets.set(node.name, found.target);
    for (const line of describeKeptFiles(node.name, found.node.keptPaths)) run.note(line);
    return found.node;
  }

  /** Skips a worker that was not selected with `--node` if it has no revision to roll back to. */
  async function workerWithTargetFiles(node: WorkerNode): Promise<readonly WorkerNode[]> {
    try {
      return [await withTargetFiles(node)];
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

/**
 * The default target of a rollback. If a revision is in progress and not confirmed, that is the current revision. Otherwise it is
 * the newest older revision with different files, except revisions that were rolled back.
 */
function defaultTarget({ revisions, current, transaction }: NodeFacts): number | undefined {
  if (transaction && transaction.state !== 'preparing') return current;
  if (current === undefined) return undefined;

  const currentDigest = revisions.find(({ number }) => number === current)?.digest;
  const older = revisions.filter(({ number }) => number < current);
  return older.findLast(({ digest, takenBack }) => digest !== currentDigest && !takenBack)?.number;
}

/** The file that records the target revisions during a rollback, so that a resumed run does not step back a second time. */
const targetsFile = ({ dir }: Workspace) => join(dir, 'nodes', '.rollback.json');

/** The targets of an interrupted rollback by node name; empty if there was none. */
function readTargets(workspace: Workspace): ReadonlyMap<string, RollbackTarget> {
  if (!existsSync(targetsFile(workspace))) return new Map();
  const saved = parseJson(readFileSync(targetsFile(workspace), 'utf8'));
  if (!isMap(saved)) return new Map();

  return new Map(
    Object.entries(saved).map(([node, target]) => [
      node,
      { revision: Number(below(target, 'revision')), newest: Number(below(target, 'newest')) },
    ]),
  );
}

async function saveTargets(workspace: Workspace, targets: ReadonlyMap<string, RollbackTarget>): Promise<void> {
  mkdirSync(dirname(targetsFile(workspace)), { recursive: true, mode: 0o700 });
  await writeFileAtomic(targetsFile(workspace), `${JSON.stringify(Object.fromEntries(targets))}\n`, 0o644);
}

const forgetTargets = (workspace: Workspace): Promise<void> => removeFiles([targetsFile(workspace)]);
