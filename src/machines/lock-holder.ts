/** Identifies this process in the locks of nodes, and recognizes the locks of processes that have exited. */

import { randomBytes } from 'node:crypto';
import { isRunning, startTime, thisMachine } from '../util/lock.ts';

/** A process as recorded in the lock of a node. */
export interface Holder {
  /** `host~boot~pid-namespace~pid~start-time~random`; boot, namespace and start time are empty without /proc. */
  readonly token: string;
  /** Whether the token belongs to a process of this machine that has exited. */
  isDead(token: string): boolean;
}

/**
 * This process, according to /proc. The token identifies it, so that a later run on the same machine can take over its lock
 * immediately if the process has exited.
 * @param pid of a delivery script, which holds the lock between its calls of this program
 */
export function thisHolder(pid = process.pid): Holder {
  const machine = thisMachine();
  const ownHost = stripSeparators(machine.host);
  const ownBoot = stripSeparators(machine.boot);
  const ownNamespace = stripSeparators(machine.namespace);
  const parts = [ownHost, ownBoot, ownNamespace, String(pid), startTime(pid), randomBytes(6).toString('hex')];

  return {
    token: parts.join('~'),
    isDead(token: string): boolean {
      const [host, boot, namespace, other = '', started = ''] = token.split('~');
      // processes on other machines and in other containers are not visible
      if (host !== ownHost || !boot || boot !== ownBoot || namespace !== ownNamespace) return false;
      return /^\d+$/.test(other) && started !== '' && !isRunning(Number(other), started);
    },
  };
}

/** Removes characters that could separate fields. */
const stripSeparators = (text: string): string => text.replace(/[^A-Za-z0-9.-]/g, '');
