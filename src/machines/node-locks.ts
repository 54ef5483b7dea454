import type { NodeAgent } from './agent.ts';

/** Milliseconds between renewals; a lock expires after three minutes without one (LEASE_SECONDS). */
const RENEWAL_MS = 15_000;

/**
 * Holds the locks of all these nodes until the result is disposed. If a lock is lost in the meantime, the next change on that node
 * fails.
 * @throws BootstrapError `locked` if a different run has one of the locks; those already acquired are released
 */
export async function lockNodes(
  nodes: readonly { readonly agent: NodeAgent }[],
  who: string,
): Promise<AsyncDisposable> {
  await using resources = new AsyncDisposableStack();
  const held: NodeAgent[] = [];
  // renew while still acquiring: with hundreds of nodes, the first lock would expire before the last one is acquired
  const timer = setInterval(() => void Promise.allSettled(held.map((agent) => agent.keepLock())), RENEWAL_MS);

  resources.defer(async () => {
    clearInterval(timer);
    await Promise.allSettled(held.map((agent) => agent.unlock()));
  });

  // sorted by name, so that two runs cannot deadlock
  for (const { agent } of nodes.toSorted((a, b) => (a.agent.node < b.agent.node ? -1 : 1))) {
    // added first, because a lock can be acquired although the response was lost; releasing another run's lock does nothing
    held.push(agent);
    await agent.lock(who);
  }
  return resources.move();
}
