import { cpSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 30 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'an old copy of the cluster directory',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const onNode = (path: string) => given().node('cp1').read(`/etc/kubernetes/pki/${path}`);
    const copyOfDirectory = () => {
      const copy = emptyDir();
      for (const name of readdirSync(given().dir).filter((each) => /^(cluster\.yaml|pki|ssh_config.*)$/.test(each)))
        cpSync(join(given().dir, name), join(copy, name), { recursive: true });
      return (status: number, ...args: readonly string[]) => run(copy, [...args, '--trust-cluster-file'], { status });
    };

    test('keeps renewed certificates until they are rolled back or renewed again', () => {
      run(given().dir, ['apply', '--yes'], { status: 0 });
      const inCopy = copyOfDirectory();
      const first = onNode('apiserver.crt');
      run(given().dir, ['certs', 'renew', '--apply', '--yes'], { status: 0 });
      const renewed = onNode('apiserver.crt');

      const plan = join(emptyDir(), 'plan.json');
      rmSync(join(given().node('cp1').root, 'etc/kubernetes/pki/front-proxy-client.crt'));
      inCopy(2, 'plan', '--out', plan);
      for (const args of [
        ['apply', plan],
        ['plan'],
        ['status'],
        ['certs', 'renew', '--expires-within', '30d', '--apply', '--yes'],
      ])
        expect(inCopy(0, ...args, '-q').stderr, args.join(' ')).toMatch(/is behind: cp1 has 11 newer .* are kept/);
      expect(onNode('apiserver.crt')).toBe(renewed);

      inCopy(0, 'rollback', '--to', '1', '--yes');
      expect(onNode('apiserver.crt')).toBe(first);
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(inCopy(0, 'certs', 'renew', '--apply', '--yes').stderr).not.toContain('is behind');
      expect([first, renewed]).not.toContain(onNode('apiserver.crt'));
    });

    test('is rejected by a node to which the files of a rotation were copied', () => {
      const inCopy = copyOfDirectory();
      run(given().dir, ['certs', 'rotate-ca', 'front-proxy', '--next-phase', '--yes'], { status: 0 });
      const bundle = 'etc/kubernetes/pki/front-proxy-ca-bundle.crt';
      cpSync(join(given().dir, 'nodes/cp1', bundle), join(given().node('cp1').root, bundle));

      expect(inCopy(76, 'apply', '--yes').stderr).toContain('cp1 trusts an unknown front-proxy CA');
      expect(onNode('front-proxy-ca-bundle.crt')?.match(/BEGIN/g)).toHaveLength(2);
      copyOfDirectory()(0, 'apply', '--yes');
    });
  },
);
