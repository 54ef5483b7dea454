import { factsRequest, type ManagedNode } from '../../health/managed-node.ts';
import {
  type ClusterDirectory,
  type RenderDirectoryOptions,
  type RenderedDirectory,
  renderClusterDirectory,
} from '../../operation/cluster-directory.ts';
import { type Connections, withDesiredFiles } from '../../operation/connections.ts';
import type { NodeSelection } from '../../operation/nodes.ts';
import { beginChange, withCluster } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import type { Renewal } from '../../pki/assess.ts';
import { plansInFileOrder } from '../../rollout/plan/has-changes.ts';
import type { FileChange, Plan } from '../../rollout/plan/types.ts';
import { hasSameFiles, isOfPki, renewedFiles } from '../../rollout/renewed-files.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { resolveEndpoints } from '../apply/endpoints.ts';
import { prePullPodImages } from '../apply/images.ts';
import { approveRenewals } from '../apply/kubelet-certificates.ts';
import {
  recordGeneration,
  rejectPartialFirstBoot,
  takeEtcdSnapshot,
  updateControlPlaneFiles,
  updateWorkerNodes,
} from '../apply/node-tasks.ts';
import { deleteUntrustedRevisions } from '../apply/old-revisions.ts';
import { renewServerCertificate } from '../apply/published-pods.ts';
import { type Applied, type ApplyRequest, runTasks } from '../apply/run-tasks.ts';
import type { TaskList } from '../apply/task.ts';

interface RenewalRequest extends ClusterDirectory, Pick<RenderDirectoryOptions, 'dryRun' | 'onKey'> {
  readonly renewal: Renewal;
}

/**
 * Renews certificates and renders all files that contain them, without changing any machine. The caller must hold the lock of the
 * cluster directory.
 */
export const renewCertificates = ({ space, loaded, ...options }: RenewalRequest): Promise<RenderedDirectory> =>
  renderClusterDirectory(space, loaded, { ...options, ...ONLY_CHOSEN });

/** Does not renew other certificates that expire soon. Every rendering command renews those that no longer match the configuration. */
const ONLY_CHOSEN = { renewBefore: 0 };

interface RolloutOfRenewal extends RenewalRequest, Omit<ApplyRequest, 'check' | 'onConfirmed'>, NodeSelection {
  readonly showRenewed: (renewed: RenderedDirectory) => void;
}

export interface AppliedRenewal extends Applied {
  readonly renewed: RenderedDirectory;
  /** Nodes on which `bootstrap apply` would change more than certificates. */
  readonly pending: readonly string[];
}

/** What `certs renew --apply` does, in this order. */
const RENEW: TaskList = [
  () => ({ check: rejectOtherChanges }),
  rejectPartialFirstBoot,
  prePullPodImages,
  recordGeneration,
  takeEtcdSnapshot,
  updateControlPlaneFiles,
  updateWorkerNodes,
  deleteUntrustedRevisions,
  renewServerCertificate,
  approveRenewals,
];

/**
 * Renews certificates and installs only them on the nodes. A timer must be able to do this after an upgrade of bootstrap that
 * renders other files differently, and while the user is still editing the cluster file.
 */
export async function renewOnNodes(run: Run, request: RolloutOfRenewal): Promise<AppliedRenewal> {
  const { renewal, onKey, showRenewed, chosen } = request;
  const opening = { ...request, rendering: { renewal, onKey, ...ONLY_CHOSEN }, onRendered: showRenewed };
  return withCluster(run, opening, async (opened) => {
    const { connections, rendered: renewed } = opened;
    const pending = new Set<string>();
    await run.step('reading the nodes', () =>
      mapConcurrent(managed(connections, chosen), async (node) => {
        const { current } = await node.agent.facts(factsRequest(node));
        if (current === undefined) pending.add(node.name);
      }),
    );
    const deployed = new Set([...chosen].filter((name) => !pending.has(name)));
    // before the locks, which would be the first files on these machines
    if (!deployed.size) throw notDeployed();
    return beginChange(run, opened, {}, async (change) => {
      const renderWith = (known: RenderDirectoryOptions) => opened.renderWith({ ...known, renewal: undefined });
      const resolved = await resolveEndpoints(run, { ...opened, chosen, renderWith });
      const fileSets = await mapConcurrent(managed(resolved.connections, deployed), async (node) => {
        const fileSet = (await renewedFiles(node)) ?? node.fileSet;
        if (!hasSameFiles(fileSet, node.fileSet)) pending.add(node.name);
        return fileSet;
      });
      const desired = { ...resolved, connections: withDesiredFiles(resolved.connections, fileSets) };
      const applied = await runTasks(run, { ...request, chosen: deployed }, change, desired, RENEW);
      return { ...applied, renewed, pending: connections.names.filter((name) => pending.has(name)) };
    });
  });
}

const managed = ({ controlPlane, workers }: Connections, chosen: ReadonlySet<string>): readonly ManagedNode[] =>
  [...controlPlane, ...workers].filter(({ name }) => chosen.has(name));

const notDeployed = () =>
  new BootstrapError('usage', 'no node of this cluster runs yet, so no certificates were renewed on nodes', {
    hint: '`bootstrap apply` starts the cluster',
  });

/** @throws BootstrapError `refused` if a node would get more than certificates: missing files, or its first revision */
function rejectOtherChanges(plan: Plan): void {
  if (plan.mode === 'first-boot') throw notDeployed();
  const others = plansInFileOrder(plan).flatMap(({ node, changes }) =>
    changes.filter((change) => !isRenewal(change)).map(({ path }) => `  ${node}: ${path}`),
  );
  if (!others.length) return;
  const message = ['other files than certificates would change:', ...others].join('\n');
  const hint = '`bootstrap plan` shows the changes; `bootstrap apply` applies all of them, with the new certificates';
  throw new BootstrapError('refused', message, { hint });
}

/** A manifest also changes if its pod must restart for a new certificate. */
const isRenewal = ({ kind, path, effect, rewritten, diff }: FileChange): boolean =>
  kind !== 'remove' && (!rewritten || isOfPki(path) || (effect.kind === 'manifest' && diff === ''));
