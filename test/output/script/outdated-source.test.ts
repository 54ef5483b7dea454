import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrapHere, emptyDir } from '../../support/cli.ts';
import { copies, reportOf, verdict } from './copies.ts';

test('the check rejects a directory of --out that lacks a later change of nodes/', async () => {
  const { ann, job, run } = await copies();
  const [out, edit] = [`--out ${join(ann, 'plain')}`, '--set spec.scheduler.extraArgs.v=3'];
  const fromCopy = () => verdict(ann, reportOf(job), 'cp1', 'plain');
  await run(ann, `render ${out}`);
  await run(ann, 'render');
  expect(await fromCopy()).toBe('accepted');

  await run(ann, `render ${edit}`);
  expect(await fromCopy()).toMatch(/nodes\/ has changed.*render --out \S*plain`/);
  await run(ann, `render ${edit} ${out}`);
  expect(await fromCopy()).toBe('accepted');
});

test('the check rejects a directory of --out that lacks a changed secret, which nodes/ omits', async () => {
  const { ann, job, run } = await copies();
  const { secret, recipient } = await newIdentity();
  vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', secret.reveal());
  onTestFinished(() => void vi.unstubAllEnvs());
  await run(ann, `pki encrypt --recipient ${recipient}`);
  const render = 'render --set spec.files=[{"path":"/etc/token","source":"token","sensitive":true}]';
  writeFileSync(join(ann, 'token'), 'old');
  await run(ann, `${render} --out ${join(ann, 'plain')}`);

  writeFileSync(join(ann, 'token'), 'new');
  await run(ann, render);

  expect(await verdict(ann, reportOf(job), 'cp1', 'plain')).toMatch(/nodes\/ has changed/);
});

test('the check names a CA key that was missing in the copy of the last delivery', async () => {
  const { ann, job, run } = await copies();
  rmSync(join(job, 'pki/etcd/ca.key'));
  await run(job, 'render --accept-losses');
  expect((await bootstrapHere(job, 'render')).stderr).not.toContain('ca.key');

  const generations = readFileSync(join(job, 'pki/generations'));
  const report = `file ${generations.toString('base64')} /var/lib/bootstrap/generations\n${reportOf(job)}`;
  expect(await verdict(ann, report)).toContain('pki/etcd/ca.key was removed');

  writeFileSync(join(ann, 'pki/generations'), generations);
  await run(ann, 'render');
  expect(await verdict(ann, report)).toBe('accepted');
  const exported = await bootstrapHere(ann, 'certs', 'export', 'etcd', '--out', emptyDir(), '--remove-key', '--yes');
  expect(exported).toMatchObject({ status: 0, stderr: expect.not.stringContaining('is missing') });
});
