import { expect, test } from 'vitest';
import { read } from '../support/manual.ts';
import { CLUSTERS } from './clusters.ts';
import { differencesOf, fieldsOfFile } from './effects.ts';
import { KNOWN, missingQuotes, RELEASES, unlisted, unused } from './known-differences.ts';

const WITH_REASON = KNOWN.filter(({ reason }) => reason);

test('each known difference quotes the changelog or has a reason', () => {
  expect(missingQuotes(read('CHANGELOG.md'))).toEqual([]);
  expect(missingQuotes('# Changelog')).toHaveLength(KNOWN.length - WITH_REASON.length);
});

test('a new difference cannot have a reason instead of a line in the changelog', () => {
  expect(WITH_REASON.flatMap(({ releases }) => releases)).not.toContain(RELEASES.at(-1));
  // raise this number only when you shorten the changelog of a released version
  expect(WITH_REASON.flatMap(({ differences }) => differences)).toHaveLength(63);
});

test('known differences and cluster files name only releases', () => {
  const since = Object.values(CLUSTERS).flatMap((cluster) => cluster.since ?? []);
  const named = [...KNOWN.flatMap(({ releases }) => releases), ...since];
  expect(named.filter((each) => !RELEASES.includes(each))).toEqual([]);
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
