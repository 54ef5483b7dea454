import { describe, expect, test } from 'vitest';
import type { Cluster } from '../../../src/config/cluster.ts';
import { EMPTY_RECORD, type PoolRecord, type Removal } from '../../../src/health/state/pool-record.ts';
import type { DesiredPool } from '../../../src/rules/pools.ts';
import { findArrivals, nextBatch, type PlanInput, planPool } from '../../../src/workflows/nodes/pool/decide.ts';
import { workersOf as classify, type Worker } from '../../../src/workflows/nodes/pool/workers.ts';

/** `NAME STATE`, then any of `down`, `cordoned`, `new` (another machine with this name) and `again` (the same one, with a new Node). */
function worker(text: string): Worker {
  const [name = '', state, ...flags] = text.split(' ');
  const machine = flags.includes('new') ? `${name} new` : name;
  return {
    ...{ name, uid: flags.includes('again') ? `${name} again` : machine, bootID: machine },
    ...{ address: '', providerID: '', pool: undefined, why: state === 'outdated' ? 'settings' : '' },
    state: state as Worker['state'],
    isReady: !flags.includes('down'),
    isCordoned: flags.includes('cordoned'),
    isTainted: false,
    hasFailedTest: false,
    labels: {},
    changes: [],
    needsUpgrade: false,
    wrongKubelet: undefined,
  };
}

const workersOf = (text: string) => (text ? text.split(', ').map(worker) : []);
const namesOf = (all: readonly { readonly name: string }[]) => all.map(({ name }) => name).join(' ');

/** The record of a pool of w1 and w2, of which w1 was removed. */
const removed = (step: Removal['step'], more: Partial<PoolRecord> = {}): PoolRecord => ({
  ...EMPTY_RECORD,
  removals: [{ ...worker('w1 outdated'), step, since: '' }],
  known: ['w1', 'w2'],
  desired: 'now',
  ...more,
});

describe('a new Node', () => {
  test.for([
    ['with the same name is the replacement', 'ran', 'w1 current new', { replacement: 'w1' }],
    ['with another name is the replacement', 'ran', 'w2 current, w3 current', { replacement: 'w3' }],
    ['that is ready is preferred', 'ran', 'w3 current down, w4 current', { replacement: 'w4' }],
    ['from before the program is not a replacement', 'removed', 'w3 current', {}],
    ['of another pool is ignored', 'ran', 'w3 foreign', {}],
    ['of the old machine is not a replacement', 'ran', 'w1 current again', { returned: 'w1' }],
    ['that is outdated shows an old template', 'ran', 'w3 outdated', { replacement: 'w3', outdated: 'w3' }],
    [
      'that is outdated counts beside a current one',
      'ran',
      'w3 outdated, w4 current',
      { replacement: 'w4', outdated: 'w3' },
    ],
    ['with the same name needs labels', 'ran', 'w1 unlabelled new', { replacement: 'w1', outdated: 'w1' }],
    ['without labels may be unrelated', 'ran', 'w3 unlabelled', { strangers: 'w3' }],
    ['outside of the pool can take the name', 'failed', 'w1 foreign new', { namesakes: 'w1' }],
  ] as const)('%s', ([, step, workers, expected]) => {
    const { pairs, ...lists } = findArrivals(removed(step), workersOf(workers));
    const found = { ...lists, replacement: pairs.flatMap(({ replacement }) => replacement ?? []) };
    const named = Object.entries(found).flatMap(([key, all]) => (all.length ? [[key, namesOf(all)]] : []));
    expect(Object.fromEntries(named)).toEqual(expected);
  });
});

describe('the plan', () => {
  const plan = (workers: string, input: Partial<PlanInput> = {}) => {
    const defaults = {
      record: EMPTY_RECORD,
      names: [],
      awaited: new Set<string>(),
      desired: 'now',
      retry: false,
      now: 0,
    };
    return planPool({ ...defaults, workers: workersOf(workers), ...input });
  };
  const named = { named: [{ name: 'w1', uid: 'w1' }] };
  const namedBefore = { names: ['w1'], record: { ...EMPTY_RECORD, ...named } };
  const failed = removed('ran', { rejected: ['w3'] });

  test.for<[string, string, Partial<PlanInput>, string]>([
    ['has only outdated workers', 'a current, b outdated, c unknown, d unlabelled, e foreign', {}, 'b'],
    ['begins with unavailable workers', 'a outdated, b outdated cordoned, c outdated down', {}, 'c b a'],
    ['has only the named Nodes', 'a current, b outdated, c unlabelled', { names: ['c', 'a'] }, 'a c'],
    ['has the workers that a rotation waits for', 'a current, b current, c foreign', { awaited: new Set('bc') }, 'b'],
    ['keeps the new machine of a name', 'w1 current new', namedBefore, ''],
    ['accepts a name that is gone', 'w3 current', namedBefore, ''],
    ['replaces such a machine once it is drained', 'w1 current new cordoned', namedBefore, 'w1'],
    ['waits for such a machine', 'w1 current new down', { names: ['w1'], record: removed('ran', named) }, 'w1:ran'],
    [
      'begins again with a Node that was not deleted',
      'w0 outdated, w1 outdated',
      { record: removed('removed') },
      'w1 w0',
    ],
    ['begins again with a machine that was rebooted', 'w1 outdated new', { record: removed('failed') }, 'w1'],
    ['remembers a missing machine', 'w2 current', { record: removed('started') }, 'w1:started'],
    ['repeats its program with --retry', 'w2 current', { record: removed('ran'), retry: true }, 'w1:failed'],
    ['does not repeat it for a replaced machine', 'w3 current', { record: removed('ran'), retry: true }, 'w1:ran'],
    ['checks a failed replacement again', 'w3 current down', { record: failed }, 'w1:ran'],
    ['replaces it with --retry', 'w3 current down', { record: failed, retry: true }, 'w3'],
    ['replaces it if it is named', 'w3 current down', { record: failed, names: ['w3'] }, 'w3'],
    ['still stops at an old template', 'w3 outdated', { record: removed('ran') }, 'w1:ran'],
    [
      'accepts that settings have changed since',
      'w2 outdated, w3 outdated',
      { record: removed('ran'), desired: 'later' },
      'w3 w2',
    ],
  ])('%s', ([, workers, input, expected]) => {
    const { record, targets } = plan(workers, input);
    const steps = [
      ...record.removals.map(({ name, step }) => `${name}:${step}`),
      ...targets.map((each) => each.worker.name),
    ];
    expect(steps.join(' ')).toBe(expected);
  });

  test.for([
    ['a minute ago', 60_000, EMPTY_RECORD, 1],
    ['a day ago, by a machine that is back', 86_400_000, EMPTY_RECORD, 0],
    ['a day ago, by a machine that is missing', 86_400_000, removed('ran'), 1],
  ] as const)('decides whether to wait for pods that were evicted %s', ([, now, record, expected]) => {
    const work = [{ kind: 'apps/Deployment', namespace: 'shop', name: 'web', uid: 'web', ready: 2, template: '' }];
    const stored = { ...record, work, workSince: new Date(0).toISOString() };
    expect(plan('w2 outdated', { record: stored, now }).record.work).toHaveLength(expected);
  });

  test('rejects the names of missing and of foreign Nodes', () => {
    expect(() => plan('w1 current', { names: ['w7'] })).toThrow('does not exist');
    expect(() => plan('cp1 foreign', { names: ['cp1'] })).toThrow('cp1 is');
  });
});

test.for([
  ['is one worker', 'a outdated, b outdated', 1, 1, 'a'],
  ['is as large as allowed', 'a outdated, b outdated, c outdated', 2, 2, 'a b'],
  ['skips a worker that has disappeared', 'b outdated', 1, 1, 'b'],
  ['is empty at the end', 'x current down', 1, 1, ''],
  ['begins with broken workers', 'a outdated, b outdated down, x current down', 1, 1, 'b'],
  ['counts them as unavailable', 'a outdated, b outdated, c outdated down', 2, 2, 'c a'],
  ['shrinks if another worker is down', 'a outdated, b outdated, x current down', 2, 2, 'a'],
  ['waits for a worker that is down', 'a outdated, x current down', 1, 1, 'short: x'],
  ['waits for a cordoned worker', 'a outdated, x current cordoned', 1, 1, 'short: x'],
  ['ignores Nodes outside of the pool', 'a outdated, b foreign down, x unlabelled down', 1, 1, 'a'],
] as const)('the next batch %s', ([, workers, size, maxUnavailable, expected]) => {
  const batch = nextBatch(workersOf(workers), ['a', 'b', 'c'], { size, maxUnavailable });
  expect(batch.kind === 'short' ? `short: ${namesOf(batch.unavailable)}` : namesOf(batch.workers)).toBe(expected);
});

test.each([
  ['w1', {}, 'outdated'],
  ['listed', {}, 'foreign'],
  ['unlisted-control-plane', { 'node-role.kubernetes.io/control-plane': '' }, 'foreign'],
])('the labels of a pool count only on unlisted workers: %s', (name, role, state) => {
  const labels = { 'bootstrap/pool': 'pool1', 'bootstrap/pool-kubelet': 'old', ...role };
  const cluster = { controlPlaneNodes: [], workers: [{ name: 'listed' }] } as unknown as Cluster;
  const desired = { name: 'pool1', values: { kubelet: 'new' } } as DesiredPool;
  expect(classify([{ metadata: { name, labels } }], cluster, desired)).toMatchObject([{ state }]);
});
