import { cpSync, existsSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { parse } from 'yaml';
import { day } from '../../../src/pki/checks/life.ts';
import { readCertificate } from '../../../src/pki/x509/certificate.ts';
import { bootstrapHere, emptyDir } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';
import { freePorts } from '../../world/ports.ts';

// @module-tag slow: 10 s

const RECORD = 'pki/undelivered.json';
const SERVED = 'pki/nodes/cp1/apiserver';

afterEach(() => void vi.useRealTimers());

async function cluster(more: object = {}) {
  const opened = await offlineCluster(more);
  opened.run(0, 'init');
  const start = Date.now();
  const onDay = async (days: number, command: string, dir = opened.dir) => {
    vi.useFakeTimers({ toFake: ['Date'], now: start + days * 864e5 });
    const ran = await bootstrapHere(dir, ...command.split(' '), '-q', '-o', 'json');
    return { ...ran, data: JSON.parse(ran.stdout) };
  };
  const expiry = `on cp1: the installed ones expire on ${day(readCertificate(opened.read(`${SERVED}.crt`)).notAfter)}`;
  return { ...opened, onDay, expiry };
}

describe('renewed certificates that no command has installed', { timeout: 300_000 }, () => {
  test('are reported by every later run, also in a copy, until the user confirms the delivery', async () => {
    const { dir, onDay, expiry } = await cluster();
    expect((await onDay(30, 'user-data')).data).toMatchObject({ renewed: [], undelivered: [] });
    expect((await onDay(340, 'user-data --node w1')).data.renewed).toContain(`${SERVED}.crt`);

    const copy = emptyDir();
    for (const name of ['cluster.yaml', 'pki']) cpSync(join(dir, name), join(copy, name), { recursive: true });
    for (const [days, state] of [
      [340, 'ending'],
      [370, 'expired'],
    ] as const)
      for (const command of ['user-data', 'render', 'certs renew', 'certs check']) {
        const { status, stderr, data } = await onDay(days, command, copy);
        expect(status, command).toBe(command === 'certs check' ? 2 : 0);
        expect(stderr, command).toContain(expiry);
        // the kubelet of w1 renews its only certificate itself
        expect(data.undelivered, command).toMatchObject([{ node: 'cp1', state }]);
      }

    rmSync(join(copy, RECORD));
    expect(await onDay(370, 'certs check', copy)).toMatchObject({
      status: 0,
      stderr: '',
      data: { ok: true, notSeen: [expect.stringContaining('on the nodes')] },
    });
  });

  test('fail `certs check` also after an explicit renewal', async () => {
    const { onDay, expiry } = await cluster();
    expect((await onDay(100, 'certs renew')).stderr).toContain(expiry);
    expect((await onDay(101, 'render')).stderr).not.toContain(expiry);
    const { status, stderr } = await onDay(340, 'certs check');
    expect(status).toBe(2);
    expect(stderr).toMatch(new RegExp(`^warning: .*${expiry}.*\n.*certs renew --apply`));
  });

  test('are reported by `user-data --set`', async () => {
    const { onDay, expiry } = await cluster();
    expect((await onDay(340, 'user-data --set spec.apiServer.extraArgs.v=2')).stderr).toContain(expiry);
  });

  test('are reported by `user-data` if it has replaced them early', async () => {
    const { dir, onDay, expiry } = await cluster();
    rmSync(join(dir, `${SERVED}.key`));
    expect((await onDay(100, 'user-data')).stderr).toContain(expiry);
  });

  test('do not outlive those that `user-data --set` issues instead, whose file is not called outdated', async () => {
    const { dir, read, onDay } = await cluster();
    await onDay(100, 'certs renew apiserver');
    rmSync(join(dir, 'nodes'), { recursive: true });
    const { stderr } = await onDay(101, 'user-data --readable --set spec.apiServer.certSANs=[other.example.com]');
    expect(stderr).not.toContain('outdated');

    const files: { path: string; content: string }[] = parse(read('user-data/cp1.yaml')).write_files;
    const issued = files.find(({ path }) => path.endsWith('/pki/apiserver.crt'))?.content ?? '';
    expect(issued).not.toBe(read(`${SERVED}.crt`));
    expect(readCertificate(issued).notAfter).toBe(readCertificate(read(`${SERVED}.crt`)).notAfter);
  });

  test('are still known after a merge conflict in the record', async () => {
    const { dir, read, onDay, expiry } = await cluster();
    await onDay(340, 'render');
    writeFileSync(join(dir, RECORD), `<<<<<<< HEAD\n${read(RECORD)}=======\n{"node": 1}\n{x}\n>>>>>>> main\n`);
    expect(await onDay(340, 'render')).toMatchObject({ status: 0, stderr: expect.stringContaining(expiry) });
  });

  test('count as delivered when `certs check --live` sees them served, without SSH', async () => {
    const [closed] = await freePorts(1);
    const { dir, read, onDay } = await cluster({
      nodes: [{ name: 'cp1', addresses: ['192.0.2.11'], ssh: { host: '127.0.0.1', port: closed } }],
    });
    const pair = () => ({ cert: read(`${SERVED}.crt`), key: read(`${SERVED}.key`) });
    const server = createServer(pair(), (_, response) => response.writeHead(503).end());
    server.listen(JSON.parse(read('cluster.yaml')).spec.apiServer.bindPort, '127.0.0.1');
    onTestFinished(() => void server.close());

    await onDay(340, 'user-data');
    expect(await onDay(340, 'certs check --live')).toMatchObject({
      status: 2,
      data: { undelivered: [{ node: 'cp1' }] },
    });
    server.setSecureContext(pair());
    expect(await onDay(340, 'certs check --live')).toMatchObject({ status: 0, data: { undelivered: [] } });
    expect(existsSync(join(dir, RECORD))).toBe(false);
  });
});
