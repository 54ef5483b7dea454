import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapHere, emptyDir } from '../support/cli.ts';
import { blocksOf, read } from '../support/manual.ts';

const [QUICK_START = [], , USER_DATA = [], CERTIFICATES = []] = blocksOf('README.md', 'sh').map((block) =>
  block
    .trim()
    .replace(/\s*\\\n\s*/g, ' ')
    .split('\n'),
);

async function run(dir: string, command = ''): Promise<string> {
  const { status, stdout, stderr } = await bootstrapHere(dir, ...command.split(' ').slice(1));
  expect(status, `${command}\n${stderr}`).toBe(0);
  return stdout;
}

test('the commands for cloud machines write the user-data of each node', async () => {
  const dir = emptyDir();
  for (const command of USER_DATA) await run(dir, command);
  expect(readdirSync(join(dir, 'cloud/user-data')).join()).toMatch(/cp1.*cp2.*cp3/);
});

test('the commands for certificates renew them, and begin a rotation', async () => {
  const dir = emptyDir();
  await run(dir, QUICK_START[0]);
  const certificate = () => readFileSync(join(dir, 'prod/nodes/cp1/etc/kubernetes/pki/apiserver.crt'), 'utf8');
  const before = certificate();
  for (const command of CERTIFICATES) await run(dir, command);
  expect(certificate()).not.toBe(before);
  expect(await run(dir, 'bootstrap certs rotate-ca --status --dir prod')).toContain('kubernetes');
});

test('the profile produces the line of the manifest', async () => {
  const [, path = '', line = '', result = ''] =
    /Add to `(\S+)`.*?\| `(.*?)` \| `(.*?)` \|/s.exec(read('README.md')) ?? [];
  const dir = emptyDir();
  const template = await run(dir, /`(bootstrap templates show .*?)`/.exec(read('README.md'))?.[1]);
  mkdirSync(dirname(join(dir, 'prod', path)), { recursive: true });
  writeFileSync(join(dir, 'prod', path), template.replace(/^( *)- --leader-elect=true\n/m, `$&$1${line}\n`));
  writeFileSync(join(dir, 'prod/profiles/team.yaml'), blocksOf('README.md', 'yaml')[0] ?? '');
  await run(dir, QUICK_START[0]?.replace('--profile ha', '--profile team'));
  expect(readFileSync(join(dir, 'prod/nodes/cp3/etc/kubernetes/manifests/kube-scheduler.yaml'), 'utf8')).toContain(
    result,
  );
});
