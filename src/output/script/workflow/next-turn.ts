import { ETCD_MANIFEST, type ManagedNode } from '../../../health/connect/managed-node.ts';
import { quorumOf } from '../../../health/etcd/quorum.ts';
import type { ClusterTrust } from '../../../pki/trust/retired.ts';
import { KUBELET_CONFIG } from '../../../render/layout.ts';
import { etcdMinorUpgrades } from '../../../rollout/control-plane/etcd-minor-upgrade.ts';
import { risksToApi, risksToQuorum } from '../../../rollout/control-plane/gates.ts';
import { inspectUnwanted } from '../../../rollout/control-plane/roll-back-unconfirmed.ts';
import { hasWorkingFiles } from '../../../rollout/control-plane/roll-out.ts';
import { findRollbackGuards } from '../../../rollout/control-plane/rollback-guards.ts';
import { resolutionOf } from '../../../rollout/control-plane/unwanted-revision.ts';
import { clusterChange } from '../../../rollout/evidence/cluster-change.ts';
import { nodeChanges, restartsRuntime, unconfirmedIn } from '../../../rollout/plan/has-changes.ts';
import { modeOf } from '../../../rollout/plan/mode.ts';
import { orderNodes } from '../../../rollout/plan/order.ts';
import type { Mode, NodePlan } from '../../../rollout/plan/types.ts';
import { isRenewal } from '../../../rollout/renewed-files.ts';
import { hasActivationStarted, replacesExistingFiles } from '../../../rollout/step.ts';
import {
  findBlockers,
  type PlannedNode,
  planNodeChanges,
  type Survey,
  type SurveyedNode,
  survey,
  surveyNode,
} from '../../../rollout/survey.ts';
import { atOnce } from '../../../rollout/workers/plan.ts';
import { rewritesData } from '../../../rules/etcd.ts';
import { runningWith } from '../../../rules/running.ts';
import type { RolloutTimes } from '../../../session/run.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { reportedObserver } from './observe.ts';
import type { NodeReport, Progress } from './reports.ts';
import type { Update } from './update-steps.ts';

/**
 * Chooses the next turn of a delivery script, with the rules of `apply`: update some nodes, take an etcd snapshot, end an unconfirmed
 * revision, wait, or finish. decide.ts calls this with the nodes' reports, and turns the result into shell code.
 *
 * A node is "due" if it needs an update. A revision is "unconfirmed" if an earlier run has activated but not committed it, and
 * "unwanted" if it also differs from the rendered files.
 */

export interface Delivery {
  /** The nodes that have reported. */
  readonly nodes: readonly ManagedNode[];
  readonly reports: ReadonlyMap<string, NodeReport>;
  /** All control-plane nodes. */
  readonly controlPlane: readonly string[];
  readonly chosen: readonly string[];
  readonly progress: Progress;
  readonly trust: ClusterTrust;
  readonly times: RolloutTimes;
}

export type NodeUpdate = Omit<Update, 'report'> & {
  /** The member that takes over the leadership first. */
  readonly nextLeader?: string | undefined;
  /** The revision is left unconfirmed until the other initial members have started. */
  readonly lacksQuorum?: boolean;
};

export type Turn =
  | { readonly kind: 'update'; readonly updates: readonly NodeUpdate[] }
  /** Ends an unconfirmed revision that differs from the rendered files. */
  | {
      readonly kind: 'roll-back' | 'keep';
      readonly node: string;
      readonly revision: number;
      /** Set if the node's health must be awaited after the rollback. */
      readonly checked?: ManagedNode;
    }
  | { readonly kind: 'snapshot'; readonly node: string }
  | { readonly kind: 'wait'; readonly node: string; readonly reasons: readonly string[] }
  | { readonly kind: 'done' };

/**
 * @param check rejects harmful changes. The files of an unwanted revision are rolled back before, so they do not count
 * @returns also the names of all reported nodes that need an update
 */
export async function nextTurn(delivery: Delivery, check: (skipped: readonly string[]) => Promise<void>) {
  const { nodes, reports, controlPlane, chosen, progress } = delivery;
  const members = nodes.filter(({ name }) => controlPlane.includes(name));
  const hasOwnEtcd = members.some(({ fileSet }) => fileSet.files.some(({ path }) => path === ETCD_MANIFEST));
  const observer = reportedObserver(reports, controlPlane, hasOwnEtcd);
  const found = await survey({ ...delivery, controlPlane: members, nodes: controlPlane, hasOwnEtcd }, observer);

  const due: PlannedNode[] = [];
  const changesControlPlane = controlPlane.some((name) => chosen.includes(name));
  for (const node of nodes.filter(({ name }) => !progress.updated.includes(name))) {
    const planned = await planNode(delivery, node, found.nodes.get(node.name) ?? (await surveyNode(node)));
    // A node that was not chosen is updated too if it has the desired revision, but unconfirmed: that revision would block the
    // other control-plane nodes.
    const isBegun = changesControlPlane && unconfirmedIn(planned.facts)?.digest === node.digest;
    if ((chosen.includes(node.name) || isBegun) && nodeChanges(planned.plan)) due.push(planned);
  }

  const unwanted = due.filter(({ node, facts }) => (unconfirmedIn(facts)?.digest ?? node.digest) !== node.digest);
  await check(unwanted.map(({ node }) => node.name));
  for (const { node, facts } of due) {
    // the checks of certificates have used the node's clock
    const [blocker] = findBlockers(facts, node, facts.clock);
    if (blocker) throw new BootstrapError('refused', blocker, { node: node.name });
  }

  const dueMembers = due.filter(({ node }) => members.includes(node));
  // Unwanted revisions are ended first, but those of workers only when no control-plane node is due.
  const [toEnd] = unwanted.filter((each) => !dueMembers.length || dueMembers.includes(each));
  let turn: Turn = { kind: 'done' };
  if (toEnd) turn = await endUnwanted(delivery, found, toEnd);
  else if (dueMembers.length) turn = await controlPlaneTurn(delivery, found, dueMembers);
  else if (due.length) turn = await workerTurn(delivery, due);
  return { turn, due: due.map(({ node }) => node.name) };
}

async function planNode({ reports }: Delivery, node: ManagedNode, seen: SurveyedNode): Promise<PlannedNode> {
  const { facts } = seen;
  // Without a revision, a node normally needs a first start of its kubelet. If a user has copied the files and the kubelet
  // already runs, it is planned as if it had a revision (`current: 0`). It then restarts only if one of its files is newer than
  // its process.
  const wasCopied = facts.current === undefined && facts.kubelet.active === 'active' && facts.files.has(KUBELET_CONFIG);
  const startedAt = facts.clock - 1000 * (facts.kubeletProcess?.seconds ?? 0);
  const mayHaveUnreadFiles = node.fileSet.files.some(({ path, effect }) => {
    const isCopied = facts.index.find((entry) => entry.path === path)?.sha256 !== facts.files.get(path)?.sha256;
    const isReadByKubelet = effect.kind.startsWith('kubelet') || (effect.kind === 'pods' && effect.kubelet);
    return isCopied && isReadByKubelet && (reports.get(node.name)?.modifiedAt(path) ?? 0) > startedAt + 1000;
  });

  const asInstalled = wasCopied && facts.kubelet.enabled !== 'disabled' ? { ...facts, current: 0 } : facts;
  const plan = planNodeChanges({ ...node, mayHaveUnreadFiles }, { ...seen, facts: asInstalled }, facts.clock);
  return { ...seen, node, plan: { ...plan, currentRevision: facts.current } };
}

async function endUnwanted(delivery: Delivery, found: Survey, planned: PlannedNode): Promise<Turn> {
  const { name } = planned.node;
  const revision = planned.plan.unfinished?.revision ?? 0;
  const isRolling = found.nodes.has(name) && (found.view.etcd.healthy.size > 0 || found.view.readyApis.size > 0);
  const minorUpgrade = (await etcdMinorUpgrades(found, [planned], ({ running }) => running)).get(name);
  const observer = { cluster: async () => found.view };
  if (resolutionOf(await inspectUnwanted(observer, planned, isRolling, minorUpgrade)) !== 'roll-back')
    return { kind: 'keep', node: name, revision };

  const reasons = isRolling ? risksOfStopping(delivery, found, name) : [];
  if (reasons.length) return { kind: 'wait', node: name, reasons };
  return { kind: 'roll-back', node: name, revision, ...(isRolling && { checked: planned.node }) };
}

function risksOfStopping({ controlPlane: nodes }: Delivery, { view }: Survey, node: string): readonly string[] {
  const gates = { controlPlane: [], nodes, keepsMembers: true };
  return [...risksToQuorum(view.etcd, node, gates), ...risksToApi(view.readyApis, node, gates)];
}

async function controlPlaneTurn(delivery: Delivery, found: Survey, due: readonly PlannedNode[]): Promise<Turn> {
  const { controlPlane, times } = delivery;
  const { mode, plans } = decideMode(found, due);
  if (mode === 'rolling') {
    const order = orderNodes(mode, found.situation).nodes;
    const [first, ...others] = order.flatMap((name) => due.filter(({ node }) => node.name === name));
    return first ? rollingTurn(delivery, found, first, others) : { kind: 'done' };
  }

  const starts = (name: string) =>
    due.some(({ node }) => node.name === name) || found.nodes.get(name)?.facts.files.has(ETCD_MANIFEST);
  // A new etcd cluster cannot become healthy until a quorum of its members has started, so no health is awaited before that.
  const isPartial = mode === 'first-boot' && controlPlane.filter(starts).length < quorumOf(controlPlane.length);
  const lacksQuorum = isPartial && found.situation.etcd !== undefined;
  const readySeconds = mode === 'first-boot' ? times.bootSeconds : times.readySeconds;
  const shared = {
    hasRollbackTarget: false,
    confirmSeconds: 0,
    readySeconds,
    lacksQuorum,
    checks: lacksQuorum ? 'none' : 'all',
  } as const;
  return { kind: 'update', updates: plans.map((planned) => ({ ...planned, ...shared })) };
}

/**
 * Chooses how the nodes are updated. With expired certificates, etcd must not restart, and `modeOf` throws. The plans are then
 * reduced to the renewal of certificates, and the other changes follow in later turns.
 */
function decideMode({ situation }: Survey, due: readonly PlannedNode[]): { mode: Mode; plans: readonly PlannedNode[] } {
  // A due node may lack etcd data only if it is a new machine and finds a quorum; `checkCopy` has verified that etcd expects it.
  // Nodes that are not due are not started, so their data does not matter.
  const hasQuorum = Boolean(situation.etcd?.healthy.size);
  const isNew = ({ facts: { current, files, transaction } }: PlannedNode) =>
    current === undefined && (!files.has(ETCD_MANIFEST) || transaction !== undefined);
  const mayLackData = situation.nodes.filter(({ node }) =>
    due.every((each) => each.node.name !== node || (hasQuorum && isNew(each))),
  );
  const joining = new Set(mayLackData.map(({ node }) => node));
  const modeFor = (plans: readonly PlannedNode[]) =>
    modeOf(
      situation,
      plans.map(({ plan }) => plan),
      { joining },
    );
  try {
    return { mode: modeFor(due), plans: due };
  } catch (error) {
    const renewals = due.map(onlyRenewal);
    const expired = situation.nodes.filter((each) => each.expired.etcd).map(({ node }) => node);
    if (!expired.length || modeFor(renewals) !== 'renewal') throw error;
    if (!due.some(({ node }) => expired.includes(node.name)))
      throw new BootstrapError('refused', `etcd cannot restart: its certificates on ${listed(expired)} have expired`, {
        hint: 'run the delivery script for all control-plane nodes',
      });
    return { mode: 'renewal', plans: renewals };
  }
}

/**
 * Reduces a plan to its renewed certificates. All other changed files, including the manifests, become `keptPaths`, which stay
 * as they are on the node.
 */
function onlyRenewal(planned: PlannedNode): PlannedNode {
  const { node, plan } = planned;
  const isKept = (change: NodePlan['changes'][number]) => change.effect.kind === 'manifest' || !isRenewal(change);
  const keptPaths = plan.changes.filter(isKept).map(({ path }) => path);
  const changes = plan.changes.filter(({ effect }) => effect.kind === 'none');
  const kubelet = plan.kubelet === 'reload' ? 'restart' : plan.kubelet;
  return { ...planned, node: { ...node, keptPaths }, plan: { ...plan, changes, pods: [], kubelet } };
}

/** An update that stops no pod, such as a renewal, waits for nothing. Nor does one that an earlier run has made. */
function risksOfUpdate(delivery: Delivery, found: Survey, { node, plan }: PlannedNode): readonly string[] {
  const stopsPods = plan.pods.some(({ kind }) => kind !== 'start') || restartsRuntime(plan);
  if (!stopsPods || plan.unfinished?.state === 'placed') return [];

  // Another node's unconfirmed revision may still be rolled back, so this node waits for it, unless its own activation has
  // begun.
  const unconfirmed = hasActivationStarted(plan)
    ? []
    : [...found.nodes].filter(([, { facts }]) => unconfirmedIn(facts));
  const waitReasons = unconfirmed.map(([name]) => `${name} has an unconfirmed revision`);
  return [...risksOfStopping(delivery, found, node.name), ...waitReasons];
}

async function rollingTurn(
  delivery: Delivery,
  found: Survey,
  planned: PlannedNode,
  others: readonly PlannedNode[],
): Promise<Turn> {
  const { nodes, controlPlane, times, progress } = delivery;
  const { node, plan, facts } = planned;
  const { etcd } = found.view;

  const reasons = risksOfUpdate(delivery, found, planned);
  if (reasons.length) return { kind: 'wait', node: node.name, reasons };

  const all = [planned, ...others];
  const change = await clusterChange(
    { ...WITHOUT_API, nodes: controlPlane, controlPlane: nodes, chosen: new Set(all.map((each) => each.node.name)) },
    found,
    { kubelets: async () => 'they were not read' },
  );
  // A snapshot is taken once, before the first update of a change that rewrites the etcd data.
  const hasBegun = progress.hasSnapshot || progress.updated.length > 0 || hasActivationStarted(plan);
  const [source] = etcd.healthy;
  if (
    !hasBegun &&
    source &&
    rewritesData(
      change,
      all.map((each) => each.plan),
    )
  )
    return { kind: 'snapshot', node: source };

  const hasRollbackTarget = await hasWorkingFiles(planned);
  const minorUpgrade = (await etcdMinorUpgrades(found, [planned], () => runningWith(node.fileSet))).get(node.name);
  const isLearner = etcd.members.some(({ learner }) => learner) && !facts.etcdData.length;
  const restartsNothing = !plan.pods.length && plan.kubelet !== 'start' && !plan.unfinished;
  const stopsLeader = etcd.leader === node.name && plan.pods.some(({ pod }) => pod === 'etcd');

  const update: NodeUpdate = {
    ...planned,
    hasRollbackTarget,
    findGuards: () => findRollbackGuards(change, planned, [planned]),
    readySeconds: hasRollbackTarget ? times.readySeconds : times.bootSeconds,
    // After the last member of an etcd minor upgrade, the old version cannot start, so there is no automatic rollback.
    confirmSeconds: hasRollbackTarget && !minorUpgrade?.isLast ? times.confirmSeconds : 0,
    rollBackRisks: plan.unfinished?.state === 'placed' ? risksOfStopping(delivery, found, node.name) : [],
    checks: isLearner ? 'none' : restartsNothing ? 'as-before' : 'all',
    nextLeader: stopsLeader
      ? etcd.members.find(({ healthy, voter, leader }) => healthy && voter && !leader)?.id
      : undefined,
  };
  return { kind: 'update', updates: [update] };
}

/** The parts of a change that only `checkCopy` knows. They do not matter for a rollback. */
const WITHOUT_API = {
  workers: [],
  served: [],
  networking: undefined,
  retired: new Set<never>(),
  isStored: async () => undefined,
  endpointAnswers: async () => true,
  api: async () => undefined,
};

/** sshd starts to reject connections if ten of them have not logged in yet. */
export const WORKERS_AT_ONCE = 8;

/**
 * Updates the next batch of workers. The first worker is updated alone, and so is each one while a due worker that is already
 * installed needs a restart of its container runtime.
 */
async function workerTurn({ controlPlane, progress, times }: Delivery, due: readonly PlannedNode[]): Promise<Turn> {
  const done = progress.updated.filter((name) => !controlPlane.includes(name)).length;
  const waiting = Math.max(due.length, progress.pending?.length ?? 0);
  const isOneByOne = !done || due.some(({ plan }) => restartsRuntime(plan) && plan.currentRevision !== undefined);
  const updates = due
    .slice(0, isOneByOne ? 1 : Math.min(WORKERS_AT_ONCE, atOnce(done + waiting, undefined)))
    .map(async (planned) => {
      const hasRollbackTarget = await replacesExistingFiles(planned, 'file');
      const confirmSeconds = hasRollbackTarget ? times.confirmSeconds : 0;
      return {
        ...planned,
        hasRollbackTarget,
        confirmSeconds,
        readySeconds: times.readySeconds,
        checks: 'all',
      } as const;
    });
  return { kind: 'update', updates: await Promise.all(updates) };
}
