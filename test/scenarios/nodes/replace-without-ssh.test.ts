import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { needTool } from '../../support/tools.ts';
import { scratchBoot } from '../../support/user-data-machine.ts';
import { begin, parsed, readyPods, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { runEtcdctl } from '../../world/etcdctl.ts';
import { at, listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 120 s
const START = 'systemctl daemon-reload && systemctl enable kubelet && systemctl start kubelet';
const ENCRYPTED = { encryption: { provider: 'secretbox' } };
const NO_SSH = {
  ...ENCRYPTED,
  nodes: Object.fromEntries(['cp1', 'cp2', 'cp3'].map((name) => [name, { ssh: { port: 1 } }])),
};

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl') && needTool('curl'))(
  'a cluster without SSH',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const bootstrap = (command: string, status = 0, dir = given().dir) => run(dir, command.split(' '), { status });
    const outputOf = (command: string, status = 0, dir = given().dir) => {
      const { stdout, stderr } = bootstrap(command, status, dir);
      return `${stderr}${stdout}`.replace(/\s+/g, ' ');
    };
    const memberList = () => runEtcdctl(given(), 'member', 'list');
    const members = () =>
      memberList()
        .trim()
        .split('\n')
        .map((line) => (line.endsWith('true') ? 'learner' : line.split(', ')[2]))
        .sort();
    const isRecorded = () => existsSync(join(given().dir, 'pki/replacement.json'));
    const causes = (command: string) =>
      listAt(parsed(bootstrap(`${command} -o json`, 2)), 'problems').filter(
        (each) => at(each, 'causedBy') === null && at(each, 'severity') === 'error',
      );

    async function createMachine(name: string): Promise<void> {
      const file = textAt(parsed(bootstrap(`user-data --format tar --node ${name} -o json`)), 'nodes', 0, 'file');
      const node = given().node(name);
      await node.kill();
      for (const path of ['var/lib/etcd', 'var/lib/bootstrap', 'var/lib/kubelet/pki', 'var/log/pods', 'etc/kubernetes'])
        rmSync(join(node.root, path), { recursive: true, force: true });
      execFileSync('tar', ['-xpf', join(given().dir, file), '-C', node.root]);
      await node.start();
      await node.ssh(START);
    }

    test('`status` reports once that no login works, and names the command that does', async () => {
      const world = given();
      world.clusterFile(NO_SSH);
      for (const name of world.names) await createMachine(name);
      bootstrap('apply --objects --yes');
      await eventually('all pods are ready', async () => (await readyPods(world)).length === 12);
      const text = outputOf('status', 2);
      expect(text.match(/what to do|check that sshd/g)).toHaveLength(2);
      expect(run(world.dir, /`bootstrap (.*?)`/.exec(text)?.[1]?.split(' ') ?? []).stdout).toContain(
        '3 of 3 members healthy',
      );
      expect(outputOf('nodes replace cp2 --yes', 69)).toContain('add --user-data');
    });

    test('`etcd snapshot` saves a snapshot that etcdctl restores', () => {
      const note = parsed(bootstrap('etcd snapshot -o json'));
      expect(note).toMatchObject({ proven: false, instance: null, keys: expect.any(Number) });
      const restored = join(given().dir, '../restored');
      const etcdutl = join(given().node('cp1').root, 'usr/bin/etcdutl');
      execFileSync(etcdutl, ['snapshot', 'restore', textAt(note, 'file'), '--data-dir', restored], { stdio: 'pipe' });
      expect(existsSync(join(restored, 'member/snap/db'))).toBe(true);
    });

    test('nothing changes in a dry run, without consent, without a snapshot, or with harmful settings', () => {
      const file = join(given().dir, 'cluster.yaml');
      const state = () => [memberList(), readFileSync(file, 'utf8'), isRecorded()];
      const before = state();
      const replace = 'nodes replace cp2 --user-data --provider-id test://new';
      expect(outputOf(`${replace} --dry-run`, 2)).toContain(
        'drain cp2 - permanently remove its etcd member, which is healthy',
      );
      expect(outputOf(replace, 64)).toContain('must be confirmed');
      expect(outputOf(`${replace} --yes --gate false`, 76)).toContain('false exited');
      expect(outputOf(`${replace} --yes --set spec.apiServer.extraArgs.etcd-prefix=/other`, 76)).toContain(
        'would break',
      );
      expect(outputOf(`${replace} --yes --set spec.encryption.resources=[secrets,configmaps]`, 76)).toMatch(
        /differ from those that were last applied.*have stored no configmaps/,
      );
      expect(outputOf(`${replace} --yes --set spec.etcd.local.extraArgs.quota-backend-bytes=4096`, 76)).toContain(
        'would accept no writes',
      );
      writeFileSync(join(given().dir, 'large.sh'), `#!/bin/sh\n# ${randomBytes(6000).toString('base64')}\n`);
      expect(
        outputOf(`${replace} --yes --set spec.userData.provider=aws --set spec.userData.merge=[large.sh]`, 65),
      ).toMatch(/nothing was changed: cp2: .* more than the limit of AWS.*spec.userData.s3/);
      const bucket = '--set spec.userData.s3.endpoint=https://127.0.0.1:1 --set spec.userData.s3.bucket=shop';
      expect(outputOf(`${replace} --yes ${bucket}`, 64)).toContain('AWS_ACCESS_KEY_ID');
      const folder = join(given().dir, 'snapshots/automatic');
      writeFileSync(folder, '');
      expect(outputOf(`${replace} --yes`, 76)).toContain('snapshots/automatic');
      rmSync(folder);
      expect(state()).toEqual(before);
    });

    test('the provider ID of the old machine is removed', () => {
      given().clusterFile({
        ...NO_SSH,
        nodes: { ...NO_SSH.nodes, cp2: { ssh: { port: 1 }, providerID: 'test://old' } },
      });
      expect(outputOf('nodes replace cp2 --user-data --dry-run', 2)).toMatch(/ - [^+]*providerID\W+test:..old/);
      given().clusterFile(NO_SSH);
    });

    /** Runs a command in a copy of the directory, and keeps it at its gate during `work`. */
    async function whileCopyRuns(command: string, work: () => void): Promise<void> {
      const copy = mkdtempSync(join(given().dir, '../job-'));
      cpSync(given().dir, copy, { recursive: true });
      const gate = join(copy, 'gate');
      writeFileSync(gate, '#!/bin/sh\n: >"$0.waits"\nwhile [ -e "$0.waits" ]; do sleep 1; done\nexit 1\n', {
        mode: 0o755,
      });
      const other = begin(copy, [...command.split(' '), '--yes', '--gate', gate, '--trust-cluster-file']);
      await eventually('it has reached its gate', () => existsSync(`${gate}.waits`));
      work();
      rmSync(`${gate}.waits`);
      await other.ended;
    }

    test('no replacement starts while another copy of the directory reboots a node', async () => {
      given().clusterFile(ENCRYPTED);
      await whileCopyRuns('nodes reboot cp1', () => {
        given().clusterFile(NO_SSH);
        expect(outputOf('nodes replace cp2 --user-data --yes', 75)).toContain('nodes reboot');
      });
    });

    test('a machine that was created again gets one advice, with and without SSH', async () => {
      const world = given();
      await createMachine('cp2');
      // as the node controller would
      const body = { status: { conditions: [{ type: 'Ready', status: 'Unknown' }] } };
      const patch = { method: 'PATCH', type: 'application/merge-patch+json', body };
      // if cp2 was etcd's leader, writes are lost until there is a new one
      await eventually('the Node is not ready', () =>
        world
          .api('cp1')
          .request('/api/v1/nodes/cp2/status', patch)
          .then(
            ({ status }) => status === 200,
            () => false,
          ),
      );
      const advice = '`bootstrap nodes replace cp2 --user-data`';
      expect(causes('status --kubeconfig admin.conf')).toMatchObject([
        { node: 'cp2', hint: expect.stringContaining(advice) },
      ]);
      expect(outputOf('apply --objects --yes')).toMatch(
        new RegExp(`warning: the control-plane node cp2 is down.*${advice}`),
      );
      // as a cloud controller would
      await world.api('cp1').request('/api/v1/nodes/cp2', { method: 'DELETE' });
      expect(outputOf('apply --objects --yes --timeout 1s', 1)).toContain('the control-plane node cp2 is down');
      world.clusterFile(ENCRYPTED);
      expect(causes('status')).toMatchObject([
        { node: 'cp2', hint: expect.stringMatching(/findmnt.*`bootstrap nodes replace cp2`/) },
      ]);
      world.clusterFile(NO_SSH);
    });

    test('the preparation resumes after it was killed, and blocks other replacements and older copies', async () => {
      const { dir } = given();
      const copy = join(dir, '../copy');
      cpSync(dir, copy, { recursive: true });
      const killed = begin(dir, ['nodes', 'replace', 'cp2', '--user-data', '--yes']);
      await killed.says(/^cp2 .*removed/m);
      killed.signal('SIGKILL');
      const { stderr } = await killed.ended;
      expect(members(), stderr).not.toContain('cp2');
      expect(readdirSync(join(dir, 'snapshots/automatic'))).toContainEqual(expect.stringMatching(/\.db$/));
      expect(outputOf('nodes replace cp3 --user-data --yes', 76)).toContain('the replacement of cp2 is not finished');
      expect(outputOf('nodes replace cp2 --user-data --yes --trust-cluster-file', 76, copy)).toContain('out of date');
      bootstrap('nodes replace cp2 --user-data --yes');
      const prepared = memberList();
      expect(outputOf('nodes replace cp2 --user-data --yes')).toContain('`bootstrap user-data --node cp2`');
      expect(outputOf('user-data --node cp2')).toContain('finish the replacement: bootstrap apply --objects');
      expect(outputOf('apply --objects --yes --timeout 1s', 1)).toContain(
        'waiting for etcd to start on the new machine',
      );
      expect([memberList(), members()]).toEqual([prepared, ['cp1', 'cp3', 'learner']]);
    });

    test('an abandoned replacement fails `apply --objects` only after the addons', async () => {
      const addons = join(given().dir, 'addons');
      mkdirSync(addons);
      writeFileSync(join(addons, 'shop.yaml'), 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n');
      expect(outputOf('apply --objects --yes --timeout 1s', 1)).toContain('error: the new machine of cp2 is not ready');
      expect(await given().api('cp1').request('/api/v1/namespaces/shop')).toMatchObject({ status: 200 });
    });

    test('a new machine that is lost before it votes is not promoted, and gets a new learner', async () => {
      await createMachine('cp2');
      await eventually('the learner has started', () => memberList().includes('cp2'));
      expect(outputOf('nodes replace cp2 --user-data --yes')).toContain('The new machine of cp2 is running');
      await given().node('cp2').kill();
      expect(outputOf('apply --objects --yes --timeout 1s', 1)).toContain('to connect to the leader again');
      bootstrap('nodes replace cp2 --user-data --yes');
      expect(memberList()).toContain('unstarted');
    });

    /** Runs the installer of this user-data in an empty directory. */
    function firstBoot(userData: string): string {
      const boot = scratchBoot();
      for (const { path, content, encoding } of parse(userData).write_files)
        boot.write(path, Buffer.from(content, encoding ? 'base64' : 'utf8'));
      const { stderr } = boot.run();
      const hasEtcd = boot.has('/etc/kubernetes/manifests/etcd.yaml');
      boot.remove();
      return hasEtcd ? 'installed' : stderr;
    }

    test('`apply --objects` finishes the replacement, and its user-data then installs no second machine', async () => {
      const file = textAt(parsed(bootstrap('user-data --node cp2 -o json')), 'nodes', 0, 'file');
      const userData = readFileSync(join(given().dir, file), 'utf8');
      expect(firstBoot(userData)).toBe('installed');
      await createMachine('cp2');
      expect(outputOf('apply --objects --yes')).toContain('the replacement is finished');
      expect([members(), isRecorded()]).toEqual([given().names, false]);
      expect(await readyPods(given(), 'cp2')).toHaveLength(12);
      expect(firstBoot(userData)).toContain(
        'no learner for this machine: run `bootstrap nodes replace cp2 --user-data`',
      );
    });

    test('`apply --objects` reports a machine with earlier certificates', async () => {
      bootstrap('nodes replace cp2 --user-data --yes');
      await createMachine('cp2');
      const current = join(given().dir, 'pki/nodes/cp2/etcd');
      cpSync(current, `${given().dir}-etcd`, { recursive: true });
      rmSync(join(current, 'server.crt'));
      bootstrap('render');
      expect(outputOf('apply --objects --yes', 1)).toContain('its user-data was outdated: the certificate of etcd');
      cpSync(`${given().dir}-etcd`, current, { recursive: true });
    });

    test('`apply` over SSH takes over the replacement of a healthy machine', async () => {
      bootstrap('nodes replace cp3 --user-data --yes');
      await createMachine('cp3');
      await eventually('the learner has started', () => memberList().includes('cp3'));
      given().clusterFile(ENCRYPTED);
      bootstrap('apply --yes');
      expect([members(), isRecorded()]).toEqual([given().names, false]);
      bootstrap('plan');
    });

    test('no rollback starts while another copy of the directory prepares a replacement', async () => {
      await whileCopyRuns('nodes replace cp2 --user-data', () => {
        expect(outputOf('rollback --node cp1 --to 1 --yes', 75)).toContain('nodes replace');
      });
    });

    test('`nodes replace` over SSH adds the old machine again', () => {
      bootstrap('nodes replace cp3 --user-data --yes');
      expect(outputOf('apply --yes', 76)).toContain('`bootstrap nodes replace cp3`');
      bootstrap('nodes replace cp3 --yes');
      expect([members(), isRecorded()]).toEqual([given().names, false]);
    });
  },
);
