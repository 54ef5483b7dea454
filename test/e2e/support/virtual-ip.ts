import type { Outage } from '../programs/outage.ts';
import { NAMES } from './cluster.ts';
import { tryRig } from './rig.ts';
import { startProgram } from './test-clients.ts';

/** A virtual IP address, which the load balancer assigns to one of the control-plane nodes. */
export const ADDRESS = '10.99.0.20';

/** Returns the control-plane nodes that have this address. */
export async function nodesWithAddress(): Promise<readonly string[]> {
  const found = await Promise.all(
    NAMES.map(async (node) => {
      const { stdout } = await tryRig('exec', node, 'ip', '-o', 'address', 'show');
      return stdout.includes(`${ADDRESS}/`) ? [node] : [];
    }),
  );
  return found.flat();
}

/** Returns the longest outage from the start of the work until the first response after it. */
export async function longestOutage(port: number, work: () => Promise<unknown>): Promise<Outage> {
  const client = await startProgram<Outage>('outage', `https://${ADDRESS}:${port}/readyz`);
  try {
    await work();
    return await client.found();
  } finally {
    client.stop();
  }
}

/** Returns the longest outage when a machine loses power, including the ten seconds afterwards, when it is detected. */
export const outageAfter = (port: number, cut: () => Promise<unknown>): Promise<Outage> =>
  longestOutage(port, async () => {
    await cut();
    await new Promise((resolve) => setTimeout(resolve, 10_000));
  });
