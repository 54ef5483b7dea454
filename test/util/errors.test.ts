import { expect, test } from 'vitest';
import { BootstrapError, errorTextOn, placedMessage, replaceHint } from '../../src/util/errors.ts';

test('an error keeps its place apart from its message, also with a new hint', () => {
  const error = replaceHint(new BootstrapError('failed', 'is damaged', { node: 'cp1', file: 'a.db' }), 'delete it');

  expect(error).toMatchObject({ node: 'cp1', file: 'a.db', messageWithoutPlace: 'is damaged' });
  expect(errorTextOn('cp1', error)).toBe('a.db: is damaged');
  expect(errorTextOn('cp2', error)).toBe('cp1: a.db: is damaged');
});

test.each([
  [{}, 'fails'],
  [{ node: 'cp1' }, 'cp1: fails'],
  [{ component: 'etcd' }, 'etcd: fails'],
  [{ node: 'cp1', component: 'etcd' }, 'cp1 etcd: fails'],
  [{ at: { path: 'spec.x', origin: { kind: 'default', rule: '' } } }, 'default: spec.x: fails'],
] as const)('a message follows its place: %o', (place, text) => {
  expect(placedMessage({ ...place, message: 'fails' })).toBe(text);
});
