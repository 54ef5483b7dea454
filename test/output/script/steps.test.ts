import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { read } from '../../support/manual.ts';

/** Runs a step that fails with this status. @param verbs the cases of a `case` that stands in for node.sh */
function failedStep(verbs: string, status = 124) {
  const input = `${read('templates/delivery/steps.sh')}
NODE=cp1 EARLIER='the new files stay on cp2'
node() ( case $1 in ${verbs} esac )
commands() { echo 'etcd: crashes' >&2; return ${status}; }
roll_back() { blame 3 && undo 3 'revision 2' 'correct it' node await-health; }
take_step commands roll_back`;
  const ran = spawnSync('sh', { input, encoding: 'utf8' });
  expect(ran.status).toBe(status);
  return ran.stdout.split('\n').filter(Boolean);
}

const CAUSE = 'error: revision 3 does not work on cp1: etcd: crashes';
const EARLIER = 'the new files stay on cp2';

test('a rollback reports the cause, the files that it keeps, the other nodes and the next step', () => {
  expect(failedStep("revert) printf 'kept\\t%s\\n' /pki/a.crt /pki/a.key /keys.yaml ;;")).toEqual([
    CAUSE,
    'cp1 keeps its renewed certificates',
    expect.stringContaining('cp1 keeps the new /keys.yaml, because'),
    'cp1 was rolled back to revision 2, and is healthy',
    EARLIER,
    '  correct it',
  ]);
});

test.for([
  [
    "revert) printf 'rejection\\tdata would be lost\\n' ;;",
    'was not rolled back: data would be lost',
    'keep that part',
  ],
  ["revert) echo 'the disk is full' >&2; exit 1 ;;", 'could not be rolled back: the disk is full', 'correct the cause'],
  [
    "await-health) echo 'etcd: is slow' >&2; exit 124 ;;",
    'was rolled back to revision 2, but is not healthy: etcd: is slow',
    'repair cp1 first',
  ],
] as const)('a rollback that does not succeed says so: %s', ([verbs, result, hint]) => {
  expect(failedStep(verbs)).toEqual([CAUSE, `cp1 ${result}`, EARLIER, expect.stringContaining(hint)]);
});

test('nothing is rolled back after a signal, or without the lock', () => {
  const verbs = "revert) printf 'kept\\t/a.crt\\n' ;;";
  expect(failedStep(verbs, 141)).toEqual([]);
  expect(failedStep(verbs, 75)).toEqual([
    'error: cp1: etcd: crashes',
    EARLIER,
    '  correct the cause, and deliver again',
  ]);
});
