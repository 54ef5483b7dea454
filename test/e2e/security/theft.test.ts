import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, edit, must, NAMES, NODE_ADDRESSES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady, bootWith, OUT } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, HOME, RIG, ROOT } from '../support/places.ts';
import { admin, inHost, tryRig } from '../support/rig.ts';
import { userPath } from '../support/shell.ts';
import { until } from '../support/until.ts';

const OWN = join(HOME, 'theft');
const KEY = join(OWN, 'id');
const IDENTITY = join(OWN, 'identity');
const TOKEN_FILE = '/etc/kubernetes/tokens/tokens.csv';
const [FIRST, SECOND, IN_POD] = ['first4Kq7vTzWm41', 'second9Gt6wQaXb22', 'inPod3Hs8nLpRc57'];

const pod = (name: string) => `apiVersion: v1
kind: Pod
metadata: {name: ${name}}
spec:
  hostNetwork: true
  containers: [{name: main, image: 'busybox:1.37.0', command: [sh, -c, 'echo ${IN_POD}; sleep 1d']}]
  terminationGracePeriodSeconds: 0
`;

/** 401 if the API server does not know the caller; otherwise 200 or 403. */
const statusWith = (...login: readonly string[]) =>
  admin('curl', '-sk', '-o', '/dev/null', '-w', '%{http_code}', ...login, `https://${ENDPOINT}/api/v1/secrets`);
const asBearer = (token: string) => statusWith('-H', `Authorization: Bearer ${token}`);

const filesWith = (text: string) =>
  execFileSync('sh', ['-c', 'grep -rlF "$0" . || true', text], { cwd: CLUSTER, encoding: 'utf8' });

async function encrypt(file: string, text: string) {
  writeFileSync(join(CLUSTER, file), text);
  must(await bootstrap('pki', 'encrypt', file));
}

describe('a cluster with encrypted files', { timeout: 40 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    rmSync(OWN, { recursive: true, force: true });
    mkdirSync(OWN);
    copyFileSync(join(RIG, 'id_ed25519'), KEY);
    execFileSync('age-keygen', ['-o', IDENTITY], { stdio: 'pipe' });
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', IDENTITY);
    must(await bootstrap('pki', 'encrypt'));

    mkdirSync(join(CLUSTER, 'files'));
    await encrypt('files/tokens.csv', `${FIRST},ci,ci\n`);
    await encrypt('files/agent.yaml', pod('agent'));
    const dir = '/etc/kubernetes/tokens';
    edit({
      'spec.ssh.identityFile': KEY,
      'spec.encryption': { provider: 'secretbox' },
      'spec.files': [{ path: TOKEN_FILE, source: 'files/tokens.csv' }],
      'spec.staticPods': [{ source: 'files/agent.yaml', nodes: ['cp1'] }],
      'spec.apiServer': {
        extraArgs: { 'token-auth-file': TOKEN_FILE },
        extraVolumes: [{ name: 'tokens', hostPath: dir, mountPath: dir, readOnly: true }],
      },
    });
  });
  afterAll(() => {
    vi.unstubAllEnvs();
    // its machines no longer accept the key of the rig
    rmSync(join(CLUSTER, 'cluster.yaml'));
  });

  test('gets their plain text by user-data', async () => {
    must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT));
    await bootWith(NAMES);
    must(await bootstrap('apply', '--objects', '--yes'));
    await allReady();

    expect(await asBearer(FIRST)).toBe('403');
    expect(await inHost('cp2', `stat -c %a ${TOKEN_FILE}`)).toBe('600\n');
    expect(await until('the pod logs', () => kubectl('logs', 'agent-cp1'))).toContain(IN_POD);
    expect(must(await bootstrap('plan')).stdout).toContain('nothing to do');
  });

  test('gets a changed one by `apply`, and another by URL; the directory has no plain text', async () => {
    await encrypt('files/tokens.csv', `${SECOND},ci,ci\n`);
    await encrypt('files/by-url.yaml', pod('by-url'));
    edit({
      'spec.serve': { endpoint: '10.99.0.1:8443', httpCheckFrequency: '5s' },
      'spec.staticPods': [{ source: 'files/by-url.yaml.age', nodes: ['cp2'], via: 'http' }],
    });
    const { stdout, stderr } = must(await bootstrap('apply', '--yes', '--verbose'));
    expect([await asBearer(FIRST), await asBearer(SECOND)]).toEqual(['401', '403']);

    const server = startBootstrap('serve');
    const logged = await until('the pod logs', () => kubectl('logs', 'by-url-cp2')).finally(server.kill);
    expect(logged).toContain(IN_POD);
    for (const secret of [FIRST, SECOND, IN_POD]) {
      expect(stdout + stderr).not.toContain(secret);
      expect(filesWith(secret)).toBe('');
    }
    edit({ 'spec.staticPods': undefined, 'spec.serve': undefined });
    must(await bootstrap('apply', '--yes'));
  });

  test('ends the access of a thief with the commands of the manual', async () => {
    await kubectl('create', 'serviceaccount', 'thief');
    const account = (await kubectl('create', 'token', 'thief', '--duration=24h')).trim();
    const { token } = JSON.parse(must(await bootstrap('token', 'create', '-o', 'json')).stdout);
    cpSync(OWN, join(HOME, 'stolen'), { recursive: true, force: true });
    const loot = (name: string) => join(HOME, 'stolen', name);
    copyFileSync(join(CLUSTER, 'pki/admin.crt'), loot('admin.crt'));
    execFileSync('age', ['-d', '-i', IDENTITY, '-o', loot('admin.key'), join(CLUSTER, 'pki/admin.key.age')]);

    const ssh = ['ssh', '-F', join(CLUSTER, 'ssh_config'), '-o', 'BatchMode=yes', '-i', loot('id')];
    const succeeds = async (...command: readonly string[]) => (await tryRig('admin', ...command)).status === 0;
    const access = async () => ({
      admin: await statusWith('--cert', loot('admin.crt'), '--key', loot('admin.key')),
      tokens: [await asBearer(account), await asBearer(token)],
      ssh: await Promise.all(Object.values(NODE_ADDRESSES).map((each) => succeeds(...ssh, `root@${each}`, 'true'))),
      age: await Promise.all(
        ['pki/ca.key.age', 'files/tokens.csv.age'].map((file) =>
          succeeds('age', '-d', '-i', loot('identity'), '-o', '/dev/null', join(CLUSTER, file)),
        ),
      ),
    });
    expect(await access()).toEqual({
      admin: '200',
      tokens: ['403', '403'],
      ssh: [true, true, true],
      age: [true, true],
    });

    const page = readFileSync(join(ROOT, 'docs/guides/security.md'), 'utf8');
    const machines = Object.values(NODE_ADDRESSES).map((address) => `root@${address}`);
    const commands = (/## After a theft.*?```sh\n(.*?)```/s.exec(page)?.[1] ?? 'false')
      .replace(/^KEY=.*/m, `KEY=${KEY} MACHINES='${machines.join(' ')}'`)
      .replace(/^bootstrap \w+ login .*/gm, 'echo password | $&')
      .replace(/^bootstrap (?:.* --)?apply\b.*/gm, '$& --yes');
    const began = performance.now();
    await admin('sh', '-ec', `cd ${CLUSTER}; PATH=${userPath()}\n${commands}`);
    figure('theft', 'all commands', (performance.now() - began) / 1000, 's');

    expect(await access()).toEqual({
      admin: '401',
      tokens: ['401', '401'],
      ssh: [false, false, false],
      age: [false, false],
    });
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', `${IDENTITY}.new`);
    await waitUntilHealthy();
    expect(must(await bootstrap('plan')).stdout).toContain('nothing to do');
  });
});
