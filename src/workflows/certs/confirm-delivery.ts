import type { LiveView } from '../../health/certificates/live.ts';
import { markDelivered, type Undelivered } from '../../pki/records/undelivered.ts';
import { openPkiStore } from '../../pki/store.ts';
import { acquireLock } from '../../util/lock.ts';

/**
 * Whether a node was seen with its renewed certificates. Without SSH, only the served ones can be seen. They stand for the others,
 * because a node's files are delivered together.
 */
export function isDelivered(
  { node, certificates }: Undelivered,
  { agreements }: Pick<LiveView, 'agreements'>,
): boolean {
  const renewed = [...agreements].filter(([row]) => row.node === node && certificates.includes(row.name));
  const states = renewed.map(([, { node: onDisk, process: served }]) => {
    const isFileUnknown = onDisk === 'unseen' || onDisk === 'unreachable';
    return isFileUnknown ? served : onDisk;
  });

  const observed = states.filter((state) => state !== undefined && state !== 'silent');
  return observed.length > 0 && observed.every((state) => state === 'same' || state === 'newer');
}

/** @throws BootstrapError if the cluster directory is locked or cannot be written */
export async function recordDelivery(dir: string, nodes: readonly string[]): Promise<void> {
  const lock = acquireLock(dir, 'bootstrap certs check', new Date());
  await markDelivered(openPkiStore(dir), nodes).finally(() => lock.release());
}
