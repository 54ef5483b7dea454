import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, expect, test, vi } from 'vitest';
import { copies, reportOf, verdict } from './copies.ts';

const DAY_MS = 864e5;

const clockAt = (time: number): string => `clock ${Math.floor(time / 1000)}\n`;

afterEach(() => void vi.useRealTimers());

test('a delivery script installs no certificates that are not valid yet on the node, and its advice works', async () => {
  const { ann, job, onDay, run } = await copies();
  const report = clockAt(Date.now() + DAY_MS) + reportOf(job);
  onDay(1.1);
  await run(ann, 'certs renew');
  expect(await verdict(ann, report)).toMatch(/for cp1 are not valid yet by its clock.*`bootstrap certs renew`/s);
  expect(await verdict(ann, report)).not.toContain('is behind');

  onDay(1);
  await run(ann, 'certs renew');
  expect(await verdict(ann, report)).toBe('accepted');
});

test('a delivery script installs no expired certificates, and its advice works', async () => {
  const { ann, onDay, run } = await copies();
  const later = clockAt(Date.now() + 370 * DAY_MS);
  const newMachine = `${later}end cp1 0`;
  expect(await verdict(ann, newMachine)).toMatch(/for cp1 have expired by its clock.*`bootstrap certs renew`/s);
  // this delivery changes no certificate
  expect(await verdict(ann, later + reportOf(ann))).toBe('accepted');

  onDay(370);
  await run(ann, 'certs renew');
  expect(await verdict(ann, newMachine)).toBe('accepted');
});

test('a delivery script repairs reverted control-plane machines, unless they have had a quorum without the others', async () => {
  const names = ['cp1', 'cp2', 'cp3'];
  const { ann, job, run } = await copies({ nodes: names.map((name, i) => ({ name, addresses: [`192.0.2.1${i}`] })) });
  const generations = readFileSync(join(job, 'pki/generations'), 'base64');
  for (let phase = 0; phase < 4; phase++) await run(ann, 'certs rotate-ca etcd --next-phase --yes');
  const reverted = (name: string) => `file ${generations} /var/lib/bootstrap/generations\n${reportOf(job, name)}`;
  const withReverted = (count: number, chosen = 'cp1') =>
    verdict(ann, names.map((name, i) => (i < count ? reverted(name) : reportOf(ann, name))).join('\n'), chosen);

  expect(await withReverted(1)).toBe('accepted');
  expect(await withReverted(2)).toMatch(/may have other data than the other members.*revert cp3 too/s);
  // afterwards, the two others would be rejected
  expect(await withReverted(3)).toContain('run the delivery script for cp1 cp2 cp3 together');
  expect(await withReverted(3, 'cp1 cp2 cp3')).toBe('accepted');
});
