/**
 * In a rotation of the cluster CA, pods get the new CA through their volume with kube-root-ca.crt, after a delay. This
 * file finds out when they have it, because restarting a pod before then does not help.
 */

import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { currentRecord, type Journal, markTime, writeJournal } from '../../pki/rotation/journal.ts';
import type { CaPair } from '../../pki/trust/trust-bundles.ts';
import { readyApi } from '../../session/connections.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { type CheckResult, checkResult, waitFor } from '../../util/wait.ts';
import { caPair, type RotationContext } from './context.ts';
import { listNodesForRotation } from './findings.ts';

/**
 * Milliseconds after which every container that starts gets a changed kube-root-ca.crt. The kubelet updates the volumes of running pods
 * with each sync, which takes up to 90 s, and gives new pods its cached version.
 */
const POD_UPDATE_MS = 120_000;

const trustRecord = ({ records }: Journal) =>
  records.find(({ phase, proven }) => phase === 'trust' && proven !== undefined);

/** Since when every namespace has both CAs, in milliseconds since 1970. */
export function bothTrustedSince(journal: Journal): number {
  const record = trustRecord(journal);
  // `proven` is when the phase `trust` was verified. Without SSH (the steps were `printed`), that is too late, because the
  // user restarts clients before confirming the phase
  const sinceDelivery = record?.printed && record.podsUpdated;
  const since = sinceDelivery ?? record?.proven;
  return since === undefined ? 0 : Date.parse(since);
}

/** From when on every container that starts reads both CAs, in milliseconds since 1970. */
export function podsUpdatedAt(journal: Journal): number {
  const recorded = trustRecord(journal)?.podsUpdated;
  return recorded === undefined ? bothTrustedSince(journal) + POD_UPDATE_MS : Date.parse(recorded);
}

/**
 * Waits until the volumes of all pods contain both CAs, and records the time. If any node cannot be checked, nothing is recorded, and
 * `podsUpdatedAt` assumes the full `POD_UPDATE_MS`.
 */
export async function awaitPodCas(context: RotationContext): Promise<Journal> {
  const { run, journal, connections } = context;
  const pair = caPair(context, 'kubernetes');
  const deadline = podsUpdatedAt(journal);
  if (!pair || currentRecord(journal).podsUpdated || deadline <= Date.now()) return journal;

  const reader = { api: await readyApi(connections), signal: run.signal };
  const machines = new Map([...connections.controlPlane, ...connections.workers].map((node) => [node.nodeName, node]));
  const registered = (await listNodesForRotation(reader)).map(nameOf);
  if (!registered.every((name) => machines.has(name))) return journal;

  let pendingNodes = [...machines.values()].filter(({ nodeName }) => registered.includes(nodeName));
  let updatedAt = 0;
  const checkVolumes = async (): Promise<CheckResult> => {
    const results = await mapConcurrent(pendingNodes, (node) => casOn(node, pair), MACHINES_AT_ONCE);
    if (results.some(({ state }) => state === 'unknown')) return { kind: 'failed', pending: ['unknown'] };

    // the latest clock of all machines is used, because kubelets report the start of containers by the clocks of their nodes
    updatedAt = Math.max(updatedAt, Date.now(), ...results.map((each) => each.time));
    pendingNodes = pendingNodes.filter((_, i) => results[i]?.state === 'old');
    return checkResult(pendingNodes.map(({ name }) => name));
  };

  const onPending = (nodes: readonly string[]) =>
    run.waiting(`waiting for the kubelets to add the new CA to the volumes of their pods: ${listed(nodes)}`);
  const seconds = (deadline - Date.now()) / 1000;
  const pending = await waitFor(checkVolumes, { seconds, pauseMs: 2000, signal: run.signal, onPending });
  run.waiting('');

  // the time is rounded up, because the start times of containers have no fractions of seconds
  const nextSecond = Math.ceil((updatedAt + 1) / 1000) * 1000;
  if (pending.length || nextSecond >= deadline) return journal;
  return writeJournal(run.store, markTime(journal, 'podsUpdated', new Date(nextSecond)));
}

interface PodCas {
  /** `old`: a volume of at least one pod has only the old CA. */
  readonly state: 'old' | 'both' | 'unknown';
  /** By the clock of the node, in milliseconds since 1970. */
  readonly time: number;
}

async function casOn({ agent }: ManagedNode, { old, fresh }: CaPair): Promise<PodCas> {
  const linesOfKind = await agent.podCas(signatureLine(old), signatureLine(fresh)).catch(ignoreBootstrapError);
  if (!linesOfKind) return { state: 'unknown', time: 0 };

  const [timeLine] = linesOfKind('time');
  const time = Number(timeLine?.[0] ?? 0) * 1000;
  if (linesOfKind('old').length) return { state: 'old', time };
  if (linesOfKind('both').length) return { state: 'both', time };
  // no volume has a CA file: the kubelet may keep its pods in a different directory
  return { state: 'unknown', time };
}

/** A line by which a node can search files for this CA: the last full base64 line of the first certificate, which is unique to it. */
function signatureLine(pem: string): string {
  const [firstCertificate = ''] = pem.split('-----END');
  return firstCertificate.match(/^\S{64}$/gm)?.at(-1) ?? '-';
}
