/** Reads the heartbeats of a kubelet: the renewals of its Lease in the API. `kubelet.ts` judges them. */

import type { Lease } from '../../kubernetes/api/objects.ts';
import { type Fact, toFact } from '../../util/fact.ts';
import { firstAnswer, type NodeClient } from '../connect/node-client.ts';
import { readLease } from '../state/node-objects.ts';
import { judgeKubelet, type KubeletVerdict } from './kubelet.ts';

export type LeaseFact = Fact<Lease | undefined>;

/** The Lease of a kubelet, from the first of these API servers that responds. */
export const readKubeletLease = (servers: readonly Pick<NodeClient, 'api'>[], node: string): Promise<LeaseFact> =>
  toFact(firstAnswer(servers, (api) => readLease(api, node, { seconds: 5 })));

/** Tracks the renewals of a Lease after a kubelet restart. The first time read may be the old process's, so only a later one counts. */
export interface HeartbeatTracker {
  /** The different times that were read, in their order; '' for a Lease that did not exist. */
  readonly times: ReadonlySet<string>;
  add(lease: LeaseFact): KubeletVerdict;
}

export function trackHeartbeats(): HeartbeatTracker {
  const times = new Set<string>();
  return {
    times,
    add(lease) {
      if (lease.isKnown) times.add(lease.value?.spec?.renewTime ?? '');
      const [earlierRenewal] = times;
      return judgeKubelet({ lease, earlierRenewal });
    },
  };
}
