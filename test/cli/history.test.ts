import { expect, test } from 'vitest';
import { historyText } from '../../src/cli/commands/history.ts';
import type { ApiClient } from '../../src/clients/api-client.ts';

import { historyIn, recordInHistory, trackLastEntry } from '../../src/session/history.ts';

import { withRevisions } from '../../src/workflows/read-history.ts';
import { emptyDir } from '../support/cli.ts';

/** A cluster whose API only has the ConfigMap with the history. */
function site(data: Record<string, string> = {}) {
  const request: ApiClient['request'] = async (_method, _path, { body } = {}) => {
    const { data: changes } = body as unknown as { data: Record<string, string | null> };
    for (const [name, text] of Object.entries(changes)) {
      if (text === null) delete data[name];
      else data[name] = text;
    }
    return { status: 200, body: { data: { ...data } }, text: '' };
  };
  const api = { request } as unknown as ApiClient;
  return { data, at: { workspace: { dir: emptyDir() }, apis: [{ api: async () => api }] } };
}

test('a change is in the history while it runs, and then with its result', async () => {
  const { data, at } = site({ generations: 'kept' });
  const changes = () => ({ revisions: { cp1: 2, cp2: 2 }, restarted: ['kube-scheduler'], objects: 0 });
  const during = await recordInHistory({ ...at, changes }, async () => historyText(historyIn({ data })));
  expect(during).toMatch(/not finished: the command was killed, or is still running$/);
  const failed = recordInHistory(at, () => Promise.reject(new Error('cp3: the disk\nis full')));
  await expect(failed).rejects.toThrow('the disk');
  const [, first, second, ...more] = historyText(historyIn({ data })).split('\n');
  expect(first).toMatch(/ {2}cp1 and cp2 are at revision 2; restarted kube-scheduler$/);
  expect(second).toMatch(/ {2}failed: cp3: the disk is full$/);
  expect(more).toEqual([]);
  expect(data['generations']).toBe('kept');
});

test('a change is listed as failed if its command fails afterwards', async () => {
  const { data, at } = site();
  const lastEntry = trackLastEntry();
  await recordInHistory({ ...at, lastEntry, changes: () => ({ revisions: { cp1: 1 } }) }, async () => undefined);
  await lastEntry.markFailed(new Error('pods cannot use the cluster'));
  expect(historyIn({ data })).toMatchObject([{ revisions: { cp1: 1 }, error: 'pods cannot use the cluster' }]);
  expect(historyText(historyIn({ data }))).toContain('failed: pods cannot use the cluster');
});

test('the last 50 changes are kept', async () => {
  const old = Array.from({ length: 60 }, (_, i) => [`change-2026-01-01T00.00.${i + 10}`, '{}']);
  const { data, at } = site(Object.fromEntries([['generations', 'kept'], ...old]));
  await recordInHistory(at, async () => undefined);
  expect(Object.keys(data)).toHaveLength(51);
  expect(historyIn({ data })).toHaveLength(1);
});

test('a change is carried out without an API', async () => {
  const { at } = site();
  const silent = { api: () => Promise.reject(new Error('connection refused')) };
  expect(await recordInHistory({ ...at, apis: [silent] }, async () => 'done')).toBe('done');
});

test('revisions on the nodes complete the history', () => {
  const commit = '0123456789abcdef0123456789abcdef01234567';
  const begun = '2026-12-03T10:00:00.000Z';
  const revisions = { cp1: 3, cp2: 3 };
  const known = { begun, ended: begun, by: 'ann@desk', command: 'apply', commit, modified: true, revisions };
  const revision = (node: string, number: number, at: string) => ({ node, number, at, by: 'bob@laptop' });
  const text = historyText(
    withRevisions(
      [known],
      [
        revision('cp1', 2, '2026-12-01T09:00:10Z'),
        revision('cp2', 2, '2026-12-01T09:01:20Z'),
        revision('cp1', 3, '2026-12-03T10:00:05Z'),
        revision('cp2', 4, '2026-12-04T08:00:00Z'),
      ],
    ),
  );
  expect(text).toBe(`TIME (UTC)        BY          COMMAND  COMMIT         RESULT
2026-12-01 09:00  bob@laptop  -        -              cp1 and cp2 are at revision 2
2026-12-03 10:00  ann@desk    apply    0123456789ab+  cp1 and cp2 are at revision 3
2026-12-04 08:00  bob@laptop  -        -              cp2 is at revision 4

+ with uncommitted changes`);
});
