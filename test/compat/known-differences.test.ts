import { expect, test } from 'vitest';
import { read } from '../support/manual.ts';
import { CLUSTERS } from './clusters.ts';
import { differencesOf, fieldsOfFile } from './effects.ts';
import { missingQuotes, RELEASES, unlisted, unused } from './known-differences.ts';

test('each known difference quotes an upgrade step of the changelog', () => {
  expect(missingQuotes(read('CHANGELOG.md'))).toEqual([]);
});

test('a remark, or an upgrade step of an earlier version, announces no difference', () => {
  const changelog = `## 2.0.0
### What you must do
- [Add](a.md) a flag
### What you will notice
- It is faster
## 1.0.0
### What you must do
- Remove a field`;
  const known = ['Add a flag', 'It is faster', 'Remove a field'].map((quote) => ({
    changelog: quote,
    differences: [],
  }));
  expect(missingQuotes(changelog, known)).toEqual(['It is faster', 'Remove a field']);
});

test('cluster files name only releases', () => {
  const since = Object.values(CLUSTERS).flatMap((cluster) => cluster.since ?? []);
  expect(since.filter((each) => !RELEASES.includes(each))).toEqual([]);
});

const MANIFEST = 'spec:\n  containers:\n    - {name: etcd, command: [etcd, --a=1, --b=2], tty: "yes"}\n';

test.for([
  ['--b=2', '--b=3', 'etcd.yaml spec.containers[etcd].command[--b]: "--b=2" → "--b=3"'],
  ['--a=1, ', '', 'etcd.yaml spec.containers[etcd].command[--a]: removed "--a=1"'],
  ['"yes"', 'yes', 'etcd.yaml spec.containers[etcd].tty: "yes" → true'],
  ['    - ', '    - {name: more, image: more}\n    - ', 'etcd.yaml spec.containers[more]: added'],
  ['--a=1, --b=2', '--b=2, --a=1', 'etcd.yaml bytes: * → *'],
  ['spec:', '# a comment\nspec:', 'etcd.yaml bytes: * → *'],
])('replacing %j by %j in a manifest is one difference', ([from = '', to = '', pattern = '']) => {
  const effects = (text: string) => ({ 'etcd.yaml': fieldsOfFile('etcd.yaml', Buffer.from(text)) });
  const differences = differencesOf(effects(MANIFEST), effects(MANIFEST.replace(from, to)));
  expect(differences).toHaveLength(1);
  expect(unlisted(differences, [pattern])).toEqual([]);
});

test('a pattern matches only complete differences', () => {
  const differences = ['ha: nodes/cp1/a mode: 600 → 644', 'ha: nodes/cp1/a: removed'];
  const patterns = ['*: nodes/*/{a,b}: removed', '*: nodes/*: 600 → 644', 'ha: nodes/cp1/a'];
  expect(unlisted(differences, patterns)).toEqual(differences.slice(0, 1));
  expect(unused(differences, patterns)).toEqual(patterns.slice(1));
});
