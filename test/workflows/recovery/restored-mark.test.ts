import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import type { Workspace } from '../../../src/directory/workspace.ts';
import { isMarkedRestored, markRestored } from '../../../src/workflows/recovery/restored-mark.ts';

test('`recover --from` resumes only for the same snapshot, in the cluster that it has restored, within a day', async () => {
  const workspace = { dir: mkdtempSync(join(tmpdir(), 'mark-')) } as Workspace;
  onTestFinished(() => rmSync(workspace.dir, { recursive: true }));
  const resumes = (from: string, clusterId: string) => isMarkedRestored(workspace, from, [clusterId]);
  expect(resumes('a.db', '7')).toBe(false);
  await markRestored(workspace, 'a.db', '7');
  expect([resumes('a.db', '7'), resumes('b.db', '7'), resumes('a.db', '8')]).toEqual([true, false, false]);
  // as earlier releases wrote it
  const file = join(workspace.dir, 'snapshots/.restored');
  writeFileSync(file, 'a.db');
  expect(resumes('a.db', '8')).toBe(true);
  const yesterday = new Date(Date.now() - 864e5);
  utimesSync(file, yesterday, yesterday);
  expect(resumes('a.db', '8')).toBe(false);
});
