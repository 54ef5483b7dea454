/**
 * Finds out whether a machine that `nodes replace --group` (see replace.ts) has removed is really gone.
 *
 * The Node of a machine is deleted before the program runs: a kubelet sets its labels only if it creates the Node, and
 * the new machine may have the same name. But a running kubelet never registers again (kubernetes#71398). So the record
 * keeps a copy of the Node, and the kubelet's Lease shows whether the machine still runs.
 */

import { isMissing, isSuccess, listPodsOn } from '../../../clients/api-client.ts';
import { deleteObject, rejection, requestWithRetry, retryFor } from '../../../clients/api-retry.ts';
import { leasePath, listNodes, readLease, readNode } from '../../../health/state/node-objects.ts';
import type { Removal } from '../../../health/state/pool-record.ts';
import { hasStoppedReporting } from '../../../health/state/through-api.ts';
import { fullName, nameOf } from '../../../kubernetes/api/manifest.ts';
import type { Lease, Node } from '../../../kubernetes/api/objects.ts';
import { controllerOf, isReady, namespaceOf, PATHS, uidOf } from '../../../kubernetes/api/objects.ts';
import { removeNodeWithUid, setTaint } from '../../../rollout/drain.ts';
import { mapConcurrent, pause } from '../../../util/concurrency.ts';
import type { Json } from '../../../util/json.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { type PoolContext, readingApi, readWorkers } from './context.ts';
import { isSameMachine } from './decide.ts';

const LEASE_NAMESPACE = 'kube-node-lease';
/** The kubelet's default. It renews its Lease four times in this period. */
const LEASE_SECONDS = 40;

const durationOf = (lease: Lease | undefined) => lease?.spec?.leaseDurationSeconds ?? LEASE_SECONDS;

/** What is needed to create this Node again. */
export function copyOf({ metadata, spec = {}, status }: Node): Node {
  const { name = '', labels = {}, annotations = {} } = metadata ?? {};
  const { images: _images, volumesAttached: _attached, volumesInUse: _used, ...rest } = status ?? {};
  return { metadata: { name, labels, annotations }, spec, status: rest };
}

/** A kubelet creates its Lease just after its Node. */
export async function awaitLease(context: PoolContext, name: string): Promise<void> {
  const checkLease = async () =>
    checkResult((await readLease(readingApi(context), name)) ? [] : [`the Lease of ${name}`]);
  await waitFor(checkLease, { seconds: scaled(3), signal: context.run.signal });
}

/** Deletes a Node and the pods of its DaemonSets, which a new machine with its name would inherit. Its Lease is kept. */
export async function deleteNode(context: PoolContext, { name, uid }: Pick<Removal, 'name' | 'uid'>): Promise<void> {
  const { api, run } = context;
  // Kubernetes would delete the Lease with its owner, the Node. But a Lease without any owner is only renewed while the
  // Node exists. So the namespace becomes its owner
  const namespace = await readingApi(context).get(PATHS.namespaces.named(LEASE_NAMESPACE));
  await setLeaseOwners(context, name, [
    { apiVersion: 'v1', kind: 'Namespace', name: LEASE_NAMESPACE, uid: uidOf(namespace ?? {}) },
  ]);

  const pods = await listPodsOn(readingApi(context), name, run.signal);
  await removeNodeWithUid(api, name, uid, run.signal);
  const ofDaemonSets = pods.filter((pod) => controllerOf(pod)?.kind === 'DaemonSet');
  await mapConcurrent(ofDaemonSets, (pod) => {
    const path = PATHS.pods.named(namespaceOf(pod), nameOf(pod));
    return deleteObject(api, path, `the pod ${fullName(pod)}`, retryFor(30, run.signal), { gracePeriodSeconds: 0 });
  });
}

async function setLeaseOwners({ api, run }: PoolContext, name: string, ownerReferences: Json): Promise<void> {
  const request = { body: { metadata: { ownerReferences } }, contentType: 'application/merge-patch+json' };
  const answer = await requestWithRetry(api, 'PATCH', leasePath(name), request, retryFor(30, run.signal));
  if (!isSuccess(answer) && !isMissing(answer)) throw rejection(answer, `change the Lease of ${name}`);
}

/** Returns the Lease to the kubelet that has this name now, or deletes it. */
export async function releaseLease(context: PoolContext, name: string): Promise<void> {
  const { api, run } = context;
  if (await readNode(readingApi(context), name)) return setLeaseOwners(context, name, null);
  await deleteObject(api, leasePath(name), `the Lease of ${name}`, retryFor(30, run.signal));
}

/**
 * Checks that the kubelet renews its Lease without its Node. Otherwise an expired Lease would not show that the machine has stopped.
 * @returns when the kubelet renews it: `always`, at most `with-node`, or `never` because it had already stopped reporting
 */
export async function testLease(
  context: PoolContext,
  { name, node }: Removal,
): Promise<NonNullable<Removal['renews']>> {
  const first = await readLease(readingApi(context), name);
  if (!first || !node || hasStoppedReporting(node)) return 'never';

  const checkLease = async () => {
    const lease = await readLease(readingApi(context), name);
    const isRenewed = lease && lease.spec?.renewTime !== first.spec?.renewTime;
    return checkResult(isRenewed ? [] : [`the Lease of ${name}`]);
  };
  const pending = await waitFor(checkLease, { seconds: durationOf(first) / 2, signal: context.run.signal });
  return pending.length ? 'with-node' : 'always';
}

const POLL_MS = 500;
/**
 * This many renewals of the Lease show that the old machine still runs. Fewer do not: a cloud takes a while to stop a
 * machine, and a new machine of the same name may renew the Lease just before it registers.
 */
const RENEWALS = 4;

interface WaitLimits {
  /** How long the machine may keep running. */
  readonly seconds: number;
  /** False while a Node with its name may still turn out to be the old machine. */
  readonly isSettled: () => boolean;
}

/** Whether the machine keeps renewing its Lease. False once the Lease has expired, or another machine has its name. */
export async function keepsRenewing(context: PoolContext, removal: Removal, limits?: WaitLimits): Promise<boolean> {
  const { seconds = 0, isSettled = () => true } = limits ?? {};
  const { signal } = context.run;
  const api = readingApi(context);
  const deadline = performance.now() + seconds * 1000;
  let last = await readLease(api, removal.name);
  let renewals = 0;

  // polls are counted instead of time, because the kubelet cannot renew while the API is down
  for (let silentPolls = 0; silentPolls * POLL_MS < durationOf(last) * 1000; silentPolls++) {
    const lease = await readLease(api, removal.name);
    if (lease && lease.spec?.renewTime !== last?.spec?.renewTime) {
      renewals++;
      silentPolls = 0;
      last = lease;
    }

    const node = await readNode(api, removal.name);
    const isTaken =
      node &&
      !isSameMachine(removal, { name: removal.name, uid: uidOf(node), bootID: node.status?.nodeInfo?.bootID ?? '' });
    if (isTaken && isSettled()) return false;
    // the time is up, and the Lease was renewed in this very poll
    if (!isTaken && !silentPolls && renewals >= RENEWALS && performance.now() >= deadline) return true;
    await pause(POLL_MS, signal);
  }
  return false;
}

/**
 * Whether the old machine still runs, for a kubelet that renews its Lease only while its Node exists. Creates that Node
 * again, cordoned, and deletes it if the Lease is not renewed.
 */
export async function renewsWithNode(context: PoolContext, removal: Removal, seconds = 0): Promise<boolean> {
  const uid = await createNode(context, removal);
  if (uid === undefined) return false;

  const probed = { ...removal, uid };
  if (await keepsRenewing(context, probed, { seconds, isSettled: () => true })) return true;
  const isUntouched = (await readWorkers(context)).some((each) => each.uid === uid && each.bootID === removal.bootID);
  if (isUntouched) await deleteNode(context, probed);
  return false;
}

/**
 * Creates the Node of a removed machine again, with the cordon and the taint of its drain.
 * @returns its UID; undefined if another machine has its name or its pod range now
 */
export async function createNode(context: PoolContext, removal: Removal): Promise<string | undefined> {
  const { api, run } = context;
  const { name, node } = removal;
  const existing = (await readWorkers(context)).find((each) => each.name === name);
  if (existing || !node) return existing && isSameMachine(removal, existing) ? existing.uid : undefined;

  const ranges = node.spec?.podCIDRs ?? [];
  const others = await listNodes(readingApi(context));
  if (others.some(({ spec }) => spec?.podCIDRs?.some((range) => ranges.includes(range)))) return undefined;

  const answer = await requestWithRetry(api, 'POST', PATHS.nodes.all, { body: node }, retryFor(30, run.signal));
  if (!isSuccess(answer) && answer.status !== 409) throw rejection(answer, `create the node ${name} again`);

  const created = await readNode(readingApi(context), name);
  if (!created || created.status?.nodeInfo?.bootID !== node.status?.nodeInfo?.bootID) return undefined;

  // the API server gives this taint to each new Node
  const taint = { key: 'node.kubernetes.io/not-ready' };
  if (isReady(node)) await setTaint(api, { name, uid: uidOf(created) }, taint, false, run.signal);
  return uidOf(created);
}
