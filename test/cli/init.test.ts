import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { isTemporaryName } from '../../src/util/atomic-file.ts';
import {
  BOOTSTRAP,
  bootstrap,
  clusterDir,
  emptyDir,
  filesOf,
  HA_OPTIONS,
  snapshot,
  startBootstrap,
} from '../support/cli.ts';
import { withKillAfter } from '../support/injected-fault.ts';
import { newFile, THREE } from '../support/spec.ts';

// @module-tag slow: 50 s

const NODE_FILES = [
  'etc/kubernetes/admin.conf',
  'etc/kubernetes/controller-manager.conf',
  'etc/kubernetes/kubelet.conf',
  'etc/kubernetes/manifests/etcd.yaml',
  'etc/kubernetes/manifests/kube-apiserver.yaml',
  'etc/kubernetes/manifests/kube-controller-manager.yaml',
  'etc/kubernetes/manifests/kube-scheduler.yaml',
  'etc/kubernetes/pki/apiserver-etcd-client.crt',
  'etc/kubernetes/pki/apiserver-etcd-client.key',
  'etc/kubernetes/pki/apiserver-kubelet-client.crt',
  'etc/kubernetes/pki/apiserver-kubelet-client.key',
  'etc/kubernetes/pki/apiserver.crt',
  'etc/kubernetes/pki/apiserver.key',
  'etc/kubernetes/pki/ca-bundle.crt',
  'etc/kubernetes/pki/ca.crt',
  'etc/kubernetes/pki/ca.key',
  'etc/kubernetes/pki/controller-manager/ca-bundle.crt',
  'etc/kubernetes/pki/controller-manager/client.crt',
  'etc/kubernetes/pki/controller-manager/client.key',
  'etc/kubernetes/pki/etcd/ca-bundle.crt',
  'etc/kubernetes/pki/etcd/ca.crt',
  'etc/kubernetes/pki/etcd/healthcheck-client.crt',
  'etc/kubernetes/pki/etcd/healthcheck-client.key',
  'etc/kubernetes/pki/etcd/peer.crt',
  'etc/kubernetes/pki/etcd/peer.key',
  'etc/kubernetes/pki/etcd/server.crt',
  'etc/kubernetes/pki/etcd/server.key',
  'etc/kubernetes/pki/front-proxy-ca-bundle.crt',
  'etc/kubernetes/pki/front-proxy-ca.crt',
  'etc/kubernetes/pki/front-proxy-client.crt',
  'etc/kubernetes/pki/front-proxy-client.key',
  'etc/kubernetes/pki/kubelet/client.crt',
  'etc/kubernetes/pki/kubelet/client.key',
  'etc/kubernetes/pki/sa.key',
  'etc/kubernetes/pki/sa.pub',
  'etc/kubernetes/pki/scheduler/ca-bundle.crt',
  'etc/kubernetes/pki/scheduler/client.crt',
  'etc/kubernetes/pki/scheduler/client.key',
  'etc/kubernetes/scheduler.conf',
  'etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
  'var/lib/kubelet/config.yaml',
  // for the protections
  'etc/kubernetes/extend-certificates.sh',
  'etc/kubernetes/pki/encryption/config.yaml',
  'etc/kubernetes/pki/encryption/providers',
  'etc/kubernetes/pki/etcd/ca.key',
  'etc/kubernetes/pki/front-proxy-ca.key',
  'etc/kubernetes/policy/pod-security.yaml',
  'etc/systemd/system/bootstrap-backup.service',
  'etc/systemd/system/bootstrap-backup.timer',
  'etc/systemd/system/bootstrap-extend.service',
  'etc/systemd/system/bootstrap-extend.timer',
  'etc/systemd/system/multi-user.target.d/bootstrap-extend.conf',
].sort();

const mode = (path: string) => (statSync(path).mode & 0o7777).toString(8);

describe('init --host', () => {
  test('describes hosts with a kubelet but no control plane, which need no endpoint and no profile', () => {
    const dir = emptyDir();
    const { status, stdout } = bootstrap(dir, 'init', '--host', 'node01=10.0.0.21', '--host', 'node02=10.0.0.22');
    expect(status).toBe(0);
    expect(stdout).toMatch(/^Created files for static pods in this directory \(2 workers, Kubernetes v/);
    expect(stdout).toContain('bootstrap pods add FILE --no-apply');
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('    - name: node01\n      role: worker\n');
    expect(filesOf(join(dir, 'nodes')).filter((path) => path.startsWith('node01/'))).toEqual([
      'node01/etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
      'node01/var/lib/kubelet/config.yaml',
    ]);
    expect(existsSync(join(dir, 'admin.conf'))).toBe(false);
    expect(bootstrap(dir, 'init', '--host', 'node01=10.0.0.21', '--host', 'node02=10.0.0.22').status).toBe(0);
    expect(bootstrap(dir, 'init', '--host', 'node03=10.0.0.23').stderr).toContain(
      '--host does not match its nodes (node01=10.0.0.21 node02=10.0.0.22)',
    );
  });

  test('can be used together with control-plane nodes, whose secrets the hosts do not get', () => {
    const dir = emptyDir();
    expect(bootstrap(dir, 'init', ...HA_OPTIONS, '--host', 'node01=10.0.0.21').status).toBe(0);
    expect(filesOf(join(dir, 'nodes')).filter((path) => path.startsWith('node01/etc/kubernetes/'))).toEqual([
      'node01/etc/kubernetes/kubelet.conf',
      'node01/etc/kubernetes/pki/ca-bundle.crt',
      'node01/etc/kubernetes/pki/kubelet/client.crt',
      'node01/etc/kubernetes/pki/kubelet/client.key',
    ]);
  });

  test('rejects invalid hosts', () => {
    const { status, stderr } = bootstrap(emptyDir(), 'init', '--host', 'node01', '--host', 'a=10.0.0.999');
    expect(status).toBe(64);
    expect(stderr).toMatch(/--host node01: must have the form name=address/);
    expect(stderr).toMatch(/--host a=10\.0\.0\.999: "10\.0\.0\.999" is not an IP address/);
  });
});

describe('init', () => {
  test('keeps the network plugin and the Kubernetes version of a profile', () => {
    const dir = emptyDir();
    mkdirSync(join(dir, 'profiles'));
    const profile =
      'apiVersion: bootstrap/v1alpha1\nkind: Profile\nspec: {kubernetesVersion: v1.35.3, networking: {plugin: none}}\n';
    writeFileSync(join(dir, 'profiles/company.yaml'), profile);
    expect(bootstrap(dir, 'init', '-q', '--profile', 'company', '--node', 'cp1=192.0.2.1').status).toBe(0);
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).not.toContain('flannel');
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).not.toContain('kubernetesVersion');
    expect(bootstrap(dir, 'config', 'validate').stdout).toContain('v1.35.3');
    expect(existsSync(join(dir, 'nodes/cp1'))).toBe(true);
  });

  test('creates the complete cluster directory from options, with all files of all control-plane nodes', () => {
    const dir = emptyDir();
    const ran = bootstrap(dir, 'init', ...HA_OPTIONS);
    expect(ran.stderr).toBe('');
    expect(ran.status).toBe(0);
    expect(ran.stdout).toContain('3 control-plane nodes');
    for (const node of ['cp1', 'cp2', 'cp3']) expect(filesOf(join(dir, 'nodes', node))).toEqual(NODE_FILES);
    expect(existsSync(join(dir, 'admin.conf')) && existsSync(join(dir, 'super-admin.conf'))).toBe(true);
    expect(readFileSync(join(dir, '.gitignore'), 'utf8')).toContain('/pki/');
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('controlPlaneEndpoint: api.example.com');
  });

  test('excludes all secrets from git, even temporary files of an interrupted command', () => {
    const dir = emptyDir();
    // as an earlier version has written it
    writeFileSync(join(dir, '.gitignore'), '*.swp\n/pki/\n/nodes/\n/admin.conf\n/super-admin.conf');
    expect(bootstrap(dir, 'init', ...HA_OPTIONS).status).toBe(0);
    const ignored = readFileSync(join(dir, '.gitignore'), 'utf8');
    expect(ignored).toMatch(/^\*\.swp\n\/pki\/\n\/nodes\/\n\/admin\.conf\n\/super-admin\.conf\n/);
    for (const path of filesOf(dir)) {
      const left = join(dir, dirname(path), `.${basename(path)}.tmp-0123456789ab`);
      expect(isTemporaryName(basename(left))).toBe(true);
      copyFileSync(join(dir, path), left);
    }
    const git = (...words: readonly string[]) => execFileSync('git', ['-C', dir, ...words], { encoding: 'utf8' });
    git('init', '--quiet');
    git('add', '--all');
    expect(git('ls-files')).toBe('.gitignore\ncluster.schema.json\ncluster.yaml\n');
    expect(bootstrap(dir, 'init').status).toBe(0);
    expect(readFileSync(join(dir, '.gitignore'), 'utf8')).toBe(ignored);
  });

  test('protects keys, kubeconfigs and their directories from other users', () => {
    const dir = emptyDir();
    expect(bootstrap(dir, 'init', ...HA_OPTIONS).status).toBe(0);
    expect([mode(join(dir, 'pki')), mode(join(dir, 'nodes'))]).toEqual(['700', '700']);
    const secret = filesOf(dir).filter((path) =>
      /PRIVATE KEY|client-key-data/.test(readFileSync(join(dir, path), 'utf8')),
    );
    expect(secret.length).toBeGreaterThan(60);
    expect(secret.filter((path) => mode(join(dir, path)) !== '600')).toEqual([]);
    const cp1 = join(dir, 'nodes/cp1/etc/kubernetes');
    expect([
      mode(join(cp1, 'manifests')),
      mode(join(cp1, 'manifests/etcd.yaml')),
      mode(join(cp1, 'pki/sa.pub')),
    ]).toEqual(['700', '600', '644']);
  });

  test('keeps the keys of the etcd and front-proxy CAs off nodes that do not extend their certificates', () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS, '--set', 'spec.pki.extendOnNodes=false');
    const keys = ['pki/etcd/ca.key', 'pki/front-proxy-ca.key'].map(
      (path) => readFileSync(join(dir, path), 'utf8').split('\n')[1] ?? '',
    );
    const found = filesOf(join(dir, 'nodes')).filter((path) =>
      keys.some((key) => readFileSync(join(dir, 'nodes', path), 'utf8').includes(key)),
    );
    expect(found).toEqual([]);
  });

  test('a second init changes nothing and reports this, with the same options or none', () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS);
    const before = snapshot(dir);
    for (const args of [HA_OPTIONS, []]) {
      const again = bootstrap(dir, 'init', ...args);
      expect([again.status, again.stderr]).toEqual([0, '']);
      expect(again.stdout).toContain('is complete and up to date');
      expect(snapshot(dir)).toEqual(before);
    }
  });

  test('rejects options that contradict the existing cluster file', () => {
    const dir = clusterDir(newFile(THREE));
    const ran = bootstrap(dir, 'init', '--node', 'cp1=10.0.0.99');
    expect(ran.status).toBe(64);
    expect(ran.stderr).toContain('cluster.yaml already exists');
    expect(filesOf(dir)).toEqual(['cluster.yaml']);
  });

  test('lists all missing options in one message without a terminal, with a command that works', () => {
    const dir = emptyDir();
    const ran = bootstrap(dir, 'init', '--profile', 'ha');
    expect(ran.status).toBe(64);
    expect(ran.stderr).toContain('add --node and --endpoint');
    const command = /`bootstrap (init --profile ha[^`]+)`/.exec(ran.stderr)?.[1] ?? '';
    expect(bootstrap(dir, ...command.split(' ')).status).toBe(0);
  });

  test('reports an unknown profile first, and with --yes does not mention the terminal', () => {
    const unknown = bootstrap(emptyDir(), 'init', '--profile', 'hax');
    expect([unknown.status, unknown.stderr]).toEqual([
      64,
      'error: profile "hax" does not exist\n  did you mean "ha"?\n',
    ]);
    expect(bootstrap(emptyDir(), 'init', '--profile', 'ha').stderr).toContain('In a terminal');
    expect(bootstrap(emptyDir(), 'init', '--profile', 'ha', '--yes').stderr).not.toContain('In a terminal');
  });

  test('reports all errors in the options together', () => {
    const dir = emptyDir();
    const words = '--node cp1 --node cp2=abc --node cp3=10.0.0.3 --node cp3=10.0.0.3 --node 10.0.0.9=10.0.0.9';
    const ran = bootstrap(dir, 'init', ...words.split(' '), '--endpoint', 'http://foo', '--name', 'A B');
    expect(ran.status).toBe(64);
    for (const line of [
      '--name A B: "A B" is not a cluster name',
      '--endpoint http://foo: "http://foo" is a URL',
      '--node cp1: must have the form name=address',
      '--node cp2=abc: "abc" is not an IP address; use the address that `getent hosts abc` prints. For SSH, the node\'s ssh.host can have a name',
      '--node cp3=10.0.0.3: a node "cp3" exists already',
      '--node cp3=10.0.0.3: "10.0.0.3" is already the address of cp3',
      '--node 10.0.0.9=10.0.0.9: "10.0.0.9" is an IP address, not a node name',
    ]) {
      expect(ran.stderr).toContain(`${line}`);
    }
    expect(ran.stderr).not.toContain('cluster.yaml');
    expect(filesOf(dir)).toEqual([]);
  });

  test('suggests commands that work in the current directory, also with a different file and unusual paths', () => {
    const dir = emptyDir();
    mkdirSync(join(dir, 'files'));
    const ran = bootstrap(dir, 'init', '--verbose', ...HA_OPTIONS, '--dir', 'my dir', '-f', 'files/prod.yaml');
    expect([ran.status, ran.stderr]).toEqual([0, '']);
    expect(ran.stdout).toContain("bootstrap plan --dir 'my dir' --file files/prod.yaml");
    const next = ran.stdout.slice(ran.stdout.indexOf('\nNext'));
    const explain = /bootstrap (explain .*)/.exec(next)?.[1] ?? '';
    const shell = (command: string) => spawnSync('bash', ['-ec', command], { cwd: dir, encoding: 'utf8' });
    expect(shell(`"${process.execPath}" "${BOOTSTRAP}" ${explain}`).status).toBe(0);
    // the nodes are not there: the command is understood, and says whom it cannot reach
    const plan = /bootstrap (plan .*\S) {5}/.exec(next)?.[1] ?? '';
    const reach = "--set 'spec.ssh={host: 127.0.0.1, port: 1, configFile: /dev/null}'";
    expect(shell(`"${process.execPath}" "${BOOTSTRAP}" ${plan} ${reach}`)).toMatchObject({
      status: 69,
      stderr: expect.stringContaining('cp1'),
    });
  });

  test('--quiet prints one line', () => {
    const dir = emptyDir();
    const ran = bootstrap(dir, 'init', '-q', ...HA_OPTIONS);
    expect(ran.stdout).toMatch(/^Created the files of a control plane .*\n$/);
    expect(bootstrap(dir, 'render', '-q', '--set', 'spec.apiServer.extraArgs.v=4').stdout).toBe(
      '3 files changed, 153 unchanged\n',
    );
  });

  test('--profile single without other options describes this machine', () => {
    const dir = emptyDir();
    const ran = bootstrap(dir, 'init', '--profile', 'single');
    expect([ran.status, ran.stderr]).toEqual([0, '']);
    const text = readFileSync(join(dir, 'cluster.yaml'), 'utf8');
    expect(text).toContain(`name: ${hostname().toLowerCase()}`);
    // what a machine has not got is installed
    expect(text.includes('packages:')).toBe(!existsSync('/usr/bin/kubelet'));
  });

  test('--set is written to a new cluster file, with unchanged numbers', () => {
    const dir = emptyDir();
    expect(bootstrap(dir, 'init', ...HA_OPTIONS, '--set', 'spec.apiServer.extraArgs.goaway-chance=0.0010').status).toBe(
      0,
    );
    expect(readFileSync(join(dir, 'cluster.yaml'), 'utf8')).toContain('goaway-chance: 0.0010');
    expect(readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/kube-apiserver.yaml'), 'utf8')).toContain(
      '--goaway-chance=0.0010',
    );
    expect(bootstrap(dir, 'render').stdout).toContain('nothing to change');
  });

  test('dual-stack nodes have the form name=v4,v6', () => {
    const dir = emptyDir();
    const ran = bootstrap(
      dir,
      'init',
      '--node',
      'cp1=10.0.0.11,fd00::11',
      '--set',
      'spec.networking.serviceSubnet=10.96.0.0/16,fd00:96::/112',
    );
    expect([ran.status, ran.stderr]).toEqual([0, '']);
    expect(
      readFileSync(join(dir, 'nodes/cp1/etc/systemd/system/kubelet.service.d/20-bootstrap.conf'), 'utf8'),
    ).toContain('--node-ip=10.0.0.11,fd00::11');
  });

  test('writes nothing if the cluster file has an error, even in a single flag', () => {
    const dir = clusterDir(newFile(`${THREE}\napiServer: {extraArgs: {audit-log-max-age: 30}}`));
    const ran = bootstrap(dir, 'init');
    expect(ran.status).toBe(65);
    expect(ran.stderr).toMatch(
      /^cluster\.yaml:9:46: spec\.apiServer\.extraArgs\.audit-log-max-age: .*did you mean "audit-log-maxage"\?/m,
    );
    expect(filesOf(dir)).toEqual(['cluster.yaml']);
  });

  test('--dry-run shows what would be created and writes nothing', () => {
    const dir = emptyDir();
    const ran = bootstrap(dir, 'init', '--dry-run', ...HA_OPTIONS);
    expect([ran.status, ran.stderr]).toEqual([0, '']);
    expect(ran.stdout).toContain('Would create');
    expect(filesOf(dir)).toEqual([]);
  });

  test('copies the CAs of an existing PKI byte for byte', () => {
    const [old, dir] = [emptyDir(), emptyDir()];
    bootstrap(old, 'init', ...HA_OPTIONS);
    const pki = join(old, 'nodes/cp1/etc/kubernetes/pki');
    const ran = bootstrap(dir, 'init', ...HA_OPTIONS, '--pki', join(old, 'pki'));
    expect(ran.status).toBe(0);
    for (const path of ['ca.crt', 'ca.key', 'sa.key', 'sa.pub', 'etcd/ca.crt', 'front-proxy-ca.crt']) {
      expect(readFileSync(join(dir, 'pki', path))).toEqual(readFileSync(join(old, 'pki', path)));
    }
    expect(readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/pki/ca.crt'))).toEqual(readFileSync(join(pki, 'ca.crt')));
    const before = snapshot(dir);
    expect(bootstrap(dir, 'init', '--pki', join(old, 'pki')).status).toBe(0);
    expect(snapshot(dir)).toEqual(before);
  });
});

describe('protection of the directory', () => {
  test('no part of a private key is ever printed', () => {
    const dir = emptyDir();
    const runs = [
      ['init', ...HA_OPTIONS],
      ['init', '-o', 'json'],
      ['render', '--set', 'spec.apiServer.certSANs=[a.example.com]', '--dry-run', '--verbose'],
      ['config', 'show'],
      ['explain', 'spec.pki.algorithm'],
    ];
    const allOutput = runs
      .map((args) => bootstrap(dir, ...args))
      .map((ran) => ran.stdout + ran.stderr)
      .join('\n');
    const keys = filesOf(dir)
      .map((path) => readFileSync(join(dir, path), 'utf8'))
      .flatMap((text) => [...text.matchAll(/PRIVATE KEY-----\n([^-]+)\n-----END/g)].map((m) => m[1] ?? ''));
    expect(keys.length).toBeGreaterThan(60);
    const lines = keys.flatMap((key) => key.split('\n')).filter((line) => line.length > 30);
    expect(lines.filter((line) => allOutput.includes(line))).toEqual([]);
    expect(allOutput).not.toMatch(/client-key-data|PRIVATE KEY/);
  });

  test('a second command is rejected with the name of the running command, until that command has finished', async () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS);
    writeFileSync(
      join(dir, '.bootstrap.lock'),
      JSON.stringify({
        pid: process.pid,
        started: '',
        host: hostname(),
        command: 'bootstrap render',
        since: '2026-01-01T00:00:00.000Z',
      }),
    );
    const ran = bootstrap(dir, 'render');
    expect(ran.status).toBe(75);
    expect(ran.stderr).toContain(
      `\`bootstrap render\` (process ${process.pid} on ${hostname()}, since 2026-01-01T00:00:00.000Z)`,
    );
    // the lock of a process that is gone is taken over
    const gone = startBootstrap(dir, '--version');
    await once(gone, 'exit');
    writeFileSync(
      join(dir, '.bootstrap.lock'),
      JSON.stringify({ pid: gone.pid, started: '', host: hostname(), command: 'bootstrap render', since: '' }),
    );
    expect(bootstrap(dir, 'render').status).toBe(0);
    expect(existsSync(join(dir, '.bootstrap.lock'))).toBe(false);
  });

  test('if two runs start in parallel, one creates the cluster, and the other waits or is rejected', async () => {
    const dir = emptyDir();
    const both = [startBootstrap(dir, 'init', ...HA_OPTIONS), startBootstrap(dir, 'init', ...HA_OPTIONS)];
    const ends = await Promise.all(both.map(async (child) => (await once(child, 'exit'))[0] as number));
    expect(ends).toContain(0);
    expect(ends.every((status) => status === 0 || status === 75)).toBe(true);
    expect(bootstrap(dir, 'init').stdout).toContain('is complete and up to date');
  });

  test.each([
    /\.bootstrap\.lock$/,
    /cluster\.yaml\.tmp-/,
    /cluster\.yaml$/,
    /pki$/,
    /\.gitignore$/,
    /ca\.key\.tmp-/,
    /pki\/ca\.key$/,
    /pki\/ca\.crt$/,
    /generations$/,
    /\.rendered\.json$/,
    /cp2\/etc\/.*apiserver\.key/,
    /manifests\/etcd\.yaml$/,
    /super-admin\.conf\.tmp-/,
  ])('after SIGKILL when %s is created, the same command resumes', (created) => {
    const dir = emptyDir();
    const env = withKillAfter(created);
    const killed = spawnSync(process.execPath, [BOOTSTRAP, 'init', ...HA_OPTIONS], { cwd: dir, env });
    expect(killed.signal).toBe('SIGKILL');

    const ca = join(dir, 'pki/ca.crt');
    const caBefore = existsSync(ca) ? readFileSync(ca) : undefined;
    const keys = filesOf(dir).filter((path) => path.endsWith('.key') || /tmp-/.test(path));
    expect(
      keys.filter(
        (path) =>
          mode(join(dir, path)) !== '600' &&
          !/\.(crt|yaml|json|pub|conf|gitignore|sh|providers|service|timer)\.tmp/.test(path),
      ),
    ).toEqual([]);

    const again = bootstrap(dir, 'init', ...HA_OPTIONS);
    expect([again.status, again.stderr]).toEqual([0, '']);
    if (caBefore) expect(readFileSync(ca)).toEqual(caBefore);
    expect(filesOf(dir).filter((path) => /tmp-|\.lock/.test(path))).toEqual([]);
    for (const node of ['cp1', 'cp2', 'cp3']) expect(filesOf(join(dir, 'nodes', node))).toEqual(NODE_FILES);
    expect(bootstrap(dir, 'init').stdout).toContain('is complete and up to date');
  });

  test('an unmanaged file in nodes/ is kept and reported', () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS);
    mkdirSync(join(dir, 'nodes/cp1/opt'));
    writeFileSync(join(dir, 'nodes/cp1/opt/mine'), 'mine');
    const ran = bootstrap(dir, 'render');
    expect(ran.stdout).toContain('nodes/cp1/opt/mine: not managed by bootstrap, not changed');
    expect(readFileSync(join(dir, 'nodes/cp1/opt/mine'), 'utf8')).toBe('mine');
  });
});
