// @module-tag slow: 15 s
import { spawnSync } from 'node:child_process';
import { describe, expect, test } from 'vitest';
import { BOOTSTRAP } from '../support/cli.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('`user-data --workers`', { timeout: 120_000 }, () => {
  const api = realApi();
  const generate = () => api.run(0, 'user-data', '--workers', 'pool');

  test('reports only the token if there is no other secret', async () => {
    await api.apply();
    expect(await generate()).not.toContain('other secrets');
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
});
