import { expect, test } from 'vitest';
import {
  type CheckKey,
  FAILED_READS_CHECK_KEY,
  formatCheckKey,
  isCheckKeyForAnyNode,
  isKeyOfStep,
  listNodesOfSteps,
  nodeOfKey,
  parseCheckKey,
} from '../../../src/workflows/smoke-test/check-key.ts';

const STORED: readonly (readonly [text: string, kind: CheckKey['kind'], node: string])[] = [
  ['w1 dns', 'step', 'w1'],
  ['w1 start', 'step', 'w1'],
  ['ip-10-0-0-1.ec2.internal dns-service', 'step', 'ip-10-0-0-1.ec2.internal'],
  ['unknown step-of-a-later-release', 'step', 'unknown'],
  ['endpoint', 'endpoint', ''],
  ['w2 is down', 'node-down', 'w2'],
  ['stopped-pods,w2', 'stopped-pods', 'w2'],
  ['unknown', 'failed-reads', ''],
  ['component,cp1,etcd,', 'problem', 'cp1'],
  ['node,w2,,disk space', 'problem', 'w2'],
  ['work,,kube-scheduler,', 'problem', ''],
  ['a form of a later release', 'problem', ''],
];
const KEYS = STORED.map(([text]) => text);

test.each(STORED)('the stored key "%s" has the kind %s, and is written unchanged', (text, kind, node) => {
  expect(parseCheckKey(text).kind).toBe(kind);
  expect(nodeOfKey(text)).toBe(node);
  expect(formatCheckKey(parseCheckKey(text))).toBe(text);
});

test('failed reads have the key that earlier releases store', () => expect(FAILED_READS_CHECK_KEY).toBe('unknown'));

test('a node has the keys of all its checks', () => {
  const keys = KEYS.filter((key) => isCheckKeyForAnyNode(key, ['W2', 'w3']));
  expect(keys).toEqual(['w2 is down', 'stopped-pods,w2', 'node,w2,,disk space']);
});

test.each([
  ['dns', ['w1 dns']],
  ['service', []],
  ['endpoint', ['endpoint']],
])('the step %s has the keys %j', (step, keys) => expect(KEYS.filter((key) => isKeyOfStep(key, step))).toEqual(keys));

test('only the nodes of steps count as tested', () => {
  expect(listNodesOfSteps(KEYS)).toEqual(['w1', 'ip-10-0-0-1.ec2.internal', 'unknown']);
});
