import { expect, test } from 'vitest';
import type { Run } from '../../../src/session/run.ts';
import { warnOfBucket } from '../../../src/workflows/recovery/select-data.ts';

type Candidate = Parameters<typeof warnOfBucket>[1];

const intact = (source: string, revision: number, member?: string) =>
  ({ source, member, instance: '', data: { kind: 'intact', revision, hashes: new Map() } }) as unknown as Candidate;

function listWarnings(best: Candidate, ...others: Candidate[]): readonly string[] {
  const warnings: string[] = [];
  warnOfBucket({ warn: (text) => void warnings.push(text) } as Run, best, [best, ...others]);
  return warnings;
}

test('`recover` warns only if it prefers a snapshot from the bucket to an intact member', () => {
  const [member, uploaded] = [intact('cp1:/db', 5, 'cp1'), intact('s3://backups/a.db', 9)];
  expect(listWarnings(uploaded, member)).toEqual([expect.stringContaining('preferred to the intact data of cp1')]);
  expect(listWarnings(uploaded)).toEqual([]);
  expect(listWarnings(intact('snapshots/a.db', 9), member)).toEqual([]);
});
