import type { ApiClient } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { diagnose } from '../../../health/causes/diagnose.ts';
import { AUTHENTICATION, findRemovedInApi, hasRotated, type RemovedInApi } from '../../../health/certificates/held.ts';
import { removedInApiFindings } from '../../../health/checks/status/certificates.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { type ClusterTrust, readClusterTrust } from '../../../pki/trust/retired.ts';
import { hasSameKey } from '../../../pki/x509/certificate.ts';
import { removeFromAuthentication } from '../../../rollout/objects/wait-for-trust.ts';
import { planChanges } from '../../../rollout/plan/has-changes.ts';
import type { ObjectChange } from '../../../rollout/plan/types.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { pendingLine } from '../../../util/failed-check.ts';
import { scaled } from '../../../util/timeouts.ts';
import { openApiWithObjectLock } from '../objects/api-objects.ts';
import { defineApiTask } from '../task.ts';

/**
 * The task that removes retired CAs (those that a rotation has replaced) from the ConfigMap that aggregated API servers
 * trust.
 */

const OBJECT = `ConfigMap kube-system/${AUTHENTICATION}`;

/**
 * A restored snapshot, or a machine that was reverted to an old image, can bring a retired CA back into the ConfigMap. This task
 * removes it again. It runs after the control-plane nodes are updated, because an API server that still has the CA would add it
 * again.
 */
export const removeRetiredCas = defineApiTask(async (input) => {
  const { cluster } = input.config;
  const trust = readClusterTrust(openPlainStore(input.workspace.dir));
  // a read-only user may not read the ConfigMap
  const isHidden = input.access === 'read-only' && input.isReader;
  if (isHidden || !hasRotated(trust) || !input.read.desiredObjects()) return undefined;

  const found = (input.api && (await findRemovedInApi(input.api, cluster, trust).catch(ignoreProbeError))) ?? [];
  warnOfUnrecorded(input, found);
  const fields = [...new Set(found.filter(isRemovable).map(({ place }) => `data.${place}`))];
  const change: ObjectChange = { kind: 'change', object: OBJECT, fields };

  return {
    objects: fields.length ? [change] : [],
    notes: fields.length ? [`${OBJECT} trusts a CA that a rotation has removed; only that CA is removed from it`] : [],
    step: 'checking the API for removed CAs',
    // It also runs with any other change over SSH: the API may have been down during planning, or the API server of a reverted
    // machine may add its CAs before it is updated.
    when: (plan) => fields.length > 0 || (input.access === 'ssh' && planChanges(plan)),
    run: async ({ run, results }) => {
      const removed = await removeRetiredFromApi(run, await openApiWithObjectLock(input), cluster, trust);
      if (removed.some(isRemovable)) results.objects.push(OBJECT);
    },
  };
});

const isRemovable = ({ object, origin }: RemovedInApi): boolean => object === AUTHENTICATION && origin === 'retired';

/**
 * Warns of the CAs in the ConfigMap that the cluster does not trust, but that are not recorded as retired. They are kept,
 * because a user may have added them.
 */
export function warnOfUnrecorded({ warn }: Pick<Run, 'warn'>, found: readonly RemovedInApi[]): void {
  const unrecorded = found.filter((each) => each.object === AUTHENTICATION && !isRemovable(each));
  for (const { message, hint } of diagnose(removedInApiFindings(unrecorded))) warn(message, hint);
}

/**
 * Removes the retired CAs from the ConfigMap for aggregated API servers.
 * @returns all removed CAs that the API had before
 * @throws BootstrapError if that fails
 */
export async function removeRetiredFromApi(
  { signal, onEvent }: Pick<Run, 'signal' | 'onEvent'>,
  api: Pick<ApiClient, 'what' | 'request' | 'get'>,
  cluster: Cluster,
  trust: ClusterTrust,
): Promise<readonly RemovedInApi[]> {
  const found = await findRemovedInApi(api, cluster, trust);
  const retired = found.filter(isRemovable);
  if (!retired.length) return found;

  const pending = await removeFromAuthentication(
    api,
    (ca, name) => retired.some(({ authority, certificate }) => authority === name && hasSameKey(ca, certificate)),
    { seconds: scaled(30), signal },
  );
  if (pending.length)
    throw new BootstrapError('failed', pendingLine(pending), {
      hint: `${suggest('bootstrap status')} shows whether a control-plane node still has that CA. Then run ${suggest('bootstrap apply')} for all nodes`,
    });

  onEvent({ kind: 'object', object: OBJECT, what: 'no longer trusts a CA that a rotation has removed' });
  return found;
}
