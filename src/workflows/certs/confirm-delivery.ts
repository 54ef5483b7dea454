/**
 * After a renewal without `--apply`, the cluster directory records which nodes still lack their new certificates.
 * `certs check` removes a node from that record once it finds them there.
 */

import type { LiveView } from '../../health/certificates/live.ts';
import { markDelivered, type Undelivered } from '../../pki/records/undelivered.ts';
import { openPkiStore } from '../../pki/store.ts';
import { acquireLock } from '../../util/lock.ts';

/**
 * Whether a node has its renewed certificates. Without SSH, only the certificates that its servers present can be checked. If these are
 * renewed, the others are assumed to be too, because a node's files are delivered together.
 */
export function isDelivered(
  { node, certificates }: Undelivered,
  { agreements, served, notExtending }: Pick<LiveView, 'agreements' | 'served' | 'notExtending'>,
): boolean {
  // the node should extend its own certificates (spec.pki.extendOnNodes), but does not
  if (notExtending.some((each) => each.node === node)) return false;
  // a node that extends its own certificates needs no delivery
  if (served.some((each) => each.node === node && each.facts.isExtendable)) return true;

  const renewed = [...agreements].filter(([row]) => row.node === node && certificates.includes(row.name));
  const states = renewed.map(([, { node: onDisk, process: shown }]) => {
    const isFileUnknown = onDisk === 'unseen' || onDisk === 'unreachable';
    return isFileUnknown ? shown : onDisk;
  });

  // `silent`: the server did not respond
  const observed = states.filter((state) => state !== undefined && state !== 'silent');
  return observed.length > 0 && observed.every((state) => state === 'same' || state === 'newer');
}

/** @throws BootstrapError if the cluster directory is locked or cannot be written */
export async function recordDelivery(dir: string, nodes: readonly string[]): Promise<void> {
  const lock = acquireLock(dir, 'bootstrap certs check', new Date());
  await markDelivered(openPkiStore(dir), nodes).finally(() => lock.release());
}
