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
import { NO_LOCKS, withChange } from '../operation/change.ts';
import type { RenderedDirectory } from '../operation/cluster-directory.ts';
import type { Connections } from '../operation/connections.ts';
import { machinesFor } from '../operation/nodes.ts';
import type { Run } from '../operation/run.ts';
import { storedUnencrypted } from '../pki/encryption.ts';
import type { Expired } from '../rollout/plan/expired.ts';
import { planChanges } from '../rollout/plan/has-changes.ts';
import type { Plan } from '../rollout/plan/types.ts';
import { BootstrapError } from '../util/errors.ts';
import { listed } from '../util/text.ts';
import { type Applied, type ApplyRequest, ROLL_BACK, runTasks } from './apply/apply.ts';
import { planRollout, type RolloutPlan } from './apply/plan.ts';
import { forgetTargets, newestRevision, type RollbackTarget, readTargets, saveTargets } from './rollback-targets.ts';

export interface RollbackRequest extends Omit<ApplyRequest, 'check' | 'onConfirmed' | 'show'> {
  readonly rendered: RenderedDirectory;
  /** The revision to roll every node back to. Default: on each node, the one before its current revision. */
  readonly to: number | undefined;
  readonly dryRun: boolean;
  /** @param targets node name → the revision it is rolled back to */
  readonly show: (plan: Plan, unreached: RolloutPlan['unreached'], targets: ReadonlyMap<string, number>) => void;
}

/**
 * Rolls nodes back to revisions that are stored on them. API objects are not changed. The caller must hold the lock of the
 * cluster directory.
 */
export async function rollback(run: Run, request: RollbackRequest): Promise<Applied> {
  const { space, loaded, rendered, chosen, needed = chosen, dryRun } = request;
  const { cluster } = loaded;
  const machines = machinesFor(cluster, chosen);
  const input = { space, cluster, rendered, needed, machines, ...(dryRun && { locks: NO_LOCKS }) };
  const applied = await withChange(run, input, (connections) => rollbackConnected(run, request, connections));
  if (!dryRun && !applied.unreached.size) await forgetTargets(space);
  return applied;
}

async function rollbackConnected(run: Run, request: RollbackRequest, all: Connections): Promise<Applied> {
  const { rendered, chosen, needed = chosen } = request;
  const { trust } = rendered;
  const interrupted = readTargets(request.space);
  const targets = new Map<string, RollbackTarget>();
  const unreachable = new Map(all.unreachable);
  const connections = await run.step('finding previous revisions', async (): Promise<Connections> => {
    const controlPlane = await Promise.all(
      all.controlPlane.map(async (node) => {
        if (!chosen.has(node.name)) return node;
        return earlier(node);
      }),
    );
    const workers = await Promise.all(all.workers.map(earlierWorkers));
    return { ...all, controlPlane, workers: workers.flat(), unreachable };
  });
  const deliver = async ({ name }: ManagedNode) => targets.get(name)?.revision ?? 0;
  const resolved = { rendered, connections, endpoints: undefined };
  const found = await run.step('comparing the nodes with their previous revisions', () =>
    planRollout(run, { ...request, onlyFiles: true, deliver }, resolved, ROLL_BACK),
  );
  const { plan, surveyed, unreached } = found;
  for (const [node, { expired }] of surveyed) if (chosen.has(node)) rejectExpired(node, expired);
  request.show(plan, unreached, new Map([...targets].map(([node, { revision }]) => [node, revision])));
  if (request.dryRun || !planChanges(plan)) return { plan, revisions: new Map(), objects: [], unreached };
  await request.confirm();
  await (request.to === undefined ? saveTargets(request.space, targets) : forgetTargets(request.space));
  return { plan, unreached, ...(await runTasks(run, { ...found, connections }, request)) };

  async function earlier<T extends ManagedNode>(node: T): Promise<T> {
    const facts = await node.agent.facts(factsRequest(node));
    const newest = newestRevision(facts);
    const resumed = interrupted.get(node.name);
    const revision = request.to ?? (resumed?.newest === newest ? resumed.revision : before(facts));
    const kept = facts.revisions.find(({ number }) => number === revision);
    const bundle = kept && revision !== undefined ? await revisionFiles(node.agent, revision) : undefined;
    if (!kept || !bundle || revision === undefined) throw noRevision(node.name, request.to, facts, trust);
    const files = await node.agent.read(revisionTrustPaths([revision]));
    if (revisionsWithRemovedTrust(files, [revision], trust.trust).length)
      throw givenUpSince(node.name, revision, trust);
    const present = rendered.identities.encryption?.providers ?? new Map();
    const plain = storedUnencrypted(revisionProviders(files, revision), present);
    if (plain.length) throw notEncrypted(node.name, revision, plain);
    targets.set(node.name, { revision, newest });
    return { ...node, bundle, digest: kept.digest };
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
      run.warn(`${error.message}: it was not changed`);
      return [];
    }
  }
}

/** The certificates in an old revision may have expired since it was applied. */
function rejectExpired(node: string, { wanted: [path] }: Expired): void {
  if (path === undefined) return;
  const message = `${node} cannot be rolled back: certificates of that revision have expired, such as ${path}`;
  const hint = 'restore the previous cluster file and run `bootstrap apply`, which installs valid certificates';
  throw new BootstrapError('refused', message, { hint });
}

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

function givenUpSince(node: string, revision: number, { generations }: DirectoryTrust): BootstrapError {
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
