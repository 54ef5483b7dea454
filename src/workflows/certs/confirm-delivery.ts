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
  const seen = [...agreements]
    .filter(([row]) => row.node === node && certificates.includes(row.name))
    .map(([, found]) => (found.node === 'unseen' || found.node === 'unreachable' ? found.process : found.node))
    .filter((found) => found !== undefined && found !== 'silent');
  return seen.length > 0 && seen.every((found) => found === 'same' || found === 'newer');
}

/** @throws BootstrapError if the cluster directory is locked or cannot be written */
export async function recordDelivery(dir: string, nodes: readonly string[]): Promise<void> {
  const lock = acquireLock(dir, 'bootstrap certs check', new Date());
  await markDelivered(openPkiStore(dir), nodes).finally(() => lock.release());
}
