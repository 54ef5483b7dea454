/**
 * `certs renew --apply`: renews certificates, and installs them over SSH. Without `--apply`, the command uses
 * ../render/renew.ts.
 */

import type { RenderDirectoryOptions, RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { NodeSelection } from '../../directory/select-nodes.ts';
import { factsRequest, type ManagedNode } from '../../health/connect/managed-node.ts';
import { readGenerationRecords } from '../../health/state/generations.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import { plansInFileOrder } from '../../rollout/plan/has-changes.ts';
import type { NodePlan, Plan } from '../../rollout/plan/types.ts';
import { hasSameFiles, isRenewal, renewedFiles } from '../../rollout/renewed-files.ts';
import { runOrSkip, type SkipNode } from '../../rollout/take-steps.ts';
import { type Connections, withDesiredFiles } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { beginChange, openSession, withInstalledCertificates } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { mapInOrderOf } from '../../util/order.ts';
import { listed } from '../../util/text.ts';
import { rejectPartialFirstBoot } from '../apply/check/first-boot.ts';
import { updateControlPlaneFiles } from '../apply/control-plane/update.ts';
import { approveKubeletCsrs } from '../apply/finish/kubelet-certificates.ts';
import { planRevisionDeletion } from '../apply/finish/old-revisions.ts';
import { renewPodServerCertificate } from '../apply/finish/published-pods.ts';
import { prePullStaticPodImages } from '../apply/prepare/images.ts';
import { recordGeneration } from '../apply/record/generation.ts';
import { type ApplyRequest, type ApplyResult, runTasks } from '../apply/run-tasks.ts';
import { definePhase, type Phase, type Task } from '../apply/task.ts';
import { createWorkerUpdateTask } from '../apply/workers/update.ts';
import { resolveEndpoints } from '../desired/endpoints.ts';

/**
 * Prevents the renewal of unselected certificates that expire soon. Certificates that do not match the configuration
 * are still reissued.
 */
export const ONLY_CHOSEN = { renewBefore: 0 };

interface RolloutOfRenewal
  extends Pick<RenderDirectoryOptions, 'onKey'>,
    Omit<ApplyRequest, 'check' | 'onConfirmed'>,
    NodeSelection {
  readonly renewal: Renewal;
  readonly showRenewed: (renewed: RenderedDirectory) => void;
}

export interface AppliedRenewal extends ApplyResult {
  readonly renewed: RenderedDirectory;
  /** Nodes on which `bootstrap apply` would change more than certificates. */
  readonly pending: readonly string[];
  /** Workers that have failed a check, before or during their update. The next renewal updates them. */
  readonly failed: ReadonlyMap<string, BootstrapError>;
}

/** Workers are left out: their images do not change, and their own health checks cover their container runtime. */
const prePullControlPlaneImages: Task = (input) =>
  prePullStaticPodImages({ ...input, changing: input.controlPlane?.nodes ?? [] });

/** What `certs renew --apply` does, in this order. */
const renewalTasks = (skip: SkipNode): readonly Phase[] => [
  definePhase('check', [() => ({ check: rejectOtherChanges }), rejectPartialFirstBoot]),
  definePhase('prepare', [prePullControlPlaneImages]),
  definePhase('record', [recordGeneration]),
  definePhase('control-plane', [updateControlPlaneFiles]),
  definePhase('workers', [createWorkerUpdateTask({ skip, findBlockers: describeOtherChanges })]),
  definePhase('finish', [(input) => planRevisionDeletion(input, skip), renewPodServerCertificate, approveKubeletCsrs]),
];

/**
 * Renews certificates and installs them on the nodes, without any other file changes. Scheduled renewals must also work
 * after an upgrade of bootstrap that renders other files differently, and while the user is still editing the cluster
 * file.
 */
export async function renewOnNodes(run: Run, request: RolloutOfRenewal): Promise<AppliedRenewal> {
  const { renewal, onKey, showRenewed, chosen } = request;
  const opening = { ...request, rendering: { renewal, onKey, ...ONLY_CHOSEN }, onRendered: showRenewed };

  await using opened = await openSession(run, opening);
  const { connections } = opened;
  const pending = new Set<string>();
  const failed = new Map<string, BootstrapError>();
  const skip: SkipNode = (node, error) => {
    if (run.signal.aborted) throw error;
    if (!failed.has(node)) failed.set(node, error);
  };

  await run.step('reading the nodes', () =>
    readNodes(connections, chosen, skip, async (node) => {
      const { current } = await node.agent.facts(factsRequest(node));
      // a node without a current revision was never deployed, so it needs `apply`
      if (current === undefined) pending.add(node.name);
      // skips a worker whose records are unreadable; `beginChange` reads them too, but would fail for all nodes
      else if (node.node.role === 'worker') await readGenerationRecords([node]);
    }),
  );

  const deployed = [...chosen].filter((name) => !pending.has(name));
  // this is checked before the nodes are locked, because the locks would be the first files on these machines
  if (!deployed.length) throw notDeployed();

  const remaining = () => new Set(deployed.filter((name) => !failed.has(name)));
  await using change = await beginChange(run, opened, { ignored: new Set(failed.keys()) });
  const current = await withInstalledCertificates(run, opened, change.generations, opening);
  // the certificates are already renewed, so rendering again must not repeat that
  const renderWith = (known: RenderDirectoryOptions) => current.renderWith({ ...known, renewal: undefined });
  const resolved = await resolveEndpoints(run, { ...current, chosen, renderWith });
  // each node is to get its current files with only the certificates replaced. If the rendered files differ from these, it also
  // needs `apply`
  const fileSets = await readNodes(resolved.connections, remaining(), skip, async (node) => {
    const fileSet = (await renewedFiles(node)) ?? node.fileSet;
    if (!hasSameFiles(fileSet, node.fileSet)) pending.add(node.name);
    return fileSet;
  });

  const desired = { ...resolved, connections: withDesiredFiles(resolved.connections, fileSets) };
  const applied = await runTasks(run, { ...request, chosen: remaining() }, change, desired, renewalTasks(skip));

  const { names } = connections;
  return {
    ...applied,
    renewed: current.rendered,
    pending: names.filter((name) => pending.has(name)),
    failed: mapInOrderOf(names, failed),
  };
}

/** Reads the chosen nodes in parallel, and skips the workers for which that fails. */
async function readNodes<T>(
  { controlPlane, workers }: Connections,
  chosen: ReadonlySet<string>,
  skip: SkipNode,
  read: (node: ManagedNode) => Promise<T>,
): Promise<readonly T[]> {
  const nodes = [...controlPlane, ...workers].filter(({ name }) => chosen.has(name));
  const found = await mapConcurrent(nodes, (node) =>
    controlPlane.includes(node) ? read(node) : runOrSkip(node.name, skip, () => read(node)),
  );
  return found.filter((each) => each !== undefined);
}

const notDeployed = () =>
  new BootstrapError('usage', 'no node of this cluster runs yet, so no certificates were renewed on nodes', {
    hint: `${suggest('bootstrap apply')} starts the cluster`,
  });

/** @throws BootstrapError `refused` if a node would get more than certificates: missing files, or its first revision */
function rejectOtherChanges(plan: Plan): void {
  if (plan.mode === 'first-boot') throw notDeployed();

  const others = plansInFileOrder(plan).flatMap(({ node, changes }) =>
    changes.filter((change) => !isRenewal(change)).map(({ path }) => `  ${node}: ${path}`),
  );
  if (!others.length) return;

  const message = ['other files than certificates would change:', ...others].join('\n');
  const hint = `${suggest('bootstrap plan')} shows the changes; ${suggest('bootstrap apply')} applies all of them, with the new certificates`;
  throw new BootstrapError('refused', message, { hint });
}

function describeOtherChanges({ changes }: NodePlan): readonly string[] {
  const paths = changes.filter((change) => !isRenewal(change)).map(({ path }) => path);
  return paths.length
    ? [`other files than certificates would change (${listed(paths)}): run ${suggest('bootstrap apply')}`]
    : [];
}
