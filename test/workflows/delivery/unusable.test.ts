import { cpSync, readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';
import { workspace } from '../../../src/cli/workspace.ts';
import { checkCopy } from '../../../src/workflows/delivery/check-copy.ts';
import { recordCopy } from '../../../src/workflows/delivery/record-copy.ts';
import { sourceOnDisk } from '../../../src/workflows/delivery/source.ts';
import { emptyDir } from '../../support/cli.ts';
import { copies, reportOf, verdict } from './copies.ts';

const DAY_MS = 864e5;
const KUBELET_OWN = '/var/lib/kubelet/pki/kubelet-client-current.pem';

const clockAt = (time: number): string => `clock ${Math.floor(time / 1000)}\n`;

afterEach(() => void vi.useRealTimers());

test('a recipe installs no certificates that are not valid yet on the node, and its advice works', async () => {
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

test('a recipe installs no expired certificates, and its advice works', async () => {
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

test('a recipe names the certificate of a kubelet that is from a removed CA', async () => {
  const { ann, job, run } = await copies();
  const inIssue = emptyDir();
  for (const phase of ['trust', 'issue', 'distrust']) {
    await run(ann, 'certs rotate-ca kubernetes --next-phase --yes');
    if (phase === 'issue') cpSync(ann, inIssue, { recursive: true });
  }
  const withIdentity = (identity: string, files: string) =>
    `file ${readFileSync(join(identity, 'pki/nodes/w1/kubelet.crt'), 'base64')} ${KUBELET_OWN}\n${reportOf(files, 'w1')}`;
  const before = (report: string) => verdict(ann, `${reportOf(ann)}\n${report}`, 'w1');
  const space = workspace({ dir: ann });
  const after = (reports: string) =>
    recordCopy({ warn() {} } as never, { space, source: sourceOnDisk(space), kubeconfig: '', chosen: ['w1'], reports });

  expect(await before(withIdentity(job, inIssue))).toContain(`rm ${KUBELET_OWN} && systemctl restart kubelet`);
  expect(await before(withIdentity(ann, inIssue))).toBe('accepted');

  // a worker that has missed the entire rotation needs its files first
  expect(await before(withIdentity(job, job))).toBe('accepted');
  await expect(after(withIdentity(job, ann))).rejects.toThrow(`the kubelet of w1 uses ${KUBELET_OWN}`);
  await expect(after(reportOf(ann, 'w1'))).resolves.toEqual([]);
});

test('a recipe repairs reverted control-plane machines, unless they have had a quorum without the others', async () => {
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

test('a recipe does not wait between reverted control-plane machines, even if their API responds', async () => {
  const names = ['cp1', 'cp2', 'cp3'];
  const { ann, job, run } = await copies({ nodes: names.map((name, i) => ({ name, addresses: [`192.0.2.1${i}`] })) });
  for (let phase = 0; phase < 4; phase++) await run(ann, 'certs rotate-ca etcd --next-phase --yes');

  const read = (path: string) => readFileSync(join(job, path));
  const server = createServer(
    { cert: read('pki/nodes/cp1/apiserver.crt'), key: read('pki/nodes/cp1/apiserver.key') },
    (_, response) => response.end(JSON.stringify({ metadata: {}, items: [] })),
  );
  server.listen(JSON.parse(`${read('cluster.yaml')}`).spec.apiServer.bindPort, '127.0.0.1');
  onTestFinished(() => void server.close());

  const generations = `file ${read('pki/generations').toString('base64')} /var/lib/bootstrap/generations`;
  const space = workspace({ dir: ann });
  const awaited = (dir: string) =>
    checkCopy({ warn: expect.unreachable, note() {} } as never, {
      ...{ space, source: sourceOnDisk(space), kubeconfig: join(ann, 'super-admin.conf'), chosen: names },
      reports: names.map((name) => `${generations}\n${reportOf(dir, name)}`).join('\n'),
    });
  expect(await awaited(ann)).toHaveLength(12);
  expect(await awaited(job)).toEqual([]);
});
