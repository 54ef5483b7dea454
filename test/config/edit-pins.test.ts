import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { withPins } from '../../src/config/edit/edit-lists.ts';
import { buildImagePins } from '../../src/config/sections/images.ts';
import { fromJson, type MapTree } from '../../src/config/tree.ts';
import { splitReference } from '../../src/kubernetes/values/image-references.ts';

function withEtcd(text: string, ...references: readonly string[]): string {
  const spec = fromJson(parse(text).spec, 'spec', { kind: 'default', rule: '' }) as MapTree;
  const images = buildImagePins(spec);
  const pins = new Map(images).set('etcd', references.map(splitReference));
  return withPins({ shown: 'cluster.yaml', text }, { spec, images }, pins);
}

test.each([
  ['spec:\n  a: 1 # one\n', 'spec:\n  a: 1 # one\n  images:\n    etcd:\n      - r/e:1\n      - r/e:2\n'],
  ['spec:\n  images: {}\n  a: 1\n', 'spec:\n  a: 1\n  images:\n    etcd:\n      - r/e:1\n      - r/e:2\n'],
  [
    'spec:\n  images:\n    # ours\n    etcd: "r/e:1" # reviewed\n    pause: r/p:1\n',
    'spec:\n  images:\n    # ours\n    etcd:\n      - "r/e:1" # reviewed\n      - r/e:2\n    pause: r/p:1\n',
  ],
  [
    'spec:\r\n  images:\r\n    etcd: # why\r\n    - old/e:1 # reviewed\r\n  a: 1\r\n',
    'spec:\r\n  images:\r\n    etcd: # why\r\n    - r/e:1 # reviewed\r\n    - r/e:2\r\n  a: 1\r\n',
  ],
  ['spec:\n  images:\n    etcd: [r/e:1] # x\n', 'spec:\n  images:\n    etcd: [r/e:1, r/e:2] # x\n'],
  ['spec:\n  images: {etcd: r/e:1} # x\n', 'spec:\n  images: {etcd: [r/e:1, r/e:2]} # x\n'],
  ['{"spec": {"a": 1}}', '{"spec": {"a": 1, "images": {"etcd": ["r/e:1", "r/e:2"]}}}'],
])('pins are added to %j, and its comments and style are kept', (before, after) => {
  expect(withEtcd(before, 'r/e:1', 'r/e:2')).toBe(after);
});

test('a single pin is replaced in its line', () => {
  expect(withEtcd('spec:\n  images:\n    etcd: old/e:1 # x\n', 'r/e:1')).toBe(
    'spec:\n  images:\n    etcd: r/e:1 # x\n',
  );
});
