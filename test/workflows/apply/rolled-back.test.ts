import { expect, test } from 'vitest';
import { wasInterrupted } from '../../../src/workflows/apply/check/rolled-back.ts';

test.each([
  ['not-confirmed', true],
  ['not-desired', true],
  ['node-stopped', true],
  ['etcd-data-missing', true],
  ['not-ready', false],
  ['not-installed', false],
  ['etcd-data-damaged', false],
  ['reset', false],
] as const)('after a rollback with the code %s, apply resumes: %s, whatever the reason says', (code, resumes) => {
  for (const why of ['the node stopped', 'other words']) expect(wasInterrupted({ code, why })).toBe(resumes);
});

test.each([
  ['it was not confirmed within 600 seconds', true],
  ['the node stopped while it was being installed', true],
  ['the etcd data is missing', true],
  ['a different revision is desired', true],
  ['the etcd data is damaged', false],
  ['kubelet: the node stopped', false],
  ['', false],
])('after the record "%s" of an earlier release, apply resumes: %s', (why, resumes) => {
  expect(wasInterrupted({ why })).toBe(resumes);
});
