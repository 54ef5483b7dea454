import { expect, test } from 'vitest';
import { declined } from '../../src/cli/output/format.ts';
import { scriptError } from '../../src/machines/node-script.ts';
import { withoutGates } from '../../src/rollout/disrupt-node.ts';
import { RejectedChange } from '../../src/rules/reject-changes.ts';
import { recordInHistory } from '../../src/session/history.ts';
import { nothingChanged } from '../../src/util/changed.ts';
import { emptyDir } from '../support/cli.ts';
import { below, read } from '../support/manual.ts';

const messages = () => [
  new RejectedChange([]).message,
  declined().message,
  nothingChanged('no node'),
  scriptError('cp1', 'activate', 1, { status: 1, stderr: 'the disk is full; nothing was changed\n' }).message,
];

test.each<[string, () => unknown]>([
  ['a recorded change', () => recordInHistory({ workspace: { dir: emptyDir() }, apis: [] }, async () => {})],
  ['a disruption', () => withoutGates('restore').use({})],
])('errors do not claim that nothing was changed after %s', async (_, change) => {
  expect(messages()).toEqual([
    'these changes would break the running cluster, so nothing was changed:',
    'Nothing was changed.',
    'no node was changed',
    'cp1: the disk is full; nothing was changed',
  ]);

  await change();
  expect(messages()).toEqual([
    'these changes would break the running cluster, so no further changes were made:',
    'No further changes were made.',
    'no further changes were made',
    'cp1: the disk is full; no further changes were made',
  ]);
});

const CLAIM = /no(?:thing| \w+) (?:was|were|has been|have been) (?:changed|modified)/gi;

const claimsIn = (path: string) =>
  read(path)
    .replaceAll(/^\s*(?:\/?\*|\/\/|#).*/gm, '')
    .match(CLAIM) ?? [];

test('no error makes this claim in its own words', () => {
  const sources = below('src', '.ts').filter((path) => !/^src\/(?:generated|build)\//.test(path));
  expect(sources.flatMap((path) => claimsIn(path).map(() => path)).sort()).toEqual([
    // these two are results of a whole command
    'src/cli/commands/certs/renew.ts',
    'src/cli/commands/reset.ts',
    'src/machines/node-script.ts',
  ]);
});

test('the script on nodes makes it only in the words that bootstrap recognizes', () => {
  expect(new Set(below('templates/node', '.sh').flatMap(claimsIn))).toEqual(new Set(['nothing was changed']));
});
