import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrap, bootstrapProcess, bootstrapWith, filesOf, snapshot } from '../../support/cli.ts';
import { newClusterText, repository } from '../../support/repository.ts';

const SPEC = { encryption: { provider: 'secretbox' } };
const EDIT = newClusterText({
  ...SPEC,
  scheduler: { extraArgs: { v: 4 } },
  apiServer: { certSANs: ['a.example.com'] },
});

function initialized() {
  const repo = repository({ 'cluster.yaml': newClusterText(SPEC) });
  expect(bootstrap(repo.root, 'init').status).toBe(0);
  return { ...repo, withKeys: (...args: readonly string[]) => bootstrap(repo.root, ...args) };
}

async function encrypted() {
  const repo = initialized();
  const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
  expect(bootstrapWith(env, repo.root, 'pki', 'encrypt').status).toBe(0);
  repo.commit();
  return { ...repo, withKeys: (...args: readonly string[]) => bootstrapWith(env, repo.root, ...args) };
}

describe('a clone without keys', () => {
  test.each(['only the cluster file', 'certificates', 'encrypted keys'])('with %s can be reviewed', async (content) => {
    const repo = content === 'encrypted keys' ? await encrypted() : initialized();
    if (content === 'certificates')
      repo.git('add', '--force', ...filesOf(repo.root).filter((path) => /^pki\/.*\.(?:crt|pub)$/.test(path)));
    repo.commit();
    const audited = repo.withKeys('audit', '-o', 'json');
    const clone = repo.clone();
    expect(bootstrap(clone, 'audit', '-o', 'json')).toEqual(audited);

    writeFileSync(join(clone, 'cluster.yaml'), EDIT);
    const before = snapshot(clone);
    const planned = bootstrap(clone, 'plan', '--base', 'origin/main');
    expect([planned.status, planned.stderr]).toEqual([2, '']);
    expect(planned.stdout).toMatch(
      /reissued apiserver of cp1, cp2, cp3: .*restarts: kube-scheduler on each; nothing else/s,
    );

    // the thread of the other commands still has the keys that it has encrypted
    const rendered = bootstrapProcess(clone, 'render', '--dry-run');
    expect([rendered.status, rendered.stderr]).toEqual([0, expect.stringContaining('secret files are left out')]);
    expect(rendered.stdout.match(/^\+ +- --v=4$/gm)).toHaveLength(1);
    expect(snapshot(clone)).toEqual(before);
  });

  test('`render --dry-run` finds the same public changes as with keys', async () => {
    const repo = await encrypted();
    const clone = repo.clone();
    expect(bootstrap(clone, 'render', '--dry-run').stdout).toMatch(/^nothing to change/);

    for (const dir of [clone, repo.root]) writeFileSync(join(dir, 'cluster.yaml'), EDIT);
    const { certificates, files, objects } = JSON.parse(repo.withKeys('render', '--dry-run', '-o', 'json').stdout);
    expect(JSON.parse(bootstrap(clone, 'render', '--dry-run', '-o', 'json').stdout)).toMatchObject({
      certificates,
      files,
      objects,
    });
  });

  test('`plan --base` shows certificates that were renewed since the revision', async () => {
    const repo = await encrypted();
    expect(repo.withKeys('certs', 'renew', 'apiserver', '--node', 'cp2').status).toBe(0);
    expect(repo.plan().stdout).toMatch(/reissued apiserver of cp2: a new one is in pki\/\n.*nothing restarts/s);
  });

  test('may lack files that git ignores, but no others', () => {
    const spec = {
      files: [{ path: '/etc/kubernetes/pki/tokens.csv', source: 'secrets/tokens.csv', sensitive: true }],
      apiServer: { extraArgs: { 'token-auth-file': '/etc/kubernetes/pki/tokens.csv' } },
      ssh: { configFile: 'secrets/ssh_config' },
      charts: [
        {
          name: 'a',
          namespace: 'a',
          chart: 'oci://127.0.0.1:1/a',
          version: '1.0.0',
          valuesFiles: ['secrets/values.yaml'],
        },
      ],
    };
    const secrets = {
      'secrets/tokens.csv': 'hunter2,ann,1\n',
      'secrets/ssh_config': '',
      'secrets/values.yaml': 'a: b',
    };
    const repo = repository({ 'cluster.yaml': newClusterText(spec), '.gitignore': 'secrets/\n', ...secrets });
    const clone = repo.clone();

    for (const dir of [repo.root, clone]) {
      const { status, stdout, stderr } = bootstrap(
        dir,
        'plan',
        '--base',
        'HEAD',
        '--set',
        'spec.scheduler.extraArgs.v=4',
      );
      expect([status, stdout], stderr).toEqual([2, expect.stringMatching(/^unknown .*secrets\/tokens.csv/ms)]);
      expect(stdout).toMatch(/^3 nodes change \(3 files\); restarts: kube-scheduler on each/m);
    }
    expect([bootstrap(clone, 'audit').status, bootstrap(clone, 'render', '--dry-run').status]).toEqual([2, 0]);

    rmSync(join(clone, '.gitignore'));
    expect(bootstrap(clone, 'plan', '--base', 'HEAD').status).toBe(65);
  });
});

test('`render --dry-run` shows a change once for equal nodes, without digests', () => {
  const { stdout } = bootstrap(initialized().root, 'render', '--dry-run', '--set', 'spec.scheduler.extraArgs.v=4');
  expect(stdout.match(/- --v=4/g)).toHaveLength(1);
  expect(stdout.match(/^kube-scheduler restarts: --v=4 is new$/gm)).toHaveLength(1);
  expect(stdout).toMatch(/\(the same change on cp2, cp3\).*kube-scheduler.yaml, also on cp2, cp3\n/s);
  expect(stdout).not.toContain('digest');
});

test('no review shows a secret of either side', () => {
  const spec = (secret: string, sensitive: boolean) => ({
    httpProxy: { url: 'http://proxy.example.com:3128' },
    etcd: {
      local: {
        extraArgs: { 'discovery-password': secret, 'discovery-proxy': `http://ann:${secret}@proxy.example.com` },
      },
    },
    kubelet: { extraArgs: { 'manifest-url-header': `X-Key:${secret}` } },
    scheduler: { extraEnvs: [{ name: 'A', value: secret }] },
    files: [
      { path: '/etc/a', content: secret, sensitive: true },
      { path: '/etc/b', content: sensitive ? secret : 'public', sensitive },
      { path: `/etc/c${sensitive}`, content: secret, sensitive: true },
      { path: '/etc/d', content: `user = ann\nDB_PASSWORD = ${secret}\n` },
    ],
    staticPods: [
      {
        manifest: {
          ...{ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'a' } },
          spec: {
            containers: [{ name: 'a', image: 'a:1', args: [`--client-secret=${secret}: "x"`, '--api-key', secret] }],
          },
        },
      },
    ],
  });
  const repo = repository({ 'cluster.yaml': newClusterText(spec('hunter1', true)) });
  repo.write({ 'cluster.yaml': newClusterText(spec('hunter2', false)) });

  for (const option of ['--verbose', '--output=json']) {
    const { status, stdout, stderr } = repo.plan(option);
    expect([status, stdout], stderr).toEqual([2, expect.stringContaining('--discovery-password=[another secret]')]);
    expect((stdout + stderr).match(/.{0,80}hunter.{0,20}/g)).toBeNull();
  }
  expect(bootstrap(repo.root, 'render', '--dry-run').stdout.match(/.*hunter.*/g)).toBeNull();
});

test('a secret file in git restarts nothing, unless it changes', () => {
  const key = (text: string) => `-----BEGIN PRIVATE KEY-----\n${text}\n-----END PRIVATE KEY-----\n`;
  const repo = repository({
    'cluster.yaml': newClusterText({ files: [{ path: '/etc/a.key', source: 'a' }] }),
    a: key('one'),
  });
  expect(repo.plan('--set', 'spec.ssh.user=ann')).toMatchObject({ status: 0, stderr: '' });
  repo.write({ a: key('two') });
  expect(repo.plan('--verbose').stdout).toMatch(/^cp1, cp2, cp3 {2}changes\n {2}~ \/etc\/a.key {2}secret\n/);
});
