// @module-tag slow: 90 s
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { emptyDir, filesOf } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster of a team',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const apply = (status: number, ...args: readonly string[]) =>
      run(given().dir, ['apply', '--yes', ...args], { status });

    test('`apply` does not repeat a change that was rolled back, unless it is asked to', () => {
      apply(0);
      given().clusterFile({ scheduler: { extraEnvs: [{ name: 'FAIL_ON_PURPOSE', value: 'why' }] } });
      expect(apply(1).stderr).toContain('was rolled back');
      expect(apply(76).stderr).toMatch(/cp1 has rolled back the same change.*--retry/s);
      expect(apply(1, '--retry').stderr).toContain('was rolled back');
      given().clusterFile({ scheduler: { extraArgs: { v: 3 } } });
      apply(0);
    });

    test('an issuer that the node cannot reach prevents the change', () => {
      given().clusterFile({ access: { oidc: [{ issuer: 'https://127.0.0.1:1', clientID: 'kubernetes' }] } });
      expect(run(given().dir, ['plan'], { status: 2 }).stderr).toContain(
        'cp1: the issuer https://127.0.0.1:1 cannot be used',
      );
      expect(apply(76).stderr).toContain('--force');
      given().clusterFile({});
      apply(0);
    });

    test('`upgrade` renews the certificates of the control plane', async () => {
      const daysLeft = () => {
        const { validTo } = new X509Certificate(given().node('cp1').read('/etc/kubernetes/pki/apiserver.crt') ?? '');
        return Math.round((Date.parse(validTo) - Date.now()) / 864e5);
      };
      await given().age(265 * 86400);
      expect(daysLeft()).toBe(265);
      run(given().dir, ['upgrade', '--to', '1.37', '--yes'], { status: 0 });
      expect(daysLeft()).toBe(365);
      run(given().dir, ['plan'], { status: 0 });
    });

    test('`support` writes status, settings and logs without secrets, also if the node is down', async () => {
      const { dir } = given();
      const password = 'correct-horse-battery';
      const secret = ['--set', `spec.files=[{path: /etc/login, content: ${password}}]`];
      const archive = () => {
        const out = emptyDir();
        run(dir, ['support', '--out', join(out, 'report.tar.gz'), ...secret], { status: 0 });
        execFileSync('tar', ['-xf', 'report.tar.gz', '--strip-components=1'], { cwd: out });
        return new Map(filesOf(out).map((path) => [path, readFileSync(join(out, path), 'latin1')]));
      };
      const key = readFileSync(join(dir, 'pki/ca.key'), 'utf8').split('\n')[1] ?? '';
      const leaks = [key, password, 'abcdef.0123456789abcdef', 'hunter2hunter2'];
      const line = `2026-12-21T00:00:00Z stderr F kept ${leaks.slice(0, 3).join(' ')} https://ann:${leaks[3]}@example.com`;
      await given()
        .node('cp1')
        .ssh(`for log in ${given().node('cp1').root}/var/log/pods/*etcd*/*/*.log; do echo '${line}' >>$log; done`);
      const files = archive();
      expect(JSON.parse(files.get('status.json') ?? '').nodes[0].name).toBe('cp1');
      expect(JSON.parse(files.get('nodes/cp1/state.json') ?? '').revisions).not.toEqual([]);
      expect(files.get('history.json')).toContain('upgrade');
      expect(files.get('cluster.yaml')).toContain('/etc/login');
      expect(files.get('nodes/cp1/etcd.log')).toContain(
        'kept [hidden] [hidden] [hidden] https://ann:[hidden]@example.com',
      );
      expect(leaks.filter((leak) => [...files.values()].join().includes(leak))).toEqual([]);
      await given().node('cp1').kill();
      expect([...archive().keys()]).toEqual(
        expect.arrayContaining(['nodes/cp1/unreachable.error', 'status.json', 'cluster.yaml']),
      );
    });
  },
);
