import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { replay } from '../../recorded/recorded.ts';
import { apply, facts, file, makeBox, nodeFiles, program } from '../../support/node-box.ts';

const TIMER = '/etc/systemd/system/bootstrap-backup.timer';
const FOLDER = '/var/backups/etcd';
const METRICS = '/var/lib/prometheus/node-exporter/etcd_backup.prom';

/** The second time in the output of the fake systemd-analyze, plus an hour. */
const DUE = Date.UTC(2100, 0, 6);

/** A node with fakes of the etcd programs: `answer` is the member's response to a read; with `bad`, snapshots cannot be restored. */
function nodeWithEtcd() {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const bin = join(box.dir, 'bin');
  const set = (name: string, text: string) => writeFileSync(join(box.dir, name), text);
  program(
    join(bin, 'etcdctl'),
    `for last; do :; done
case "$*" in
  *unix://*) echo '"Revision" : 7' ;;
  *'endpoint status'*) echo '"DBSize" : 104857600' ;;
  *'snapshot save'*) echo data >"$last" ;;
  *) cat '${box.dir}/answer' >&2; [ ! -s '${box.dir}/answer' ] ;;
esac`,
  );
  program(
    join(bin, 'etcdutl'),
    `[ ! -e '${box.dir}/bad' ] || { echo 'Error: expected sha256' >&2; exit 1; }; grep -q data db`,
  );
  program(join(bin, 'etcd'), `exec '${process.execPath}' -e "require('net').createServer().listen('client:0')"`);
  program(join(bin, 'systemd-analyze'), replay('systemd-analyze-257', 'daily'));
  set('answer', '');
  box.write(METRICS.replace('etcd_backup', 'other'), '');
  const backup = (...command: readonly string[]) =>
    box.own(['backup', 'https://127.0.0.1:2379', 'cp1', FOLDER, '2', ...command]);
  const kept = () => readdirSync(box.at(FOLDER)).sort();
  return { box, set, backup, kept };
}

test('a verified snapshot replaces the oldest one, is passed to the configured program, and is reported', async () => {
  const { box, backup, kept } = nodeWithEtcd();
  box.write(TIMER, 'OnCalendar=daily\n');
  const old = ['cp1-2020-12-18T000000Z.db', 'cp1-2020-12-19T000000Z.db', 'cp10-2020-12-18T000000Z.db'];
  for (const name of [...old, 'mine.db']) box.write(`${FOLDER}/${name}`, '');
  program(join(box.dir, 'keep'), `cp "$2" '${box.dir}/'"$1"`);
  expect(await backup(join(box.dir, 'keep'), 'else where')).toMatchObject({ status: 0 });
  const [first, second, ...others] = kept();
  expect([first, ...others]).toEqual([old[1], old[2], 'mine.db']);
  expect(second).toMatch(/^cp1-20\d\d-\d\d-\d\dT\d{6}Z\.db$/);
  expect(box.mode(`${FOLDER}/${second}`)).toBe(0o600);
  expect(readFileSync(join(box.dir, 'else where'), 'utf8')).toBe('data\n');
  const { backup: seen, clock } = await facts(box.agent());
  expect(seen).toMatchObject({ bytes: 5, due: DUE, problem: '' });
  expect(Math.abs(clock - (seen?.taken ?? 0))).toBeLessThan(60_000);
  expect(box.mode(METRICS)).toBe(0o644);
  const metrics = box.read(METRICS).replace(/^#.*\n/gm, '');
  expect(metrics).toMatch(/^etcd_backup_success 1\netcd_backup_timestamp_seconds \d{10}\netcd_backup_size_bytes 5\n$/);
});

test('clusters with a shared directory and the same node names do not delete each other’s snapshots', async () => {
  const { box, backup, kept } = nodeWithEtcd();
  const days = ['2020-12-18', '2020-12-19', '2020-12-20'];
  const others = ['cp1', 'cp1-3f2a91bc'].flatMap((name) => days.map((day) => `${name}-${day}T000000Z.db`));
  for (const name of others) box.write(`${FOLDER}/${name}`, '');
  box.write('/var/lib/bootstrap/generations', `${'8'.repeat(32)}\t2026-12-17T08:40:00Z\tann@desk\tfirst noted\n`);
  expect(await backup()).toMatchObject({ status: 0 });
  const [own] = kept().filter((name) => !others.includes(name));
  expect(own).toMatch(/^cp1-88888888-20\d\d-\d\d-\d\dT\d{6}Z\.db$/);
  expect(kept()).toEqual([...others, own].sort());
});

test('learners, members without a quorum and corrupted data produce no snapshot, which is reported', async () => {
  const { box, set, backup, kept } = nodeWithEtcd();
  const problemOfFailedBackup = async () => {
    expect((await backup()).status).toBe(1);
    expect(box.read(METRICS)).toContain('\netcd_backup_success 0\n');
    return (await facts(box.agent())).backup?.problem;
  };
  set('answer', 'Error: etcdserver: rpc not supported for learner\n');
  expect(await problemOfFailedBackup()).toContain('is a learner');
  set('answer', '{"level":"warn"}\nError: context deadline exceeded\n');
  expect(await problemOfFailedBackup()).toMatch(/not part of a quorum: Error: context deadline exceeded$/);
  set('answer', '');
  set('bad', '');
  expect(await problemOfFailedBackup()).toMatch(/no good: it cannot be restored: Error: expected sha256$/);
  expect(kept().filter((name) => !name.startsWith('.'))).toEqual([]);
});

/** A disk of 10,000 MiB, on which each snapshot takes 100. @param free in MiB, without the snapshots */
function withDisk(free: number, kubeletConfig: string) {
  const node = nodeWithEtcd();
  const { box } = node;
  box.write('/var/lib/kubelet/config.yaml', kubeletConfig);
  for (const day of [18, 19]) box.write(`${FOLDER}/cp1-2020-12-${day}T000000Z.db`, '');
  program(
    join(box.dir, 'bin/stat'),
    `case $1$3 in
  '-f%a * %S') echo "$((${free} - 100 * $(ls '${box.at(FOLDER)}' | wc -l))) * 1048576" ;;
  '-f%b * %S') echo '10000 * 1048576' ;;
  -c--) case $2$4 in %s*/cp1-2020-*) echo 104857600 ;; *) command -p stat "$@" ;; esac ;;
  *) command -p stat "$@" ;;
esac`,
  );
  return node;
}

test.for([
  ['there is room', 2200, '', 0, ['19', 'new']],
  ['the oldest one makes room', 2050, '', 0, ['19', 'new']],
  ['it can be saved, but not tested', 1750, '', 1, ['19', 'untried']],
  ['it would reach the default threshold', 1650, '', 1, ['18', '19']],
  ['the threshold is lower', 1650, 'evictionHard:\n  nodefs.available: 7.5%\n', 0, ['19', 'new']],
  ['a soft one is higher', 2200, 'evictionHard: {}\nevictionSoft: {"imagefs.available": "2Gi"}\n', 1, ['18', '19']],
] as const)('a snapshot causes no eviction if %s', async ([, free, config, status, expected]) => {
  const { box, backup, kept } = withDisk(free, config);
  expect(await backup()).toMatchObject({ status });
  expect(kept().map((name) => /2020-12-(\d+)|(untried)/.exec(name)?.slice(1).join('') ?? 'new')).toEqual(expected);
  expect((await facts(box.agent())).backup?.problem).toMatch(status ? 'so that the kubelet evicts no pods' : /^$/);
});

test('the backup timer is removed with its files, and the snapshots are kept', async () => {
  const { box, backup, kept } = nodeWithEtcd();
  const systemctlCalls = () => box.systemctl().filter((line) => /backup|^daemon-reload/.test(line));
  const other = file('/etc/kubernetes/x', 'x');
  await apply(box.agent(), nodeFiles([other, file(TIMER, '[Timer]\nOnCalendar=daily\n')]));
  expect(systemctlCalls().slice(-2)).toEqual(['daemon-reload', 'restart --no-block bootstrap-backup.timer']);
  expect((await facts(box.agent())).backup).toEqual({ taken: undefined, bytes: 0, due: DUE, problem: '' });
  await backup();
  await apply(box.agent(), nodeFiles([other]));
  expect(systemctlCalls()).toEqual(['stop bootstrap-backup.timer bootstrap-backup.service', 'daemon-reload']);
  expect((await facts(box.agent())).backup).toBeUndefined();
  expect(kept()).toHaveLength(1);
  expect(box.has(METRICS)).toBe(false);
});
