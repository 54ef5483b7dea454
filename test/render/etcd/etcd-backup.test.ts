import { expect, test } from 'vitest';
import { clusterOf, render, specOf, textOf } from '../../support/render-fixtures.ts';

const SERVICE = '/etc/systemd/system/bootstrap-backup.service';
const TIMER = '/etc/systemd/system/bootstrap-backup.timer';
const withBackup = (backup: object) => specOf(1, { etcd: { backup } });

test('a node has a timer and a service for etcd snapshots only if backups are configured', async () => {
  const command = ['/opt/keep it', '--to=$HOME/100%'];
  const output = await render(withBackup({ schedule: '*-*-* 00/6:00', directory: '/srv/a b', command }));
  expect(textOf(output, TIMER)).toContain('\nOnCalendar=*-*-* 00/6:00\n');
  expect(textOf(output, SERVICE)).toBe(`# Made by bootstrap; the next apply overwrites what is changed here.
[Unit]
Description=Takes a snapshot of etcd, and tests it
RequiresMountsFor=/var/lib/bootstrap "/srv/a b"
[Service]
Type=oneshot
ExecStart=/bin/sh \\
    /var/lib/bootstrap/node.sh \\
    backup \\
    https://127.0.0.1:2379 \\
    cp1 \\
    "/srv/a b" \\
    5 \\
    "/opt/keep it" \\
    "--to=$$HOME/100%%"
`);
  const paths = (await render(specOf(1))).fileSets.flatMap(({ files }) => files.map(({ path }) => path));
  expect(paths).not.toContain(SERVICE);
  expect(paths).not.toContain(TIMER);
});

test('a backup schedule must be a systemd calendar expression, and backups of an external etcd are rejected', () => {
  // as systemd-analyze calendar of 252 accepts and rejects them
  for (const schedule of [
    ...['daily', 'Quarterly', 'daily UTC', 'Mon..Fri 02:30 Europe/Berlin', 'Sat', 'Mon,Thu *-*-* 3:05:00'],
    ...['*:0/15', '*-*-01..10 5:00', '*-*-*', '*-02~03', '2027-1/3-1 00:00', '5,17:30 UTC'],
  ])
    expect(() => clusterOf(withBackup({ schedule })), schedule).not.toThrow();
  for (const schedule of [
    '',
    '25:00',
    '12',
    'nightly',
    'Mon, Tue 03:00',
    '*-13-01',
    '*/2-*-* 3:00',
    '0 3 * * *',
    'daily 3:00',
  ])
    expect(() => clusterOf(withBackup({ schedule })), schedule).toThrow();
  const external = { endpoints: ['http://10.0.0.9:2379'] };
  expect(() => clusterOf(specOf(1, { etcd: { external, backup: {} } }))).toThrow();
});
