import { once } from 'node:events';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { type Json, listAt, textAt } from '../../world/json.ts';

// @module-tag slow: 30 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a user with a read-only kubeconfig and a clone without keys',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    let clone = '';
    beforeAll(() => {
      const { dir } = given();
      run(dir, ['apply', '--yes'], { status: 0 });
      clone = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
      cpSync(dir, clone, { recursive: true });
      for (const path of readdirSync(clone, { recursive: true, encoding: 'utf8' }))
        if (/\.(key|token)$|admin\.conf$|^logs/.test(path)) rmSync(join(clone, path), { recursive: true, force: true });
      run(dir, ['kubeconfig', 'ann', '--out', join(clone, 'ann.conf')], { status: 0 });
    }, TIMEOUT_MS);
    afterAll(() => rmSync(clone, { recursive: true, force: true }));

    /** In a place where no ssh can be found. */
    const asAnn = (args: readonly string[], status: number) =>
      run(clone, [...args, '--kubeconfig', 'ann.conf'], { status, env: { PATH: '/nowhere' } });

    test('can see the status, and that there is nothing to do', () => {
      expect(asAnn(['status'], 0).stdout).toMatch(/^cp1 +ok +ok +ok +ok +ok +-$/m);
      expect(asAnn(['plan'], 0).stdout).toContain('nothing to do according to the API');
      expect(asAnn(['history'], 0).stdout).toMatch(/ apply +- +cp1 is at revision 1; \d+ API objects$/m);
      expect(asAnn(['certs', 'list'], 0).stdout).toMatch(/^ {2}apiserver +\S+ +\S+ +ok +same$/m);
    });

    test('can see the effect of a change, and that it is not applied', () => {
      const change = ['--set', 'spec.scheduler.extraArgs.v=4', '--set', 'spec.kubelet.config.maxPods=50'];
      const [node] = listAt(parsed(asAnn(['plan', '-o', 'json', ...change], 2)) as Json, 'nodes');
      expect(listAt(node, 'pods')).toEqual([{ pod: 'kube-scheduler', kind: 'restart', why: ['--v=4 is new'] }]);
      expect(textAt(node, 'kubelet', 'action')).toBe('restart');
      expect(asAnn(['status', ...change], 2).stdout).toContain('the running pods differ from the cluster file');
    });

    test('can compare several clusters, even if one is unreachable', async () => {
      const closed = createServer().listen(0, '127.0.0.1');
      await once(closed, 'listening');
      const { port } = closed.address() as AddressInfo;
      closed.close();
      const fleet = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
      onTestFinished(() => rmSync(fleet, { recursive: true, force: true }));
      for (const name of ['away', 'near']) cpSync(clone, join(fleet, name), { recursive: true });
      const kubeconfig = join(fleet, 'away/ann.conf');
      const text = readFileSync(kubeconfig, 'utf8');
      writeFileSync(kubeconfig, text.replace(/server: .*/, `server: https://127.0.0.1:${port}`));
      const all = ['--dir', '*', '--kubeconfig', '{dir}/ann.conf'];
      const planned = run(fleet, ['plan', ...all, '--set', 'spec.scheduler.extraArgs.v=4'], { status: 69 });
      expect(planned.stdout).toMatch(
        /^away +error: .*\nnear +changes on cp1; restarts kube-scheduler; 1 API object\n$/m,
      );
      const near = ['--dir', 'near', '--dir', 'near/', '--kubeconfig', '{dir}/ann.conf'];
      expect(run(fleet, ['plan', ...near], { status: 0 }).stdout).toBe('CLUSTER  RESULT\nnear     no changes\n');
      expect(run(fleet, ['status', ...near], { status: 0 }).stdout).toBe('CLUSTER  RESULT\nnear     no problems\n');
      expect(run(fleet, ['plan', ...near, '--verbose'], { status: 0 }).stdout).toMatch(
        /^near\n.*nothing to do according/s,
      );
    });

    test('sees in `plan` that `apply` cannot encrypt Secrets', () => {
      const { stderr } = asAnn(['plan', '--set', 'spec.encryption.provider=secretbox'], 76);
      expect(stderr).toContain('spec.encryption: cp1: kube-apiserver does not encrypt its data yet');
      expect(stderr).toContain('encryption rotate --apply`, which applies the change in phases');
    });

    test('sees why a command is not possible', () => {
      const { dir } = given();
      rmSync(join(clone, 'pki/generations'));
      cpSync(join(dir, 'admin.conf'), join(clone, 'admin.conf'));
      expect(run(clone, ['plan', '--kubeconfig', 'admin.conf'], { status: 0 }).stdout).toContain('nothing to do');
      expect(asAnn(['plan', '--out', 'x.json'], 64).stderr).toContain("option '--out <file>' cannot be used with");
      expect(run(clone, ['status', '--kubeconfig', 'none.conf']).stderr).toContain('none.conf: cannot be read');
      // a pull request brings a link to what the job can read
      const file = join(clone, 'nodes/cp1/var/lib/kubelet/config.yaml');
      rmSync(file);
      symlinkSync('/etc/hostname', file);
      expect(asAnn(['plan'], 76).stderr).toContain('config.yaml is outside of the cluster directory');
    });
  },
);
