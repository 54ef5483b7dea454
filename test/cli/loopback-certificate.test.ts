import { execSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readFileSync, readlinkSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { runExtension } from '../support/extension.ts';
import { makeBox } from '../support/node-box.ts';
import { offlineCluster } from '../support/offline-cluster.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 10 s

/** Prints its port, and responds with the status in its argument. */
const SERVER = `const read = require('fs').readFileSync;
const server = require('https').createServer({ cert: read('cert'), key: read('key') }, (_, response) => response.writeHead(+process.argv[1]).end());
server.listen(0, '127.0.0.1', () => console.log(String(server.address().port)));`;

/** A node whose API server has a loopback certificate for 300 days. */
async function machine() {
  const { dir, run } = await offlineCluster({ pki: { extendOnNodes: true } });
  run(0, 'init');
  const box = makeBox();
  onTestFinished(() => box.remove());
  cpSync(join(dir, 'nodes/cp1'), box.root, { recursive: true });
  const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key';
  execSync(`openssl req -x509 ${key} -out cert -days 300 -subj /CN=apiserver-loopback-client@1`, {
    cwd: box.dir,
    stdio: 'ignore',
  });

  async function apiServer(status: number) {
    const child = spawn(process.execPath, ['-e', SERVER, String(status)], { cwd: box.dir });
    onTestFinished(() => void child.kill('SIGKILL'));
    return { pid: child.pid, address: `127.0.0.1:${String((await once(child.stdout, 'data'))[0]).trim()}`, child };
  }
  const own = await apiServer(200);
  box.write(`/proc/${own.pid}/comm`, 'kube-apiserver\n');
  mkdirSync(box.at(`/proc/${own.pid}/ns`));
  symlinkSync(readlinkSync('/proc/self/ns/net'), box.at(`/proc/${own.pid}/ns/net`));

  /** @param hour of the day, in its middle */
  function timer(day: number, hour: number, position: number, others: readonly string[]) {
    const today = Date.now() / 86_400_000;
    const API_SERVERS = [position, others.length + 1, own.address, ...others].join(' ');
    return runExtension(box.root, Math.ceil(today) + day + (hour + 0.5) / 24 - today, { API_SERVERS });
  }
  return { box, own, apiServer, timer };
}

describe.runIf(needTool('openssl') && process.platform === 'linux')('the timer', { timeout: 60_000 }, () => {
  test('restarts the only API server after two thirds of the life of its loopback certificate', async () => {
    const { box, own, timer } = await machine();
    const unit = readFileSync(box.at('/etc/systemd/system/bootstrap-extend.service'), 'utf8');
    expect(unit).toMatch(/^Environment="API_SERVERS=0 1 192.0.2.11:\d+"$/m);

    expect(timer(198, 1, 0, [])).toMatchObject({ status: 0, stderr: '' });
    expect(timer(200, 1, 0, []).status).toBe(0);
    expect(await once(own.child, 'exit')).toEqual([null, 'SIGTERM']);
  });

  test('restarts one of several only in its own hours, and while the others are ready', async () => {
    const { box, own, apiServer, timer } = await machine();
    const [ready, unready] = [(await apiServer(200)).address, (await apiServer(500)).address];
    expect(timer(201, 2, 1, [ready, unready]).status).toBe(1);
    expect(box.read('/var/lib/bootstrap/extension')).toContain(`the one at ${unready} is not ready`);
    for (const hour of [0, 1, 3, 4])
      expect(timer(201, hour, 1, [ready, ready])).toMatchObject({ status: 0, stderr: '' });

    expect(timer(201, 2, 1, [ready, ready]).stderr).toContain('restarting kube-apiserver');
    expect(await once(own.child, 'exit')).toEqual([null, 'SIGTERM']);
  });

  test('restarts it in the last two weeks although another one is gone', async () => {
    const { own, timer } = await machine();
    expect(timer(280, 2, 1, ['127.0.0.1:1']).status).toBe(1);
    expect(timer(290, 1, 1, ['127.0.0.1:1']).stderr).not.toContain('restarting');
    expect(timer(290, 2, 1, ['127.0.0.1:1']).stderr).toContain('restarting kube-apiserver');
    expect(await once(own.child, 'exit')).toEqual([null, 'SIGTERM']);
  });
});
