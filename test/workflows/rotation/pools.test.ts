import { expect, test } from 'vitest';
import { type DesiredPool, poolLabels } from '../../../src/rules/pools.ts';
import { mergePoolFindings } from '../../../src/workflows/rotation/pools.ts';
import { kubeletFinding } from '../../../src/workflows/rotation/survey.ts';
import { printed } from '../../support/printed.ts';

const unset = { version: undefined, machine: undefined, secrets: undefined, endpoint: undefined };
const desired: DesiredPool = { name: 'pool1', values: { ...unset, kubelet: 'k', trust: 'both', signer: 'old' } };
const madeWith = (values: object) => poolLabels({ ...desired, values: { ...desired.values, ...values } });

const evidence = (node: string) => kubeletFinding(node, 'has started too early', 'ssh root@…');

test.for([
  ['trusts both CAs', madeWith({}), [], true, undefined],
  ['has other old settings', madeWith({ kubelet: 'old' }), [], true, undefined],
  ['has joined from old user-data', madeWith({ trust: 'old' }), [], true, 'do not show that it trusts'],
  ['does not show its CAs', { 'bootstrap/pool': 'pool1' }, [], true, 'do not show that it trusts'],
  ['claims both CAs against the evidence', madeWith({}), [evidence('w1')], true, 'has started too early'],
  ['has only the CA that a rollback keeps', madeWith({ trust: 'old' }), [], false, undefined],
  ['has evidence against it in a rollback', madeWith({}), [evidence('w1')], false, 'has started too early'],
] as const)('a worker of a pool that %s', ([, labels, found, checksTrust, why]) => {
  const workers = [{ metadata: { name: 'w1', uid: 'uid', labels } }];
  const joined = evidence('joined');
  const { findings, awaited } = mergePoolFindings([...found, joined], [{ desired, workers }], checksTrust);

  const hint = expect.stringMatching(/user-data --workers pool1`.*nodes replace --group pool1 --with PROGRAM`$/);
  const ofPool = why ? [{ severity: 'error', message: expect.stringContaining(why), hint }] : [];
  expect(printed(findings)).toMatchObject([joined, ...ofPool]);
  expect(awaited).toEqual(why ? ['uid'] : []);
});

test.for([
  ['a current worker stops the rotation, but is not replaced', {}, 'Node w1', /kubectl delete node w1/, []],
  ['an outdated worker is replaced', { signer: 'other' }, 'Pool pool1', /nodes replace --group/, ['uid']],
] as const)('if its kubelet does not respond, %s', ([, values, object, hint, uids]) => {
  const workers = [{ metadata: { name: 'w1', uid: 'uid', labels: madeWith(values) } }];
  const found = [{ ...evidence('w1'), isUnchecked: true }];
  expect(mergePoolFindings(found, [{ desired, workers }], true)).toMatchObject({
    findings: [{ severity: 'error', object, hint: expect.stringMatching(hint) }],
    awaited: uids,
  });
});
