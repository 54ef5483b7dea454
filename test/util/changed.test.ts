import { expect, it, onTestFinished } from 'vitest';
import { recordInHistory } from '../../src/operation/history.ts';
import { withoutGates } from '../../src/rollout/disrupt-node.ts';
import { correctClaims, forgetChanges, withoutFalseClaim } from '../../src/util/changed.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { emptyDir } from '../support/cli.ts';

it.each<[string, () => unknown]>([
  ['a recorded change', () => recordInHistory({ space: { dir: emptyDir() }, apis: [] }, async () => {})],
  ['a disruption', () => withoutGates('restore').use({})],
])('does not claim that nothing was changed after %s', async (_, change) => {
  onTestFinished(forgetChanges);
  forgetChanges();
  const claims = ['it is full, so nothing was changed:', 'Nothing was changed.', 'no node was changed'];
  expect(claims.map(withoutFalseClaim)).toEqual(claims);
  await change();
  expect(claims.map(withoutFalseClaim)).toEqual([
    'it is full, so no further changes were made:',
    'No further changes were made.',
    'no further changes were made',
  ]);
  expect(correctClaims(new BootstrapError('refused', 'nothing was changed', { node: 'cp1', hint: 'a' }))).toMatchObject(
    {
      code: 'refused',
      message: 'cp1: no further changes were made',
      hint: 'a',
    },
  );
});
