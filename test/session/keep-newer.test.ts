import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { bootstrapHere, clusterDir, emptyDir, snapshot } from '../support/cli.ts';
import { API_SERVER, dayOf, desired, onDay, renewalOf, specOf } from '../support/desired-files.ts';
import { DAY } from '../support/pki-tools.ts';

// @module-tag slow: 10 s
const ONE_HOUR = 1 / 24;

beforeEach(() => void vi.useFakeTimers({ toFake: ['Date'] }));
afterEach(() => void vi.useRealTimers());

/** A copy from day 0, and a node whose certificates were renewed on this day in the original, with this cluster file. */
async function renewedOn(day: number, spec = specOf()) {
  onDay(0);
  const [dir, copy] = [clusterDir(specOf()), emptyDir()];
  await bootstrapHere(dir, 'init');
  cpSync(dir, copy, { recursive: true });

  onDay(day);
  writeFileSync(join(dir, 'cluster.yaml'), spec);
  expect(await bootstrapHere(dir, 'certs', 'renew')).toMatchObject({ status: 0 });
  return { dir, copy, node: (await desired(dir)).files };
}

test('an old copy keeps all files of the node, warns, and stores no key of the node', async () => {
  const { dir, copy, node } = await renewedOn(100);
  const before = snapshot(copy);
  const { files, warnings } = await desired(copy, node);
  expect(files).toEqual(node);
  expect(warnings).toMatch(
    /directory is behind: cp1 has \d+ newer certificates, which are kept\n.*certs renew --apply/,
  );
  expect(snapshot(copy)).toEqual(before);

  cpSync(join(dir, 'pki'), join(copy, 'pki'), { recursive: true });
  expect(await desired(copy, node)).toEqual({ files: node, warnings: '', reads: 1 });
});

test('a renewal of one name, or with nothing due, keeps the other certificates', async () => {
  const { copy, node } = await renewedOn(100);
  onDay(110);
  expect((await desired(copy, node, renewalOf('apiserver', 30 * DAY))).files).toEqual(node);

  const { files } = await desired(copy, node, renewalOf('apiserver'));
  expect([dayOf(files), dayOf(files, '/etc/kubernetes/pki/etcd/peer.crt')]).toEqual([110, 100]);
});

test.each([350, 400])('a copy whose own certificates are due or expired on day %i issues new ones', async (day) => {
  const { copy, node } = await renewedOn(100);
  onDay(day);
  expect(dayOf((await desired(copy, node)).files)).toBe(day);
});

test('a shorter validity is installed and kept, and the job of an old copy renews it in time', async () => {
  const { dir, copy, node } = await renewedOn(100, specOf(', certValidity: 240h'));
  expect((await desired(dir, (await desired(copy)).files)).files).toEqual(node);
  expect((await desired(copy, node)).files).toEqual(node);

  onDay(108);
  expect(dayOf((await desired(copy, node, renewalOf('apiserver', 3 * DAY))).files)).toBe(108);
});

test('other names in an old cluster file get a new certificate, which a saved plan must have listed', async () => {
  const { copy, node } = await renewedOn(100, specOf('', 'apiServer: {certSANs: [api.example.org]}'));
  onDay(110);
  const planned = () => desired(copy, node, { dryRun: true }, { hasSavedPlan: true });
  await expect(planned()).rejects.toMatchObject({ code: 'refused', hint: expect.stringContaining('certs renew') });

  const { files, warnings } = await desired(copy, node);
  expect([dayOf(files), dayOf(files, '/etc/kubernetes/pki/etcd/peer.crt')]).toEqual([110, 100]);
  expect(warnings).toContain('not apiserver of cp1');
  expect(readFileSync(join(copy, 'pki/nodes/cp1/apiserver.crt'))).toEqual(files.get(API_SERVER));

  await bootstrapHere(copy, 'certs', 'renew');
  expect(dayOf((await planned()).files)).toBe(110);
});

test('certificates from a clock that was ahead are replaced, and never prevent a renewal', async () => {
  const { copy, node } = await renewedOn(100);
  onDay(99);
  expect(dayOf((await desired(copy, node)).files)).toBe(0);

  // two minutes before their issue, they are valid already
  onDay(100 - ONE_HOUR / 30);
  const { files } = await desired(copy, node, renewalOf('apiserver'));
  expect(files.get(API_SERVER)).toEqual(readFileSync(join(copy, 'pki/nodes/cp1/apiserver.crt')));
});

test('a directory with certificates from a clock that was ahead issues valid ones', async () => {
  const { dir, copy } = await renewedOn(100);
  onDay(50);
  expect(dayOf((await desired(dir, (await desired(copy)).files)).files)).toBe(50);
});

test('the repair of a lost certificate or key does not install an older one', async () => {
  const { copy, node } = await renewedOn(100);
  onDay(110);
  const damaged = new Map(node).set(API_SERVER, Buffer.from('damaged'));
  damaged.set('/var/lib/bootstrap/current', Buffer.from('2\n'));
  damaged.set(`/var/lib/bootstrap/revisions/2/files${API_SERVER}`, node.get(API_SERVER) ?? Buffer.alloc(0));
  expect((await desired(copy, damaged)).files).toEqual(node);

  damaged.delete('/etc/kubernetes/pki/apiserver.key');
  expect(dayOf((await desired(copy, damaged)).files)).toBe(110);
});

test('a CA certificate that was renewed for the same key is kept', async () => {
  const { dir, copy } = await renewedOn(100);
  rmSync(join(dir, 'pki/ca.crt'));
  const node = (await desired(dir)).files;

  const { files, warnings } = await desired(copy, node);
  expect(dayOf(files, '/etc/kubernetes/pki/ca-bundle.crt')).toBe(100);
  expect(files).toEqual(node);
  expect(warnings).toContain('cp1 has a renewed certificate of the kubernetes CA');

  writeFileSync(join(copy, 'pki/ca.crt'), node.get('/etc/kubernetes/pki/ca.crt') ?? '');
  expect((await desired(copy, node)).warnings).not.toContain('kubernetes CA');
});
