import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { quorumOf } from '../../../src/health/etcd/quorum.ts';
import type { FileEffect } from '../../../src/node-files/node-files.ts';
import { type Expired, NONE_EXPIRED } from '../../../src/rollout/plan/expired.ts';
import { modeOf as modeOfPlans } from '../../../src/rollout/plan/mode.ts';
import {
  type EtcdSeen,
  type NodeSituation,
  orderNodes,
  predictQuorum,
  type Situation,
} from '../../../src/rollout/plan/order.ts';
import type { NodePlan, PodChange } from '../../../src/rollout/plan/types.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { CHANGE, planNothing } from '../../support/control-plane-fixtures.ts';
import { membersSeen } from '../../support/plan-fixtures.ts';

interface NodeOptions {
  readonly data?: boolean;
  readonly current?: number | undefined;
  readonly active?: string;
  readonly underWay?: boolean;
  /** An etcd server or peer certificate has expired, or another one. */
  readonly expired?: 'etcd' | 'other';
  /** So have these CAs. */
  readonly authorities?: Expired['authorities'];
  /** The desired certificate has expired too. */
  readonly wanted?: boolean;
}

const expiredOf = ({ expired, wanted, authorities }: NodeOptions): Expired => {
  const path = `/etc/kubernetes/pki/${expired === 'etcd' ? 'etcd/server' : 'scheduler/client'}.crt`;
  return {
    ...NONE_EXPIRED,
    certificates: expired ? [{ path, notAfter: 0 }] : [],
    etcd: expired === 'etcd',
    wanted: wanted ? [path] : [],
    ...(authorities && { authorities }),
  };
};

const node = (
  name: string,
  { data = true, current = 1, active = 'active', underWay, ...certificates }: NodeOptions = {},
) =>
  ({
    node: name,
    facts: {
      kubelet: { active, enabled: 'enabled' },
      etcdData: data ? ['/var/lib/etcd'] : [],
      revisions: [],
      current: current || undefined,
      transaction: underWay ? { state: 'placed', to: 1, digest: '', from: 0 } : undefined,
      restore: undefined,
    },
    expired: expiredOf(certificates),
  }) satisfies NodeSituation;

const situation = (
  nodes: readonly NodeSituation[],
  seen: EtcdSeen | undefined,
  apis: readonly string[] = [],
): Situation => ({
  nodes,
  etcd: seen,
  readyApis: new Set(apis),
});

const NAMES = ['cp1', 'cp2', 'cp3'] as const;
const three = (...options: readonly NodeOptions[]) => NAMES.map((name, i) => node(name, options[i]));
const modeOf = (seen: Situation, ...plans: readonly NodePlan[]) => modeOfPlans(seen, plans);
const refusal = (seen: Situation, ...plans: readonly NodePlan[]): BootstrapError => {
  try {
    throw new Error(`it was not refused, but ${modeOf(seen, ...plans)}`);
  } catch (error) {
    if (error instanceof BootstrapError) return error;
    throw error;
  }
};

describe('the rollout mode', () => {
  const withoutNodeName = { data: false, current: 0 };
  const begun = { current: 0, underWay: true };

  test('is a first boot if no node has etcd data', () => {
    expect(modeOf(situation(three(withoutNodeName, withoutNodeName, withoutNodeName), membersSeen([])))).toBe(
      'first-boot',
    );
  });

  test('remains a first boot if that was interrupted at any point', () => {
    expect(modeOf(situation(three(begun, withoutNodeName, withoutNodeName), membersSeen([])))).toBe('first-boot');
    expect(modeOf(situation(three(begun, begun, withoutNodeName), membersSeen(['cp1'], [])))).toBe('first-boot');
    expect(modeOf(situation(three(begun, begun, begun), membersSeen(NAMES, [])))).toBe('first-boot');
  });

  test('is rolling as soon as the initial members have a quorum, even if one was not started yet', () => {
    expect(modeOf(situation(three(begun, begun, withoutNodeName), membersSeen(['cp1', 'cp2'])))).toBe('rolling');
  });

  test('is a cold start if etcd has data and no member responds', () => {
    expect(modeOf(situation(three(), membersSeen([])))).toBe('cold-start');
  });

  test('is rolling if any member responds, even without a leader: that may be an election', () => {
    expect(modeOf(situation(three(), membersSeen(NAMES)))).toBe('rolling');
    expect(modeOf(situation(three(), membersSeen(['cp2'], [])))).toBe('rolling');
  });

  test('is rolling for a kubeadm cluster, even during an election', () => {
    expect(modeOf(situation(three({ current: 0 }, { current: 0 }, { current: 0 }), membersSeen(NAMES, [])))).toBe(
      'rolling',
    );
    expect(modeOf(situation(three({ current: 0 }, { current: 0 }, { current: 0 }), membersSeen(NAMES)))).toBe(
      'rolling',
    );
  });

  test('the plan is rejected with the observed state if a member of a running cluster has lost its data', () => {
    const error = refusal(situation(three({}, {}, { data: false }), membersSeen(['cp1', 'cp2'])));
    expect(error.code).toBe('refused');
    expect(error.message).toContain('cp3 has no etcd data, unlike cp1, cp2 (members that respond: cp1, cp2)');
    expect(error.hint).toContain('once the others have a quorum');
    expect(refusal(situation(three({}, {}, { data: false }), membersSeen([]))).code).toBe('refused');
    expect(
      refusal(situation(three({ current: 0 }, { current: 0 }, withoutNodeName), membersSeen(['cp1', 'cp2']))).code,
    ).toBe('refused');
  });

  test('depends only on the API with an external etcd', () => {
    expect(modeOf(situation(three(withoutNodeName, withoutNodeName, withoutNodeName), undefined))).toBe('first-boot');
    expect(modeOf(situation(three({ data: false }, {}, {}), undefined, ['cp1']))).toBe('rolling');
    expect(modeOf(situation(three({ data: false }, {}, {}), undefined))).toBe('cold-start');
    expect(modeOf(situation(three(withoutNodeName, withoutNodeName, withoutNodeName), undefined, ['cp2']))).toBe(
      'rolling',
    );
  });
});

describe('the rollout mode with expired certificates', () => {
  const removed = { expired: 'etcd' } as const;
  const silent: EtcdSeen = { ...membersSeen([]), dead: new Set() };
  const files = (effect: FileEffect, rewritten = true): NodePlan => ({
    ...planNothing('cp2'),
    changes: [{ ...CHANGE, path: '/etc/kubernetes/manifests/etcd.yaml', effect, rewritten }],
  });
  const leaf = files({ kind: 'none' });

  test('is a renewal of all control-plane nodes if the members with valid certificates have no known quorum', () => {
    expect(modeOf(situation(three(removed, removed, removed), silent), leaf)).toBe('renewal');
    expect(modeOf(situation(three(removed, removed, removed), membersSeen([])), leaf)).toBe('renewal');
    expect(modeOf(situation(three({}, removed, removed), silent), leaf)).toBe('renewal');
    expect(modeOf(situation(three({}, removed, removed), membersSeen(['cp1'], [])), leaf)).toBe('renewal');
  });

  test('is rolling if enough healthy members have valid certificates', () => {
    expect(modeOf(situation(three({}, {}, removed), membersSeen(['cp1', 'cp2'])), leaf)).toBe('rolling');
    expect(
      modeOf(situation(three({}, {}, removed), membersSeen(['cp1', 'cp2'])), files({ kind: 'manifest', pod: 'etcd' })),
    ).toBe('rolling');
  });

  test('no mode is chosen if etcd requests time out: the members count as slow, not as dead or foreign', () => {
    const error = refusal(situation(three(), { ...silent, slow: ['cp1', 'cp3'] }), leaf);
    expect([error.code, error.message]).toEqual(['refused', expect.stringContaining('etcd on cp1, cp3 is slow')]);
    expect(error.hint).toContain('BOOTSTRAP_TIMEOUT_FACTOR=5');
  });

  test('is not affected if no etcd server or peer certificate has expired', () => {
    const other = { expired: 'other' } as const;
    expect(modeOf(situation(three(other, other, other), membersSeen(NAMES)), leaf)).toBe('rolling');
    expect(refusal(situation(three(other, other, other), silent), leaf).message).toContain('no etcd member responds');
  });

  test('a renewal is rejected if it would replace a pod, unless nothing runs; file modes and owners do not matter', () => {
    for (const effect of [
      { kind: 'manifest', pod: 'etcd' },
      { kind: 'pods', pods: ['etcd'] },
      { kind: 'kubelet' },
      { kind: 'kubelet-unit' },
    ] as const) {
      const error = refusal(situation(three(removed, removed, removed), silent), leaf, files(effect));
      expect(error.code).toBe('refused');
      expect(error.message).toBe(
        'certificates of cp1, cp2, cp3 have expired (etcd/server), but other files would change too: cp2: /etc/kubernetes/manifests/etcd.yaml',
      );
      expect(error.hint).toContain('renew them first');
      expect(modeOf(situation(three(removed, removed, removed), silent), files(effect, false))).toBe('renewal');
      expect(modeOf(situation(three(removed, removed, removed), membersSeen([])), files(effect))).toBe('cold-start');
    }
    const restart: PodChange = { pod: 'etcd', kind: 'restart', why: [] };
    expect(refusal(situation(three(removed, removed, removed), silent), { ...leaf, pods: [restart] }).code).toBe(
      'refused',
    );
    const kubelet = { ...leaf, kubelet: 'restart', kubeletWhy: ['its client certificate has expired'] } as const;
    expect(modeOf(situation(three(removed, removed, removed), silent), kubelet)).toBe('renewal');
  });

  test('restarts all members together if the etcd CA has expired, because they read it only at startup', () => {
    const restart = files({ kind: 'manifest', pod: 'etcd' });
    const of = (name: 'etcd' | 'kubernetes'): NodeOptions => ({ ...removed, authorities: [name] });
    expect(modeOf(situation(three({}, of('etcd'), of('etcd')), silent), restart)).toBe('cold-start');
    expect(modeOf(situation(three({}, {}, of('etcd')), membersSeen(['cp1', 'cp2'])), restart)).toBe('rolling');
    expect(refusal(situation(three(removed, removed, of('kubernetes')), silent), restart).code).toBe('refused');
  });

  test('remains a renewal if that was interrupted after all files were installed and before the members have connected', () => {
    const placed = (digest: string) => {
      const [first, ...rest] = three();
      const transaction = { state: 'placed', to: 2, digest, from: 1 } as const;
      return first ? [{ ...first, facts: { ...first.facts, transaction } }, ...rest] : [];
    };
    const plans = NAMES.map(planNothing);
    expect(modeOf(situation(placed('d'), silent), ...plans)).toBe('renewal');
    expect(modeOf(situation(placed('d'), membersSeen(NAMES, [])), ...plans)).toBe('rolling');
    expect(refusal(situation(placed('of another'), silent), ...plans).message).toContain('no etcd member responds');
    expect(refusal(situation(placed('d'), silent), ...plans, files({ kind: 'manifest', pod: 'etcd' })).code).toBe(
      'refused',
    );
  });

  test('a renewal is rejected if the desired certificates have expired too', () => {
    const error = refusal(situation(three(removed, { ...removed, wanted: true }, removed), silent), leaf);
    expect(error.message).toContain('so have those in the cluster directory: cp2 (etcd/server)');
  });

  test('a renewal is rejected if a member has lost its data, because its kubelet would start an empty member', () => {
    expect(refusal(situation(three(removed, removed, { ...removed, data: false }), silent), leaf).message).toContain(
      'cp3 has no etcd data',
    );
  });
});

describe('the rollout order', () => {
  const order = (...of: Parameters<typeof situation>) => orderNodes('rolling', situation(...of));

  test('starts with unfinished changes, then a control-plane node without its API server', () => {
    expect(order(three({ underWay: true }), membersSeen(NAMES)).nodes).toEqual(['cp1', 'cp2', 'cp3']);
    const { nodes, unhealthy } = order(three({}, {}, { underWay: true }), membersSeen(NAMES), ['cp1', 'cp3']);
    expect(nodes).toEqual(['cp3', 'cp2', 'cp1']);
    expect([...unhealthy]).toEqual([['cp2', 'apiserver not ready']]);
  });

  test('ends with the leader and otherwise follows the file', () => {
    expect(order(three(), membersSeen(NAMES)).nodes).toEqual(['cp2', 'cp3', 'cp1']);
    expect(order(three(), membersSeen(NAMES, NAMES, 'cp2')).nodes).toEqual(['cp1', 'cp3', 'cp2']);
    expect(order(three(), undefined).nodes).toEqual(['cp1', 'cp2', 'cp3']);
  });

  test('starts with unhealthy nodes, and reports the reason', () => {
    const found = order(three({}, {}, { active: 'failed' }), membersSeen(NAMES));
    expect(found.nodes).toEqual(['cp3', 'cp2', 'cp1']);
    expect([...found.unhealthy]).toEqual([['cp3', 'kubelet failed']]);
    expect([...order(three(), membersSeen(['cp1', 'cp2'])).unhealthy]).toEqual([
      ['cp3', 'etcd member does not respond'],
    ]);
    // the others have to wait for this one
    expect(order(three(), membersSeen(['cp1', 'cp2']), ['cp1']).nodes).toEqual(['cp3', 'cp2', 'cp1']);
  });

  test('follows the cluster file if all nodes are updated together', () => {
    expect(orderNodes('cold-start', situation(three(), membersSeen([]))).nodes).toEqual([...NAMES]);
  });

  test('always contains every node once', async () => {
    await fc.assert(
      fc.property(
        fc.subarray([...NAMES]),
        fc.subarray([...NAMES]),
        fc.option(fc.constantFrom(...NAMES)),
        (a, b, leader) => {
          const { nodes } = order(three(), membersSeen(a, b, leader ?? undefined));
          expect([...nodes].sort()).toEqual([...NAMES]);
          if (leader && b.includes(leader)) expect(nodes.at(-1)).toBe(leader);
        },
      ),
    );
  });
});

describe('the quorum', () => {
  const restart: PodChange = { pod: 'etcd', kind: 'restart', why: [] };
  const plans = (...names: readonly string[]) => names.map((name) => ({ node: name, pods: [restart] }));

  test('is more than half of the members', () => {
    expect([1, 2, 3, 4, 5].map(quorumOf)).toEqual([1, 2, 2, 3, 3]);
  });

  test('loses one member at a time', () => {
    const numbers = { members: 3, needed: 2, before: 3 };
    expect(predictQuorum('rolling', situation(three(), membersSeen(NAMES)), plans(...NAMES))).toEqual({
      ...numbers,
      during: 2,
    });
    const none = NAMES.map((name) => ({ node: name, pods: [] }));
    expect(predictQuorum('rolling', situation(three(), membersSeen(NAMES)), none)).toEqual({ ...numbers, during: 3 });
  });

  test('ignores a member that is already down, and counts it once it was repaired', () => {
    const seen = situation(three(), membersSeen(['cp1', 'cp2']));
    expect(predictQuorum('rolling', seen, plans('cp3', 'cp2', 'cp1')).during).toBe(2);
    expect(predictQuorum('rolling', seen, plans('cp2', 'cp1')).during).toBe(1);
  });

  test('is ignored with an external etcd', () => {
    expect(predictQuorum('rolling', situation(three(), undefined), plans('cp1')).members).toBe(0);
  });
});
