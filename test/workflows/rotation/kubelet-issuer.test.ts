import { expect, test } from 'vitest';
import type { Cluster } from '../../../src/config/cluster.ts';
import type { Journal } from '../../../src/pki/rotation/journal.ts';
import type { Pem } from '../../../src/util/secret.ts';
import { signingTime } from '../../../src/workflows/rotation/cas.ts';
import type { DirectContext } from '../../../src/workflows/rotation/context.ts';
import { issuerOfKubelet } from '../../../src/workflows/rotation/kubelet-issuer.ts';
import { signingTimeOfSteps } from '../../../src/workflows/rotation/manual/check-api.ts';

const SECOND = 1000;
const YEAR = 8760 * 3600;
const START = Date.parse('2026-11-23T12:00:00Z');
const at = (seconds: number) => new Date(START + seconds * SECOND).toISOString();

const ISSUE = { phase: 'issue', begun: at(0), placed: at(30) } as const;
const journal = (direction: Journal['direction'], ...records: Journal['records']): Journal => ({
  version: 1,
  subjects: ['kubernetes'],
  direction,
  records,
});
const JOURNALS = {
  'over SSH': journal('forward', ISSUE),
  'without SSH': journal('forward', { phase: 'issue', begun: at(0), printed: at(1), seen: at(3600), placed: at(9000) }),
  'in a rollback': journal('back', ISSUE, { phase: 'trust', begun: at(3600), placed: at(3630) }),
};

test.each([
  // the rotation, seconds from the start of `issue` to the signing, its listed request, its lifetime, whether it is safe
  ['over SSH', -30, 'none', YEAR, false],
  ['over SSH', 40, 'none', YEAR, false],
  ['over SSH', 40, 'new', YEAR, true],
  ['over SSH', 200, 'none', YEAR, true],
  ['over SSH', 200, 'old', YEAR, false],
  ['over SSH', -30, 'none', 4 * 3600, false],
  ['over SSH', 200, 'none', 4 * 3600, true],
  ['without SSH', 1800, 'none', YEAR, false],
  ['without SSH', 3800, 'none', YEAR, true],
  ['in a rollback', -600, 'none', YEAR, true],
  ['in a rollback', -30, 'none', YEAR, false],
  ['in a rollback', 1800, 'none', YEAR, false],
  ['in a rollback', 3800, 'none', YEAR, true],
] as const)(
  '%s, a certificate from second %i (request: %s, lifetime %i s) is safe: %s',
  (how, signed, request, life, isSafe) => {
    const extraArgs = [{ name: 'cluster-signing-duration', values: [`${life}s`] }];
    const cluster = { controlPlaneNodes: [{ controllerManager: { extraArgs } }] } as unknown as Cluster;
    const certificateEnds = START + (signed + life - (life === YEAR ? 300 : 0)) * SECOND;
    const kubelet = { node: 'w1', problem: undefined, startedAt: START, certificateEnds, servers: [] };

    const issuer = issuerOfKubelet(kubelet, request === 'none' ? undefined : { isOld: request === 'old' }, {
      pair: { old: '' as Pem, fresh: '' as Pem },
      signing: signingTime(JOURNALS[how], cluster),
      now: START + 10_000 * SECOND,
    });
    expect(issuer === 'new').toBe(isSafe);
  },
);

test.each([
  ['before the phase', -600, 'old'],
  ['before the delivery', 300, 'unknown'],
  ['after the delivery', 700, 'new'],
] as const)('hours later, a worker of a pool that has joined %s (second %i) counts as %s', (_, signed, expected) => {
  const cluster = { controlPlaneNodes: [{ name: 'cp1', controllerManager: { extraArgs: [] } }] };
  const seenLate = journal('forward', { phase: 'issue', begun: at(0), printed: at(1), seen: at(9000) });
  const context = { run: { config: { cluster } }, journal: seenLate } as unknown as DirectContext;
  const certificateEnds = START + (signed + YEAR - 300) * SECOND;
  const worker = { node: 'w1', problem: undefined, startedAt: START, certificateEnds, servers: [] };

  const signing = signingTimeOfSteps(context, [{ ...worker, node: 'cp1', startedAt: START + 600 * SECOND }]);
  const pair = { old: '' as Pem, fresh: '' as Pem };
  expect(issuerOfKubelet(worker, undefined, { pair, signing, now: START + 9000 * SECOND })).toBe(expected);
});
