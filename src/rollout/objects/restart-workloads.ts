import { isMissing, isSuccess, messageOf, reasonOf } from '../../clients/api-client.ts';
import { type ObjectApi, patchObject, type RetryOptions, readObject, retryFor } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { PROXY_DAEMON_SET } from '../../health/checks/network/pods.ts';
import { rolloutOf, type Workload, type WorkloadObject } from '../../health/pods/workload-rollout.ts';
import type { ApiPath } from '../../kubernetes/api/objects.ts';
import { isCoreDns } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { isoSeconds } from '../../util/text.ts';
import { checkResult, type WaitOptions, waitFor } from '../../util/wait.ts';

/** Restarts Deployments, DaemonSets and StatefulSets, for example so that their pods read a new CA. */

/** The annotation that `kubectl rollout restart` sets. */
const RESTARTED_AT = 'kubectl.kubernetes.io/restartedAt';

/**
 * Restarts workloads like `kubectl rollout restart` and waits until their new pods are ready. Failures are only reported, because
 * these are the user's workloads.
 * @param options.since workloads that were restarted after this time are not restarted again, in milliseconds since 1970
 * @returns also workloads that could not be restarted or did not become ready in time; each entry starts with the name
 * @throws BootstrapError `failed` if interrupted or a workload cannot be read; ProbeError if the kube-apiserver does not respond
 */
export async function restartWorkloads(
  api: ObjectApi,
  workloads: readonly Workload[],
  options: WaitOptions & { readonly since: number },
): Promise<{ readonly restarted: readonly Workload[]; readonly unready: readonly string[] }> {
  const retry = retryFor(30, options.signal);
  const restarted: Workload[] = [];
  const unready: string[] = [];

  const restartAll = async (some: readonly Workload[]) => {
    const outcomes = await mapConcurrent(some, (workload) => restart(api, workload, options.since, retry));
    restarted.push(...some.filter((_, i) => outcomes[i] === 'restarted'));
    unready.push(...outcomes.filter((outcome) => outcome !== 'restarted' && outcome !== 'gone'));
  };

  const awaitRestarted = async (isSelected: (workload: Workload) => boolean) => {
    const pending = await waitForRollouts(api, restarted.filter(isSelected), options);
    unready.push(...pending);
  };

  await restartAll(workloads.filter((each) => !isCoreDns(each)));
  // CoreDNS restarts last: while kube-proxy restarts on a node, that node still sends DNS queries to the old CoreDNS pods
  await awaitRestarted(isProxy);
  await restartAll(workloads.filter(isCoreDns));
  await awaitRestarted((each) => !isProxy(each));
  return { restarted, unready };
}

const isProxy = (workload: Workload): boolean => pathOf(workload) === PROXY_DAEMON_SET;

/** Returns `restarted`, `gone`, or the reason for the failure. */
async function restart(api: ObjectApi, workload: Workload, since: number, retry: RetryOptions) {
  const found = await readObject(api, pathOf(workload), workloadLabel(workload), retry);
  if (!found) return 'gone';

  const restartedAt = Date.parse(found.spec?.template?.metadata?.annotations?.[RESTARTED_AT] ?? '');
  if (restartedAt >= since) return 'restarted';

  const metadata = { annotations: { [RESTARTED_AT]: isoSeconds(Date.now()) } };
  const response = await patchObject(api, pathOf(workload), { spec: { template: { metadata } } }, retry);
  if (isSuccess(response)) return 'restarted';
  if (isMissing(response)) return 'gone';
  return `${workloadLabel(workload)} cannot be restarted (${reasonOf(response)}): ${messageOf(response)}`;
}

async function waitForRollouts(api: ObjectApi, workloads: readonly Workload[], options: WaitOptions) {
  const waiting = new Set(workloads);
  const stuck: string[] = [];

  const checkRollout = async (workload: Workload) => {
    const name = workloadLabel(workload);
    const found = await readObject(api, pathOf(workload), name, retryFor(30, options.signal));
    const state = rolloutOf(workload.kind, found);
    if (state.kind === 'pending') return [`${name} ${state.pending.join('; ')}`];
    waiting.delete(workload);
    if (state.kind === 'failed') stuck.push(`${name} ${state.pending.join('; ')}`);
    return [];
  };

  const checkWaiting = async () => checkResult((await mapConcurrent([...waiting], checkRollout)).flat());
  const pending = await waitFor(checkWaiting, { watch: watchObjects(api, workloads.map(pathOf)), ...options });
  return [...stuck, ...pending];
}

const pathOf = ({ kind, namespace, name }: Workload): ApiPath<WorkloadObject> =>
  `/apis/apps/v1/namespaces/${encodeURIComponent(namespace)}/${kind.toLowerCase()}s/${encodeURIComponent(name)}`;

/** `Deployment apps/web`. */
export const workloadLabel = ({ kind, namespace, name }: Record<keyof Workload, string>): string =>
  `${kind} ${namespace}/${name}`;
