import { copyFileSync, cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { sshConfigIn } from '../../support/sshd.ts';
import { needTool } from '../../support/tools.ts';
import { alive, parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { listAt, textAt } from '../../world/json.ts';

// @module-tag slow: 45 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster whose cluster directory is lost',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const read = (path: string) => readFileSync(join(given().dir, path), 'utf8');
    const copy = () => join(given().dir, '../copy');
    const kubeconfig = () => join(given().dir, '../node.conf');
    const init = (...args: readonly string[]) =>
      run(given().dir, ['init', '--from-cluster', kubeconfig(), ...args], { status: 0 });
    const lose = () => {
      for (const name of readdirSync(given().dir)) rmSync(join(given().dir, name), { recursive: true });
    };

    test('has a history of its changes', () => {
      const world = given();
      const spec = { encryption: { provider: 'secretbox' }, files: [{ path: '/etc/example/motd', source: 'motd' }] };
      writeFileSync(join(world.dir, 'motd'), 'hello\n');
      world.clusterFile(spec);
      run(world.dir, ['apply', '--yes'], { status: 0 });
      world.clusterFile({ ...spec, scheduler: { extraArgs: { v: 4 } } });
      run(world.dir, ['apply', '--yes'], { status: 0 });
      run(world.dir, ['apply', '--yes'], { status: 0 });
      const [, first, second, ...more] = run(world.dir, ['history'], { status: 0 }).stdout.trimEnd().split('\n');
      expect(first).toMatch(/ apply +- +cp1 is at revision 1; \d+ API objects$/);
      expect(second).toMatch(/ apply +- +cp1 is at revision 2; restarted kube-scheduler; 1 API object$/);
      expect(more).toEqual([]);
    });

    test('gets the same directory from the API and its nodes, except for two keys', () => {
      const world = given();
      copyFileSync(join(world.node('cp1').root, 'etc/kubernetes/admin.conf'), kubeconfig());
      cpSync(world.dir, copy(), { recursive: true });
      lose();
      const before = alive(world, 'cp1');
      const { stdout } = init();
      expect(stdout).toMatch(/^Restored the cluster directory in this directory/);
      expect(stdout).toContain('bootstrap certs rotate-ca etcd,front-proxy --lost-key --apply');
      const same = (path: string) => expect(read(path), path).toBe(readFileSync(join(copy(), path), 'utf8'));
      const keys = readdirSync(join(copy(), 'pki'), { recursive: true, encoding: 'utf8' }).filter((name) =>
        /^(?:nodes|encryption)\/.*\.key$|^(?:ca|sa)\.key$/.test(name),
      );
      expect(keys.length).toBeGreaterThan(12);
      for (const path of ['cluster.yaml', 'motd', ...keys.map((name) => `pki/${name}`)]) same(path);
      expect(existsSync(join(world.dir, 'pki/etcd/ca.key'))).toBe(false);

      const plan = parsed(run(world.dir, ['plan', '-o', 'json'], { status: 2 }));
      expect(listAt(plan, 'nodes').flatMap((node) => listAt(node, 'files'))).toEqual([]);
      expect(listAt(plan, 'objects').map((each) => textAt(each, 'object'))).toEqual([
        'ConfigMap kube-system/bootstrap',
      ]);
      expect(alive(world, 'cp1')).toEqual(before);
    });

    test('gets a similar cluster file if the API does not have it', async () => {
      const world = given();
      await world.api().request('/api/v1/namespaces/kube-system/secrets/bootstrap-directory', { method: 'DELETE' });
      lose();
      const { host, port, user, identityFile } = world.node('cp1').sshd;
      const ssh = { host, port, user, identityFile, configFile: sshConfigIn(world.dir, world.node('cp1').sshd) };
      const { stderr } = init('--set', `spec.nodes[0].ssh=${JSON.stringify(ssh)}`);
      expect(stderr).toContain('made from kubeadm-config: add what `bootstrap plan` shows');
      const plan = run(world.dir, ['plan'], { status: 2 }).stdout;
      expect(plan).toMatch(/^cp1 .*\n {2}- \/etc\/example\/motd\n {2}nothing restarts/);
    });

    test('gets only its keys if there is a cluster file', () => {
      lose();
      for (const name of readdirSync(copy()))
        if (!/^(?:pki|nodes|.*\.conf)$/.test(name))
          cpSync(join(copy(), name), join(given().dir, name), { recursive: true });
      const edited = `# from git\n${read('cluster.yaml')}`;
      writeFileSync(join(given().dir, 'cluster.yaml'), edited);
      expect(init().stdout).toMatch(/^Restored the cluster directory/);
      expect(read('cluster.yaml')).toBe(edited);
      // a second run changes nothing
      expect(init().stdout).toContain('is complete and up to date');
    });

    test('can replace the CAs whose keys are lost, and then rejects the lost directory', () => {
      const world = given();
      const rotate = ['certs', 'rotate-ca', 'etcd,front-proxy', '--apply', '--yes', '--settle', '3s'];
      expect(run(world.dir, rotate, { status: 64 }).stderr).toContain('--lost-key');
      expect(run(world.dir, [...rotate, '--lost-key'], { status: 0 }).stdout).toContain(
        'The old ones are no longer trusted',
      );
      expect(read('pki/etcd/ca.key')).toContain('PRIVATE KEY');
      run(world.dir, ['plan'], { status: 0 });
      expect(run(world.dir, ['history'], { status: 0 }).stdout).toMatch(
        / certs rotate-ca etcd,front-proxy +- +cp1 is at/,
      );
      expect(run(copy(), ['apply', '--yes'], { status: 76 }).stderr).toContain('this cluster directory is out of date');
    });
  },
);
