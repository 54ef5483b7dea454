import { retryFor } from '../../clients/api-retry.ts';
import { hasKubeVip } from '../../config/cluster.ts';
import { CLUSTER_INFO, PROXY_CONFIG } from '../../health/endpoints/clients.ts';
import { rejectUnknownEndpoint, type SeenApi } from '../../health/find-api.ts';
import { type RenderedDirectory, renderInMemory } from '../../operation/cluster-directory.ts';
import type { FailureReport } from '../../operation/connections.ts';
import { withDirectApiChange } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { kubeVipRights } from '../../render/kube-vip.ts';
import { balancerRejections, networkRejections } from '../../rollout/changes/network.ts';
import { rejectAll } from '../../rollout/changes/reject-changes.ts';
import { applyObjects, keptWarning } from '../../rollout/objects/apply-objects.ts';
import { diffObjects } from '../../rollout/objects/diff-objects.ts';
import { notRegistered } from '../../rollout/objects/mark-nodes.ts';
import { planAddons } from '../../rollout/objects/plan-addons.ts';
import type { ObjectChange } from '../../rollout/plan/types.ts';
import { pause } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { deliverAddons, desiredAddons } from './addons.ts';
import { deliverObjects, objectsOf } from './api-objects.ts';
import type { ApplyRequest } from './run-tasks.ts';

export interface ApplyObjectsRequest extends Pick<ApplyRequest, 'space' | 'loaded' | 'confirm'> {
  readonly dryRun: boolean;
  /** Seconds for an API to become ready and all control-plane nodes to register, and then for each addon; 0 = check only once. */
  readonly seconds: number;
  readonly showRendered: (rendered: RenderedDirectory) => void;
  readonly show: (planned: PlannedObjects) => void;
  /** @throws to stop waiting */
  readonly waitingForApi: (seen: readonly SeenApi[], secondsLeft: number) => void;
  readonly waitingForNodes: (nodes: readonly string[]) => void;
}

/** Milliseconds for a control-plane node to take over the virtual IP address. */
const HOLD_MS = 15_000;

export interface PlannedObjects {
  readonly changes: readonly ObjectChange[];
  /** Control-plane nodes that have not registered yet. They get their labels and taints afterwards. */
  readonly unregistered: readonly string[];
}

/**
 * Applies the API objects directly over TLS, for control-plane nodes that were set up by user-data. The caller must hold the lock
 * of the cluster directory, except for a dry run.
 * @returns also the created or changed objects, and control-plane nodes that did not register in time
 */
export async function applyOnlyObjects(run: Run, request: ApplyObjectsRequest) {
  const { space, loaded, dryRun, seconds } = request;
  const { cluster } = loaded;
  const { signal } = run;
  // a dry run, so that the cluster directory does not change: machines may have been started with its current files
  const { rendered } = await run.step('rendering', () => renderInMemory({ space, loaded }));
  request.showRendered(rendered);
  const end = performance.now() + seconds * 1000;
  return withDirectApiChange(run, { ...request, rendered }, async (api, record) => {
    const registerRetry = retryFor(Math.max(0, (end - performance.now()) / 1000), signal);
    rejectAll([
      ...(await networkRejections(api, cluster.networking)),
      ...(cluster.loadBalancer.type === 'local' ? await balancerRejections(api, []) : []),
    ]);
    const wanted = objectsOf(loaded, rendered);
    const desired = await desiredAddons(loaded, wanted.objects);
    const { kept, ...planned } = await run.step('comparing the API objects', async () => {
      const found = await diffObjects(api, wanted, { retry: retryFor(30, signal) });
      const ofAddons = await planAddons(api, loaded, wanted.objects, { warn: run.warn });
      return { ...found, changes: [...found.changes, ...ofAddons], unregistered: found.unregistered.sort() };
    });
    const { changes } = planned;
    if (dryRun || !objectsChange(planned)) {
      run.onEvent({ kind: 'diagnostics', diagnostics: kept.map(keptWarning) });
      return { planned, objects: [], unregistered: planned.unregistered };
    }
    request.show(planned);
    const isHeld = hasKubeVip(cluster);
    const isMoving = changes.some(
      ({ kind, object, fields }) =>
        kind === 'change' &&
        (object === CLUSTER_INFO ||
          // changes from the node's own HAProxy back to the endpoint, which was checked above
          (object === PROXY_CONFIG &&
            cluster.loadBalancer.type !== 'local' &&
            fields.some((field) => field.includes('kubeconfig.conf')))),
    );
    if (isMoving && !isHeld) await rejectUnknownEndpoint(cluster, signal);
    await request.confirm();
    if (isMoving && isHeld) {
      // kube-vip takes over the address some seconds after it gets its permissions
      await applyObjects(api, { objects: kubeVipRights(wanted.objects), nodes: [] }, { signal });
      await pause(HOLD_MS, signal);
      await rejectUnknownEndpoint(cluster, signal);
    }
    const objects: string[] = [];
    let reportFailure: FailureReport | undefined;
    const onFailure = (report: FailureReport | undefined) => {
      reportFailure = report;
    };
    const deliver = async () => {
      const applied = await run.step('API objects', () =>
        deliverObjects(run, api, wanted, { registerRetry, onWaiting: request.waitingForNodes }).catch((error) => {
          const hint = 'applied objects are kept; run the same command again to resume';
          throw signal.aborted ? new BootstrapError('failed', 'interrupted', { hint }) : error;
        }),
      );
      objects.push(...applied.changed);
      objects.push(...(await run.step('addons', () => deliverAddons(run, api, { ...desired, changes }, seconds))));
      return applied.unregistered;
    };
    const unregistered = await record(deliver, { changes: () => ({ objects: objects.length }), onFailure });
    // the command prints its result first, and then fails
    if (unregistered.length) await reportFailure?.(notRegistered(unregistered, seconds));
    return { planned, objects, unregistered };
  });
}

export const objectsChange = ({ changes, unregistered }: PlannedObjects): boolean =>
  changes.length + unregistered.length > 0;
