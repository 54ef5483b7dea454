import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { readManifest } from '../../../src/kubernetes/api/manifest.ts';
import { mergeKubeconfig } from '../../../src/output/files/merge-kubeconfig.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { emitYaml } from '../../../src/util/yaml-emit.ts';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';

function config(cluster: string, server = 'a', ca = 'YQ==', user: JsonMap = { token: 'on' }, context = 'ann@no') {
  return {
    clusters: [
      { name: cluster, cluster: { server: `https://${server}.example.com`, 'certificate-authority-data': ca } },
    ],
    contexts: [{ name: context, context: { cluster, user: 'ann@no' } }],
    users: [{ name: 'ann@no', user }],
    'current-context': context,
  };
}

function fileWith(text: string): string {
  const file = join(emptyDir(), 'config');
  writeFileSync(file, text);
  return file;
}

const WORK = `apiVersion: v1
kind: Config
clusters:
- name: work
  cluster: {server: "https://work.example.com", insecure-skip-tls-verify: yes}
`;

const FILES = [
  ['nothing', '', []],
  ['only a comment', '# mine', []],
  ['only ---', '---\n', []],
  ['a final ---', `# mine\n${WORK}---\n`, ['work']],
  ['line endings of Windows', `\ufeff${WORK.replaceAll('\n', '\r\n')}`, ['work']],
  ['a duplicate key', `${WORK}kind: Config\n`, ['work']],
  ['an alias', `${WORK}contexts: &none []\nusers: *none\n`, ['work']],
  ['JSON', JSON.stringify(readManifest(WORK)), ['work']],
] as const;

test.each(FILES)('a file with %s is extended, and means the same in YAML 1.1', async (_, text, others) => {
  const file = fileWith(text);
  expect(await mergeKubeconfig(file, config('no'))).toEqual([]);
  const merged = readFileSync(file, 'utf8');
  expect(readManifest(merged)).toMatchObject({
    ...config('no'),
    clusters: [...others.map((name) => ({ name, cluster: { 'insecure-skip-tls-verify': true } })), { name: 'no' }],
  });
  expect(merged.includes('# mine')).toBe(text.includes('# mine'));
});

test.runIf(needTool('kubectl'))('kubectl reads these files afterwards', async () => {
  const files = FILES.map(([, text]) => fileWith(text));
  for (const file of files) await mergeKubeconfig(file, config('no'));
  const env = { ...process.env, KUBECONFIG: files.join(':') };
  const names = execFileSync('kubectl', ['config', 'get-clusters'], { env, encoding: 'utf8' });
  expect(names.trim().split('\n').sort()).toEqual(['NAME', 'no', 'work']);
});

test('a directory is reported', async () => {
  await expect(mergeKubeconfig(emptyDir(), config('no'))).rejects.toMatchObject({
    code: 'failed',
    message: expect.stringContaining('cannot be read'),
  });
});

test.each([
  ['cluster "no"', config('no', 'b', 'Yg==')],
  ['context "ann@no", for the cluster "work"', config('work', 'b', 'Yg==')],
  ['user "ann@no", for the cluster "work"', config('work', 'b', 'Yg==', {}, 'office')],
])('the %s of another cluster is kept', async (what, present) => {
  const file = fileWith(emitYaml(present));
  await expect(mergeKubeconfig(file, config('no'))).rejects.toThrow(`already has a ${what}`);
  expect(readFileSync(file, 'utf8')).toBe(emitYaml(present));
});

test.each([
  ['CA', config('no', 'a', 'Yg==')],
  ['server', config('no', 'b')],
])('a replaced %s is reported', async (what, present) => {
  expect(await mergeKubeconfig(fileWith(emitYaml(present)), config('no'))).toEqual([
    expect.stringContaining(`replaced the ${what} of the cluster "no"`),
  ]);
});

test('a client secret is kept for the same issuer only', async () => {
  const login = (...args: readonly string[]) => config('no', 'a', 'YQ==', { exec: { args } });
  const file = fileWith(emitYaml(login('--oidc-issuer-url=a', '--oidc-client-secret=hush')));
  await mergeKubeconfig(file, login('--oidc-issuer-url=a', '--oidc-extra-scope=email'));
  expect(readFileSync(file, 'utf8')).toMatch(/scope=email.*secret=hush/s);
  await mergeKubeconfig(file, login('--oidc-issuer-url=b'));
  expect(readFileSync(file, 'utf8')).not.toContain('hush');
});
