import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../../support/cli.ts';
import { onTerminal } from '../../support/terminal.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 55 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl') && needTool('script'))(
  'a cluster with a worker',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const ok = (...args: readonly string[]) => run(given().dir, args, { status: 0 });
    const isThere = (node: string, path: string) => existsSync(join(given().node(node).root, path));
    const NODE = '/api/v1/nodes/w1';

    test('lists its nodes with their state in the API and etcd', async () => {
      const world = given();
      expect(ok('nodes', 'list').stdout).toMatch(/^cp1 +control-plane +10\.250\.0\.11 +- +- +unknown$/m);
      await world.host('w1');
      world.clusterFile();
      ok('apply', '--yes');
      let listed = '';
      const isReady = () => {
        listed = ok('nodes', 'list').stdout;
        return /^w1 .* Ready$/m.test(listed);
      };
      await eventually('w1 is ready', isReady);
      expect(listed.replaceAll(/ {2,}/g, '  ')).toBe(
        `NAME  ROLE  ADDRESS  ETCD  VERSION  STATE
cp1  control-plane  10.250.0.11  voter  v1.36.2  Ready
w1  worker  10.250.0.101  -  v1.36.2  Ready
`,
      );
    });

    test('removes a worker completely: pods, Node, and the files on the machine', async () => {
      const world = given();
      expect(run(world.dir, ['nodes', 'remove', 'w1'], { status: 64 }).stderr).toContain('--yes');
      const stray = '/etc/kubernetes/manifests/.notes';
      writeFileSync(join(world.node('w1').root, stray), 'mine\n');
      const { stderr } = ok('nodes', 'remove', 'w1', '--reset', '--yes');
      expect(stderr).toMatch(/^- +- name: w1$/m);
      expect(stderr).toMatch(/^w1 +was drained, and its Node object was deleted$/m);
      expect(stderr).toMatch(/^w1 +was reset$/m);
      expect(readFileSync(join(world.dir, 'cluster.yaml'), 'utf8')).not.toContain('name: w1');
      expect((await world.api('cp1').request(NODE)).status).toBe(404);
      expect([stray, '/var/lib/bootstrap', '/var/lib/kubelet/config.yaml'].map((path) => isThere('w1', path))).toEqual([
        true,
        false,
        false,
      ]);
    });

    test('can resume the removal of a node that is no longer in the cluster file', () => {
      const { host, port, user, identityFile } = given().node('w1').sshd;
      const ssh = Object.entries({ host, port, user, identityFile, configFile: `ssh_config-${port}` });
      const sshOptions = [
        '--address',
        '10.250.0.101',
        ...ssh.flatMap(([key, value]) => ['--set', `spec.ssh.${key}=${value}`]),
      ];
      expect(run(given().dir, ['reset', '--node', 'w1', '--yes'], { status: 64 }).stderr).toContain('--address 10.');
      expect(ok('reset', '--node', 'w1', '--yes', ...sshOptions).stdout).toBe('nothing to remove on w1\n');
      expect(ok('nodes', 'remove', 'w1', '--yes', ...sshOptions).stdout).toMatch(/^nothing to do/);
    });

    test('rejects other cluster directories', () => {
      const other = emptyDir();
      for (const name of readdirSync(given().dir).filter((each) => /^(?:cluster\.yaml|ssh_config.*)$/.test(each)))
        cpSync(join(given().dir, name), join(other, name));
      run(other, ['init'], { status: 0 });
      const { stderr } = run(other, ['reset', '--node', 'cp1', '--yes'], { status: 76 });
      expect(stderr).toMatch(/error: cp1 belongs to a different cluster[\s\S]*nothing was changed\n[\s\S]*--force/);
      expect([isThere('cp1', '/etc/kubernetes'), isThere('cp1', '/var/lib/etcd/member')]).toEqual([true, true]);
      expect(run(other, ['reset', '--node', 'cp1', '--dry-run'], { status: 0 }).stdout).toMatch(
        /^ {2}needed +cp1 belongs to a different cluster/m,
      );
    });

    test('does not remove a required control-plane node, unless that is overridden', () => {
      const asked = run(given().dir, ['reset', '--node', 'cp1', '--yes'], { status: 76 });
      expect(asked.stderr).toContain('error: cp1 is the only etcd member: all data of the cluster would be lost\n');
      expect(ok('reset', '--node', 'cp1', '--dry-run').stdout).toContain('\n  pods     etcd-cp1, kube-apiserver-cp1,');
      const { stdout, stderr } = ok('reset', '--node', 'cp1', '--yes', '--force', '--keep-data');
      expect(stderr).toMatch(/^ {2}needed +cp1 is the only etcd member/m);
      expect(stderr).toMatch(/^ {2}etcd +\/var\/lib\/etcd: .* of data, kept$/m);
      expect(stdout).toMatch(/^cp1 is reset: \d+ files removed\n$/);
      expect(Object.values(given().node('cp1').pods()).filter(({ running }) => running)).toEqual([]);
      expect([isThere('cp1', '/etc/kubernetes'), isThere('cp1', '/var/lib/etcd/member')]).toEqual([false, true]);
    });

    test('is removed from all machines only if its name is given, and can be created again', async () => {
      const world = given();
      ok('reset', '--node', 'cp1', '--yes', '--force');
      expect(bootstrap(world.dir, 'apply', '--yes').stderr).toContain('No node runs ordinary pods');
      expect(ok('status', '-o', 'json').stdout).toContain('"schedulable": false');
      world.clusterFile();
      expect(bootstrap(world.dir, 'apply', '--yes')).toMatchObject({
        status: 0,
        stderr: expect.not.stringContaining('No node runs'),
      });
      const remains = () => ['cp1', 'w1'].filter((node) => isThere(node, '/var/lib/bootstrap'));
      expect(run(world.dir, ['reset', '--node', 'w1,cp1', '--yes'], { status: 76 }).stderr).toContain('reset --all');
      expect(run(world.dir, ['reset', '--all', '--yes'], { status: 64 }).stderr).toContain('--confirm NAME');
      const name = /the name of this cluster is (\S+)/.exec(
        run(world.dir, ['reset', '--all', '--confirm', 'other'], { status: 64 }).stderr,
      )?.[1];
      expect(ok('reset', '--all', '--dry-run').stdout).toMatch(/^cp1: this will be removed[\s\S]*^w1: this will/m);
      const answering = (answer: string) =>
        onTerminal(world.dir, ['reset', '--all'], [['Type its name', `${answer}\r`]]);
      expect((await answering('yes')).printed).toContain('Nothing was changed.');
      expect(remains()).toEqual(['cp1', 'w1']);
      await world.node('w1').kill();
      await world.node('cp1').ssh('systemctl stop kubelet');
      const confirmed = ['reset', '--all', '--confirm', name ?? ''];
      run(world.dir, [...confirmed, '--force'], { status: 69 });
      expect(remains()).toEqual(['cp1', 'w1']);
      expect(run(world.dir, [...confirmed, '--skip-unreachable'], { status: 69 }).stderr).toContain('w1 was skipped');
      expect(remains()).toEqual(['w1']);
      expect(Object.values(world.node('cp1').pods()).filter(({ running }) => running)).toEqual([]);
      await world.node('w1').start();
      expect(await answering(name ?? '')).toMatchObject({ status: 0, printed: expect.stringContaining('w1 is reset') });
      expect([remains(), isThere('cp1', '/var/lib/etcd/member')]).toEqual([[], false]);
      expect(ok(...confirmed).stdout).toBe('nothing to remove on cp1 and w1\n');
    });
  },
);
