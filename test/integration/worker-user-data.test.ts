// @module-tag slow: 28 s
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { BOOTSTRAP, snapshot } from '../support/cli.ts';
import { projectWith } from '../support/library.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('`user-data --workers`', { timeout: 120_000 }, () => {
  const api = realApi();
  const generate = () => api.run(0, 'user-data', '--workers', 'pool');

  test('reports only the token if there is no other secret', async () => {
    await api.apply();
    expect(await generate()).not.toContain('other secrets');
  });

  test('gives the same bytes as the library, whose script then exits', async () => {
    const project = projectWith(`import { generateUserData, loadCluster } from 'bootstrap-kubernetes';
      const { nodes, token } = await generateUserData(await loadCluster(process.argv[2]), { workers: 'pool' });
      console.log(JSON.stringify({ base64: nodes[0].content.toBase64(), token }));`);
    const { stdout } = await promisify(execFile)(process.execPath, ['script.mjs', api.dir], {
      cwd: project,
      timeout: 30_000,
    });

    const { base64, token } = JSON.parse(stdout);
    expect(token).toEqual({ id: expect.any(String), expires: expect.any(String), isNew: false });
    expect(await api.run(0, 'user-data', '--workers', 'pool', '--out', '-', '-o', 'json')).toContain(base64);
  });

  test('extends the token although a pin is missing', async () => {
    const stale = `spec.images.etcd=registry.k8s.io/etcd:3.6.1-0@sha256:${'7'.repeat(64)}`;
    const output = await api.run(0, 'user-data', '--workers', 'pool', '-o', 'json', '--set', stale);
    expect(output).toContain('"isNew": false');
    expect(output).toContain('has no pin');
  });

  test('extends the token, but writes nothing, if the workers would run an image without its pin', async () => {
    const stale = `spec.images.pause=registry.k8s.io/pause:3.1@sha256:${'7'.repeat(64)}`;
    const expiries = async () =>
      JSON.stringify(
        (await api.get('/api/v1/namespaces/kube-system/secrets')).items.map(({ data }: never) => data?.['expiration']),
      );
    const before = await expiries();

    const output = await api.run(
      65,
      'user-data',
      '--workers',
      'pool',
      '--ttl',
      '30d',
      '--out',
      'unpinned',
      '--set',
      stale,
    );
    expect(await expiries()).not.toBe(before);
    expect(output).toContain('run `bootstrap images pin`');
    expect(existsSync(join(api.dir, 'unpinned'))).toBe(false);
  });

  test('calls a token new after the previous one was deleted, also with --quiet', async () => {
    const quietly = () => api.run(0, 'user-data', '--workers', 'pool', '-q', '-o', 'json');
    const extended = await quietly();
    expect(extended).toContain('"isNew": false');
    expect(extended).not.toContain('new token');

    const id = /"id": "(\w+)"/.exec(extended)?.[1];
    await api.send('DELETE', `/api/v1/namespaces/kube-system/secrets/bootstrap-token-${id}`);
    const created = await quietly();
    expect(created).toContain('"isNew": true');
    expect(created).toMatch(/new token .* launch template/);
  });

  test('with --dry-run neither creates nor extends a token', async () => {
    const tokens = () => api.get('/api/v1/namespaces/kube-system/secrets').then(({ items }) => items);
    const review = (...args: readonly string[]) => api.run(0, 'user-data', '--dry-run', '-o', 'json', ...args);
    const before = await tokens();
    const files = snapshot(join(api.dir, 'user-data'));

    expect(await review('--workers', 'other')).toMatch(/"needsRun": true/);
    expect(await review('--workers', 'pool', '--ttl', '90d')).toMatch(/"needsRun": true/);
    expect(await review('--workers', 'pool')).toMatch(/"needsRun": false/);
    expect(await tokens()).toEqual(before);
    expect(snapshot(join(api.dir, 'user-data'))).toEqual(files);
  });

  test('shortens the life of a token only for --ttl', async () => {
    const daysLeft = async (...args: readonly string[]) => {
      const output = await api.run(0, 'user-data', '--workers', 'pool', '-o', 'json', ...args);
      return Math.round((Date.parse(/"expires": "(.*?)"/.exec(output)?.[1] ?? '') - Date.now()) / 86_400_000);
    };
    expect(await daysLeft('--ttl', '365d')).toBe(365);
    expect(await daysLeft()).toBe(365);
    expect(await daysLeft('--ttl', '1d')).toBe(1);
    expect(await daysLeft()).toBe(7);
  });

  const PODS = '/api/v1/namespaces/kube-system/pods';
  /** Creates the mirror pod of a manifest of cp1, as its kubelet would. */
  async function mirror(component: string, edit = (text: string) => text) {
    const pod = parse(
      edit(readFileSync(join(api.dir, `nodes/cp1/etc/kubernetes/manifests/${component}.yaml`), 'utf8')),
    );
    const name = `${component}-cp1`;
    const annotations = { ...pod.metadata.annotations, 'kubernetes.io/config.mirror': 'mirror' };
    await api.send('DELETE', `${PODS}/${name}?gracePeriodSeconds=0`);
    const body = { metadata: { ...pod.metadata, name, annotations }, spec: { ...pod.spec, nodeName: 'cp1' } };
    expect(await api.send('POST', PODS, body)).toMatchObject({ status: 201 });
  }

  test('never gives a kubelet that is newer than the oldest API server', async () => {
    const userData = async (spec: object, status = 0) => {
      api.setSpec({ packages: {}, ...spec });
      const output = await api.run(status, 'user-data', '--workers', 'pool', '--readable');
      return { output, text: readFileSync(join(api.dir, 'user-data/pool.yaml'), 'utf8') };
    };
    const { text } = await userData({});
    const warning = expect.stringContaining('the workers get Kubernetes v1.34.3 instead of v1.35.10');
    const upgrade = { from: 'v1.35.10', since: '2026-01-01T00:00:00Z' };
    expect(await userData({ kubernetesVersion: 'v1.35.10' })).toEqual({ text, output: warning });
    expect(await userData({ kubernetesVersion: 'v1.36.2', upgrade })).toEqual({ text, output: warning });

    // an API server that is not the one that responds
    await mirror('kube-apiserver', (manifest) => manifest.replace(':v1.34.3', ':v1.34.1'));
    expect((await userData({ kubernetesVersion: 'v1.35.10' })).text).toContain('kubelet_version=1.34.1');
    await mirror('kube-apiserver', (manifest) =>
      manifest.replace(/( +- )kube-apiserver\n/, '$&$1--emulated-version=1.33\n'),
    );
    expect((await userData({})).text).toContain('kubelet_version=1.33.');

    const kubelet = { source: 'https://localhost/kubelet', sha256: '0'.repeat(64) };
    expect((await userData({ packages: { kubelet } }, 76)).output).toContain('has only one version of the kubelet');
    await mirror('kube-apiserver');
    api.setSpec({});
    await generate();
  });

  test('`--compare` trusts the API more than the first settings', async () => {
    const review = [BOOTSTRAP, 'user-data', '--dry-run', '-o', 'json'];
    const upgraded = { kubernetesVersion: 'v1.35.10' };
    api.setSpec(upgraded);
    api.write('first.json', spawnSync(process.execPath, review, { cwd: api.dir }).stdout);
    for (const component of ['kube-apiserver', 'kube-controller-manager', 'etcd']) await mirror(component);

    const compare = (status: number, spec: object) => {
      api.setSpec(spec);
      return api.run(status, 'user-data', '--dry-run', '--compare', 'first.json');
    };
    const moved = { controlPlaneEndpoint: '127.0.0.1:1' };
    const nodes = [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`192.0.2.1${i}`] }));
    expect(await compare(76, upgraded)).toContain('an upgrade needs SSH');
    expect(await compare(76, { nodes })).toContain('etcd on cp2 and cp3 would not join');
    expect(await compare(76, moved)).toContain('only new machines would use 127.0.0.1:1');
    await compare(0, {});
  });

  test('fails on a full disk', () => {
    const line = '"$0" "$1" user-data --workers pool --out - >/dev/full';
    const ran = spawnSync('sh', ['-c', line, process.execPath, BOOTSTRAP], { cwd: api.dir, encoding: 'utf8' });
    expect(ran).toMatchObject({ status: 1, stderr: expect.stringContaining('no space left on device') });
  });

  test('is named as outdated only after a change that affects the group', async () => {
    api.setSpec({ scheduler: { extraArgs: { v: 4 } } });
    expect(await api.run(0, 'render')).not.toContain('outdated');
    api.setSpec({ nodeGroups: { pool: { kubelet: { config: { maxPods: 50 } } } } });
    expect(await api.run(0, 'render')).toContain('outdated: user-data/pool.yaml;');
  });

  test('lists registry logins and sensitive files, and labels that the machines do not get', async () => {
    const login = [BOOTSTRAP, 'images', 'login', 'harbor', '--username', 'ann'];
    const pool = {
      labels: { 'node-role.kubernetes.io/pool': '' },
      files: [{ path: '/etc/agent/token', content: 'hunter2', sensitive: true }],
    };
    expect(spawnSync(process.execPath, login, { cwd: api.dir, input: 'hunter2', encoding: 'utf8' })).toMatchObject({
      status: 0,
    });
    api.setSpec({ nodeGroups: { pool }, registries: { 'harbor.example.com': { credentials: 'harbor' } } });
    const output = await generate();
    expect(output).toMatch(/other secrets, unencrypted: \/etc\/agent\/token and \S+\./);
    expect(output).toContain('do not get the label node-role.kubernetes.io/pool');
    expect(output).not.toContain('hunter2');
    expect(await api.run(64, 'user-data', '--workers', 'pool', '--secrets', 'none')).not.toContain('no keys');
  });

  test('warns of a new version until the API servers have it, whichever copy of the directory has applied it', async () => {
    const pool = () => api.run(0, 'user-data', '--workers', 'pool');
    api.setSpec({});
    await api.run(0, 'user-data');
    api.setSpec({ kubernetesVersion: 'v1.35.10' });
    await api.run(0, 'render');
    await api.apply();
    expect(await api.run(0, 'user-data')).toContain('an upgrade needs SSH');
    expect(await pool()).toContain('an upgrade needs SSH');

    for (const component of ['kube-apiserver', 'kube-controller-manager', 'etcd']) await mirror(component);
    expect(await pool()).not.toContain('cannot change');
  });
});
