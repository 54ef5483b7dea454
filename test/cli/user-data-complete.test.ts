import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { replay } from '../recorded/recorded.ts';
import { makeAptBox, sha256Of } from '../support/apt-box.ts';
import { BOOTSTRAP, bootstrap, clusterDir, emptyDir, HA_OPTIONS, WITHOUT_DEFAULTS } from '../support/cli.ts';
import { companyPki } from '../support/company-ca.ts';
import { unprotectedFile } from '../support/spec.ts';
import { needTool } from '../support/tools.ts';
import { SCRIPTS, type ScratchBoot, scratchBoot } from '../support/user-data-machine.ts';

// @module-tag slow: 90 s

const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}, {name: w1, role: worker, addresses: [10.0.0.21]}]';
const SMALL = `kubernetesVersion: v1.36.2\npki: {serviceAccountAlgorithm: ECDSA-P256}\n${ONE}`;
const DROP_IN = '/etc/systemd/system/kubelet.service.d/30-user-data.conf';
const SETTINGS = '/etc/bootstrap/settings';
const FETCH = ['--secrets', 'fetch', '--url', 'https://127.0.0.1:1/'];

function cluster(spec = ''): string {
  const dir = clusterDir(unprotectedFile(`${SMALL}\n${spec}`));
  expect(bootstrap(dir, 'init').status).toBe(0);
  return dir;
}

/** The warnings of `user-data`. */
function warnings(dir: string, ...args: readonly string[]): string {
  const out = emptyDir();
  const { status, stderr } = bootstrap(dir, 'user-data', '-q', '--out', out, ...args);
  // the next run would name these files as outdated
  rmSync(out, { recursive: true });
  expect(status, stderr).toBe(0);
  return stderr;
}

/** Writes the files of cp1's cloud-config like cloud-init, and returns the machine before its first boot. */
function machineFor(dir: string, root?: string, ...args: readonly string[]): ScratchBoot {
  const boot = scratchBoot(root === undefined ? {} : { root });
  onTestFinished(() => boot.remove());
  // the real one would wait for all disks of this machine
  if (root !== undefined) symlinkSync('/bin/true', join(boot.beside, 'instead/sync'));
  const { stdout } = bootstrap(dir, 'user-data', '--node', 'cp1', '--out', '-', '--compress', 'none', ...args);
  // with --merge, it is the last part of a MIME document
  const { write_files: files } = parse(stdout.replace(/^MIME.*\n\n(?=#cloud-config\n)|\n--bootstrap--\n$/gs, ''));
  for (const { path, content, encoding, permissions } of files)
    boot.write(path, Buffer.from(content, encoding ? 'base64' : 'utf8'), Number.parseInt(permissions, 8));
  return boot;
}

/** Readable scripts work only in `/`, so the machine gets the same script with the hooks for tests. */
function readableMachineFor(dir: string, ...args: readonly string[]): ScratchBoot {
  const boot = machineFor(dir, undefined, '--readable', ...args);
  boot.write('/etc/bootstrap/install.sh', SCRIPTS.only({ tests: true, fetch: false }, 'readable').install);
  return boot;
}

function nodesOf(dir: string, ...args: readonly string[]): { file: string; layout: string; upkeep: string }[] {
  const { status, stdout, stderr } = bootstrap(dir, 'user-data', '-o', 'json', ...args);
  expect(status, stderr).toBe(0);
  return JSON.parse(stdout).nodes;
}

const ETCD = '/etc/kubernetes/manifests/etcd.yaml';

describe('readable user-data', () => {
  const FILES = 'files: [{path: /etc/motd, content: " Grüße\\r\\n  second line"}, {path: /etc/binary, content: "\\0"}]';

  test.each(['inline', 'none'])('installs the same bytes as packed user-data, with --secrets %s', (secrets) => {
    const dir = cluster(`${FILES}\netcd: {backup: {schedule: daily}}\nkubelet: {installUnit: true}`);
    const machines = [readableMachineFor(dir, '--secrets', secrets), machineFor(dir, undefined, '--secrets', secrets)];
    const [readable, packed] = machines.map((boot) => {
      expect(boot.run()).toMatchObject({ status: 0 });
      // one contains the time, and the other one is minified
      const { '/var/lib/bootstrap/revisions/1/meta': _, '/var/lib/bootstrap/etcd-data.sh': __, ...files } = boot.tree();
      return files;
    });
    expect(readable).toEqual(packed);
  });

  test('shows flags, files and comments, also with --merge, and a changed flag changes four lines', () => {
    const dir = cluster(FILES);
    writeFileSync(join(dir, 'own.yaml'), '#cloud-config\nlocale: C\n');
    const [before = '', after = ''] = [2, 3].map((level) => {
      const options = ['--merge', 'own.yaml', '--set', `spec.apiServer.extraArgs.v=${level}`];
      return bootstrap(dir, 'user-data', '--readable', '--node', 'cp1', '--out', '-', ...options).stdout;
    });
    for (const text of [`files${ETCD}\n`, '- kube-apiserver\n', 'second line', '# Installs the files'])
      expect(before).toContain(text);
    const changed = after.split('\n').filter((line) => !before.includes(line));
    expect(changed.map((line) => /[a-z][\w/-]*/.exec(line)?.[0])).toEqual([
      'digest',
      'sha256',
      'bootstrap/manifest-digest',
      'v',
    ]);
  });

  test.each([[[]], [FETCH]])('has no hooks for tests, and no comments about the source code, with %j', (args) => {
    const { stdout } = bootstrap(
      cluster('packages: {}'),
      'user-data',
      '--readable',
      '-n',
      'cp1',
      '--out',
      '-',
      ...args,
    );
    expect(stdout).toContain('# Installs the files');
    expect(stdout.match(/.*(?:BOOTSTRAP_|\$root|# .*(?:\btests?\b|src\/|templates\/|--root-dir)).*/g)).toBeNull();
  });

  test('installs nothing if a file is edited or missing', () => {
    const boot = readableMachineFor(cluster());
    boot.write(`/etc/bootstrap/files${ETCD}`, 'edited');
    expect(boot.run()).toMatchObject({ status: 1, stderr: expect.stringContaining('were edited') });
    rmSync(boot.at(`/etc/bootstrap/files${ETCD}`));
    expect(boot.run()).toMatchObject({ status: 1, stderr: expect.stringContaining('nothing was changed') });
    expect(boot.has('/etc/kubernetes')).toBe(false);
  });

  test("is the default if it fits the named provider under the file's usual name", () => {
    const dir = cluster('packages: {}');
    const chosen = (...args: readonly string[]) =>
      nodesOf(dir, '--node', 'cp1', ...args).map(({ layout, file }) => `${layout} ${file}`)[0];
    expect(chosen()).toBe('packed user-data/cp1.yaml');
    expect(bootstrap(dir, 'user-data', '-v').stderr).toContain('--readable --out review');
    expect(chosen('--provider', 'gcp')).toBe('readable user-data/cp1.yaml');
    expect(chosen('--provider', 'gcp', '--packed')).toBe('packed user-data/cp1.yaml');
    expect(chosen('--provider', 'aws')).toBe('packed user-data/cp1.yaml.gz');
    expect(chosen('--provider', 'openstack')).toBe('packed user-data/cp1.yaml');
    expect(chosen('--provider', 'openstack', '--readable')).toBe('readable user-data/cp1.yaml.gz');
  });
});

test('a node from user-data does not start etcd while the data that it once had is missing', () => {
  const boot = machineFor(cluster());
  expect(boot.run().status).toBe(0);
  symlinkSync('/bin/true', join(boot.beside, 'instead/sleep'));
  const unit = boot.read('/etc/systemd/system/bootstrap-etcd-data.service').replaceAll('/bin/sh ', `sh ${boot.root}`);
  expect(unit).toMatch(/^After=.* var-lib-etcd\.mount$/m);
  const [check = '', watch = ''] = unit.match(/(?<==-)sh .*/g) ?? [];
  const startsEtcd = () => {
    boot.run({}, ['sh', '-c', check]);
    return boot.has(ETCD);
  };
  const manifests = boot.tree('/etc/kubernetes/manifests');
  expect(startsEtcd(), 'before its first start').toBe(true);
  boot.write('/var/lib/etcd/member/wal/0.wal', '');
  boot.run({}, ['sh', '-c', watch]);
  expect(startsEtcd(), 'with its data').toBe(true);
  rmSync(boot.at('/var/lib/etcd'), { recursive: true });
  expect([startsEtcd(), startsEtcd()]).toEqual([false, false]);
  boot.write('/var/lib/etcd/member/wal/0.wal', '');
  expect(startsEtcd(), 'with its disk mounted again').toBe(true);
  expect(boot.tree('/etc/kubernetes/manifests')).toEqual(manifests);
  rmSync(boot.at('/var/lib/etcd'), { recursive: true });
  boot.write('/var/lib/bootstrap/current', '2\n');
  expect(startsEtcd(), 'when node.sh has taken over').toBe(true);
});

describe('spec.packages in user-data', () => {
  test.runIf(needTool('apt-get'))('installs and holds the right versions with apt', { timeout: 60_000 }, () => {
    const box = makeAptBox();
    onTestFinished(() => box.remove());
    box.publish(
      ...['1.36.2', '1.36.20'].map((version) => box.packageOf('kubelet', `${version}-1.1`, `Kubernetes v${version}`)),
      ...['2.2.1', '2.3.0'].map((version) => box.packageOf('containerd', version, `containerd x v${version}`)),
    );
    const boot = machineFor(cluster('packages: {containerd: {version: "2.2"}}'), box.root);
    expect(boot.run(box.env), boot.root).toMatchObject({ status: 0 });
    const installed = execFileSync('dpkg-query', [
      `--admindir=${boot.at('/var/lib/dpkg')}`,
      '-Wf',
      '${Package} ${Version} ${Status}\n',
    ]);
    expect(String(installed)).toBe('containerd 2.2.1 hold ok installed\nkubelet 1.36.2-1.1 hold ok installed\n');
  });

  test.runIf(needTool('apt-get') && needTool('curl')).each([
    ["Docker's repository if apt's is too old", '1.7.24', '', 'v2.3.4'],
    ["the distribution if Docker's repository is unreachable", '2.2.1', '/missing', '2.2.1~ds1'],
  ])('takes containerd from %s', (_, local, suffix, expected) => {
    const box = makeAptBox();
    onTestFinished(() => box.remove());
    box.publish(box.packageOf('kubelet', '1.36.2-1.1', 'Kubernetes v1.36.2'), ...box.debianContainerd(local));
    const docker = box.publishAtDocker(box.dockerContainerd('2.3.4'), box.dockerContainerd('2.4.2'));
    const boot = machineFor(cluster('packages: {containerd: {aptRepository: "https://127.0.0.1:1"}}'), box.root);
    // the cluster file accepts no file: URL
    boot.write(SETTINGS, boot.read(SETTINGS).replace('https://127.0.0.1:1', docker + suffix));
    const ran = boot.run({ ...box.env, PATH: `${boot.path}:${process.env['PATH']}` });
    expect(ran.status, ran.stderr).toBe(0);
    expect(boot.read('/usr/bin/containerd')).toContain(expected);
    expect(ran.stderr.includes('was not found, using')).toBe(suffix !== '');
  });

  test.runIf(needTool('apt-get') && needTool('curl')).each([
    ['replaces', 'containerd', '1.6.20', 'v2.3.4'],
    ['keeps', 'containerd', '2.2.1', '2.2.1~ds1'],
    ['keeps', 'containerd, docker.io', '1.6.20', '1.6.20~ds1'],
  ])('%s the containerd of a merged file with the packages %s, in version %s', (_, packages, local, expected) => {
    const box = makeAptBox();
    onTestFinished(() => box.remove());
    box.publish(box.packageOf('kubelet', '1.36.2-1.1', 'Kubernetes v1.36.2'), ...box.debianContainerd(local));
    const docker = box.publishAtDocker(box.dockerContainerd('2.3.4'));
    const dir = cluster('packages: {containerd: {aptRepository: "https://127.0.0.1:1"}}');
    writeFileSync(join(dir, 'own.yaml'), `#cloud-config\npackages: [${packages}]\n`);
    const boot = machineFor(dir, box.root, '--merge', 'own.yaml');
    boot.write(SETTINGS, boot.read(SETTINGS).replace('https://127.0.0.1:1', docker));

    const env = { ...box.env, PATH: `${boot.path}:${process.env['PATH']}` };
    expect(boot.run(env, ['sh', '-c', 'apt-get update && apt-get -y install containerd'])).toMatchObject({ status: 0 });
    expect(boot.run(env)).toMatchObject({ status: 0 });
    expect(boot.read('/usr/bin/containerd')).toContain(expected);
  });

  test.runIf(needTool('apt-get'))('holds containerd at the next boot if the first one could not', () => {
    const box = makeAptBox();
    onTestFinished(() => box.remove());
    box.publish(box.packageOf('kubelet', '1.36.2-1.1', 'Kubernetes v1.36.2'), ...box.debianContainerd('2.3.0'));
    const boot = machineFor(cluster('packages: {}'), box.root);
    const locked = emptyDir();
    for (const [name, status] of Object.entries({ 'apt-mark': 100, sleep: 0 }))
      writeFileSync(join(locked, name), `#!/bin/sh\nexit ${status}\n`, { mode: 0o755 });
    const PATH = `${boot.path}:${process.env['PATH']}`;
    expect(boot.run({ ...box.env, PATH: `${locked}:${PATH}` }).stderr).toContain('the next boot retries');
    expect(boot.run({ ...box.env, PATH })).toMatchObject({ status: 0 });
    expect(boot.read('/var/lib/dpkg/status')).toContain('Package: containerd\nStatus: hold ok installed');
  });

  test.runIf(needTool('apt-get'))('stops before the files are installed if a package is missing', () => {
    const box = makeAptBox();
    onTestFinished(() => box.remove());
    box.publish(box.packageOf('kubelet', '1.35.0-1.1', 'Kubernetes v1.35.0'));
    const boot = machineFor(cluster('packages: {}'), box.root);
    expect(boot.run(box.env).stderr).toContain('containerd and the kubelet cannot be installed; the next boot retries');
    expect(boot.has('/etc/kubernetes')).toBe(false);
  });

  /** A PATH with dnf. Its curl serves the key only for Kubernetes 1.37, and the program `kubelet`. */
  function withDnf(boot: ScratchBoot, cases = ''): NodeJS.ProcessEnv {
    const bin = join(boot.beside, 'bin');
    mkdirSync(bin);
    const repo = boot.at('/etc/yum.repos.d/docker.repo');
    const dnf = (situation: string) => replay('dnf-4.23.0', situation);
    const programs = {
      dnf: `echo "$*" >>${bin}/calls; case "$*" in ${cases} *containerd-*) ${dnf('unknown package')} ;; *containerd.io*) [ -e ${repo} ] || { ${dnf('unknown package')}; } ;; *) ${dnf('install')} ;; esac`,
      curl: `while [ "$1" != -o ]; do shift; done; case $3 in */v1.37/*|*.repo) echo "PGP $3" ;; */kubelet) printf '${KUBELET}' ;; *) exit 22 ;; esac >"$2"`,
    };
    for (const [name, text] of Object.entries(programs))
      writeFileSync(join(bin, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    for (const dir of ['/etc/yum.repos.d', '/etc/dnf']) mkdirSync(boot.at(dir));
    writeFileSync(boot.at('/etc/dnf/dnf.conf'), '[main]\n');
    return { PATH: `${bin}:${boot.path}` };
  }
  const KUBELET = '#!/bin/sh\\necho Kubernetes v1.36.2\\n';

  test("uses dnf, the newest key, and Docker's repository if containerd is missing", () => {
    const packages =
      '{repository: "https://127.0.0.1:1/k8s", containerd: {dnfRepository: "https://127.0.0.1:1/docker.repo"}}';
    const boot = machineFor(cluster(`packages: ${packages}`));
    expect(boot.run(withDnf(boot))).toMatchObject({ status: 0 });
    expect(boot.read('/etc/yum.repos.d/kubernetes.repo')).toContain('baseurl=https://127.0.0.1:1/k8s/v1.36/rpm/\n');
    expect(boot.read('/etc/pki/rpm-gpg/RPM-GPG-KEY-kubernetes')).toContain('/v1.37/rpm/');
    const tried = ['containerd-2.3.*', 'containerd.io-2.3.*'];
    const installed = readFileSync(join(boot.beside, 'bin/calls'), 'utf8').match(/\S+$/gm);
    expect(installed).toEqual(['kubelet-1.36.2', ...tried, 'containerd.io', ...tried, 'cri-tools']);
    expect(boot.read('/etc/dnf/dnf.conf')).toBe('[main]\nexcludepkgs=containerd.io\n');
    expect(boot.systemctl()).toContain('enable --now containerd.service');
  });

  test.each([
    ["takes a local version if Docker's repository is unreachable", '*list*) exit 1 ;;', 0, 'using containerd-2.2.*'],
    ['takes no other version after a failed download', '*-2.3.*) echo timeout; exit 1 ;;', 1, 'timeout; the next boot'],
  ])('with dnf, %s', (_, cases, status, message) => {
    const boot = machineFor(cluster('packages: {containerd: {dnfRepository: "https://127.0.0.1:1/docker.repo"}}'));
    const ran = boot.run(withDnf(boot, `${cases} *containerd-2.2.*) ;;`));
    expect(ran).toMatchObject({ status, stderr: expect.stringContaining(message) });
    expect(boot.has('/etc/yum.repos.d/docker.repo')).toBe(false);
  });

  test("stops with dnf's reason before anything is installed if the kernel lacks br_netfilter", () => {
    const boot = machineFor(cluster('packages: {}'));
    const programs = { modprobe: 'exit 1', dnf: replay('dnf-4.23.0', 'unknown package') };
    for (const [name, text] of Object.entries(programs)) boot.write(`/usr/bin/${name}`, `#!/bin/sh\n${text}\n`, 0o755);
    const { status, stderr } = boot.run();
    expect(stderr).toMatch(/br_netfilter cannot be loaded: .*Unable to find a match.*dnf upgrade.*next boot retries/s);
    expect([status, boot.has('/etc/kubernetes')]).toEqual([1, false]);
  });

  test('changes SELinux and firewalld only if the cluster file asks for it', () => {
    const modeAfterBoot = (isPermitted: boolean) => {
      const containerd = '{dnfRepository: "https://127.0.0.1:1/docker.repo"}';
      const boot = machineFor(cluster(`packages: {containerd: ${containerd}, permissiveSelinux: ${isPermitted}}`));
      mkdirSync(boot.at('/etc/selinux'), { recursive: true });
      writeFileSync(boot.at('/etc/selinux/config'), 'SELINUX=enforcing\n');
      const hasFirewalld = boot.read('/etc/bootstrap/install.sh').includes('firewall-cmd');
      expect(boot.run(withDnf(boot))).toMatchObject({ status: 0 });
      return [boot.read('/etc/selinux/config'), hasFirewalld];
    };
    expect(modeAfterBoot(false)).toEqual(['SELINUX=enforcing\n', false]);
    expect(modeAfterBoot(true)).toEqual(['SELINUX=permissive\n', false]);
  });

  test('downloads and verifies a single file', () => {
    const from = (sha256: string) => {
      const boot = machineFor(
        cluster(`packages: {kubelet: {source: "https://127.0.0.1:1/kubelet", sha256: "${sha256}"}}`),
      );
      boot.write('/usr/bin/containerd', '#!/bin/sh\n');
      chmodSync(boot.at('/usr/bin/containerd'), 0o755);
      return { boot, ran: boot.run(withDnf(boot)) };
    };
    const good = from(sha256Of(Buffer.from(KUBELET.replaceAll('\\n', '\n'))));
    expect([good.ran.status, good.boot.has('/usr/bin/kubelet')], good.ran.stderr).toEqual([0, true]);
    const { boot, ran } = from('a'.repeat(64));
    expect([ran.stderr, boot.has('/etc/kubernetes')]).toEqual([expect.stringContaining('its SHA-256 is'), false]);
  });

  test('causes a warning if Debian would install an unsupported containerd', () => {
    expect(warnings(cluster('packages: {}'))).toMatch(/Debian's containerd 1\.7\.24 is not supported.*aptRepository/s);
    const old = 'packages: {containerd: {version: 2.1.9, aptRepository: "https://127.0.0.1:1"}}';
    expect(warnings(cluster(old))).toContain('containerd 2.1.9 is not supported');
  });

  test.each([
    ['packages: {}', '--format', 'ignition'],
    ['packages: {}', '--format', 'tar'],
  ])('is rejected with %s %s %s, which cannot install it, and the advice works', (spec, ...args) => {
    const dir = cluster(spec);
    const { status, stderr } = bootstrap(dir, 'user-data', ...args);
    expect([status, stderr]).toEqual([64, expect.stringContaining('cannot install spec.packages')]);
    const advice = /add (--set \S+)/.exec(stderr.replaceAll(/\s+/g, ' '))?.[1]?.split(' ') ?? [];
    expect(bootstrap(dir, 'user-data', ...args, ...advice).status).toBe(0);
  });
});

describe('spec.etcd.backup in user-data', () => {
  test('installs the timer, and a node script that supports the backup command', () => {
    const boot = machineFor(cluster('etcd: {backup: {schedule: daily}}'));
    expect(boot.run().status).toBe(0);
    expect(boot.read(DROP_IN)).toContain('Wants=bootstrap-backup.timer');
    expect(boot.read('/etc/systemd/system/bootstrap-backup.timer')).toContain('OnCalendar=daily');
    const service = boot.read('/etc/systemd/system/bootstrap-backup.service');
    const [, command = ''] = service.split('node.sh');
    const { stderr } = boot.run({}, [
      'sh',
      boot.at('/var/lib/bootstrap/node.sh'),
      ...command.split(/[\s\\]+/).filter(Boolean),
    ]);
    expect(stderr).toMatch(/^the programs of the etcd image are not available.*\n$/);
    expect(boot.read('/var/lib/bootstrap/backup')).toContain('the programs of the etcd image are not available');
  });

  test.each(['ignition', 'tar'])('is part of the format %s too', (format) => {
    const [dir, out] = [cluster('etcd: {backup: {schedule: daily}}'), emptyDir()];
    bootstrap(dir, 'user-data', '--node', 'cp1', '--format', format, '--compress', 'none', '--out', out);
    const text = readFileSync(join(out, format === 'tar' ? 'cp1.tar' : 'cp1.ign'), 'latin1');
    for (const name of ['bootstrap-backup.timer', 'var/lib/bootstrap/node.sh', '30-user-data.conf'])
      expect(text).toContain(name);
  });
});

describe('user-data for AWS', () => {
  test('checks the UID of the etcd user only if there is one', () => {
    const script = (spec: string) =>
      machineFor(cluster(spec), undefined, '--readable').read('/etc/bootstrap/install.sh');
    expect(script('')).not.toContain('check_user');
    expect(script('profiles: [hardened]').match(/\bcheck_user\b/g)).toHaveLength(2);
  });

  const upkeepOf = (dir: string, ...args: readonly string[]) =>
    nodesOf(dir, '--provider', 'aws', ...args).map((each) => each.upkeep);
  const filler = (bytes: number) => createHash('shake256', { outputLength: bytes }).digest('base64');

  test("has room for the README's cluster, also for a replacement, and Hetzner for 1,000 more bytes", () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS, '--install-packages');
    expect(machineFor(dir).read('/etc/bootstrap/install.sh')).toContain('firewall-cmd');
    expect(upkeepOf(dir)).toEqual(['api', 'api', 'api']);
    writeFileSync(join(dir, 'own.sh'), `#!/bin/sh\n# ${filler(1000)}\n`);
    expect(warnings(dir, '--provider', 'hetzner', '--merge', 'own.sh')).toBe('');

    const initialCluster = [1, 2, 3].map((i) => `cp${i}=https://10.0.0.1${i}:2380`);
    writeFileSync(join(dir, 'pki/replacement.json'), JSON.stringify({ node: 'cp2', oldMemberId: '', initialCluster }));
    expect(upkeepOf(dir, '--node', 'cp2', '--drop-merged', 'own.sh')).toEqual(['api']);
  });

  test('has about the same size with all keys', () => {
    const sizes = [1, 2, 3, 4].flatMap(() => {
      const dir = emptyDir();
      bootstrap(dir, 'init', ...HA_OPTIONS, '--install-packages');
      return nodesOf(dir, '--provider', 'aws').map(({ file }) => readFileSync(resolve(dir, file)).length);
    });
    expect(Math.max(...sizes) - Math.min(...sizes)).toBeLessThan(100);
  });

  test('contains everything for a cluster file of an earlier release that had room for it', () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS, '--install-packages', ...WITHOUT_DEFAULTS);
    const full = ['--set', `spec.files=[{path: /etc/filler, content: "${filler(250)}"}]`];
    expect(upkeepOf(dir, ...full)).toEqual(['included', 'included', 'included']);
  });

  test('is rejected for `hardened` with RSA, with a command that fits', () => {
    const dir = emptyDir();
    const options = ['--profile', 'hardened', '--install-packages', '--set', 'spec.pki.algorithm=RSA-2048'];
    expect(bootstrap(dir, 'init', '--dir', 'prod', ...HA_OPTIONS, ...options).status).toBe(0);
    writeFileSync(join(dir, 'own.sh'), `#!/bin/sh\n# ${filler(1000)}\n`);
    const { status, stderr } = bootstrap(dir, 'user-data', '--dir', 'prod', '--provider', 'aws', '--merge', 'own.sh');
    expect([status, existsSync(join(dir, 'prod/user-data'))]).toEqual([65, false]);

    const advice = /`bootstrap (user-data .*?)`/s.exec(stderr)?.[1]?.split(/\s+/) ?? [];
    expect(advice).toEqual(expect.arrayContaining(['fetch', 'aws', 'own.sh']));
    expect(bootstrap(dir, ...advice).status).toBe(0);
  });

  test('is described on one screen, also after a review, and the last line is a command', () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', '--dir', 'demo', ...HA_OPTIONS, '--install-packages');
    bootstrap(dir, 'user-data', '--dir', 'demo', '--readable');
    const { stdout, stderr } = bootstrap(dir, 'user-data', '--dir', 'demo', '--provider', 'aws');
    const lines = (stdout + stderr).trimEnd().split('\n');
    expect(lines.length).toBeLessThan(24);
    // a warning stays on one line in a pipe
    expect(lines.filter((line) => /^(?!warning).{81}|…/.test(line))).toEqual([]);
    expect(lines.at(-1)).toMatch(/^ {4}bootstrap apply --objects --dir demo$/);
  });

  test.runIf(needTool('unshare'))('has the bundles of a rotation of all CAs', () => {
    const dir = emptyDir();
    bootstrap(dir, 'init', ...HA_OPTIONS, '--install-packages');
    // a rotation looks for an API at the example addresses
    const rotate = [process.execPath, BOOTSTRAP, 'certs', 'rotate-ca', 'all', '--next-phase'];
    execFileSync('unshare', ['-rn', ...rotate], { cwd: dir, stdio: 'pipe' });
    expect(upkeepOf(dir, '--distribution', 'debian')).toHaveLength(3);
    const boot = machineFor(dir, undefined, '--set', 'spec.packages=null');
    expect(boot.run().status).toBe(0);
    expect(boot.read('/etc/kubernetes/admin.conf')).toBe(
      readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/admin.conf'), 'utf8'),
    );
  });

  test.runIf(needTool('openssl'))("has room for a company's ECDSA CA with --distribution", () => {
    const [dir, company] = [emptyDir(), companyPki(emptyDir())];
    company.issue('root');
    company.issue('team', { by: 'root' });
    company.concat('pki/ca.crt', 'team.crt', 'root.crt');
    company.concat('pki/ca.key', 'team.key');
    expect(bootstrap(dir, 'init', ...HA_OPTIONS, '--install-packages', '--pki', company.path('pki')).status).toBe(0);
    expect(upkeepOf(dir, '--distribution', 'debian')).toHaveLength(3);
  });

  test('is rejected for a virtual IP address', () => {
    const dir = cluster('controlPlaneEndpoint: 10.0.0.10\nloadBalancer: {type: kube-vip}');
    expect(bootstrap(dir, 'user-data', '--provider', 'aws')).toMatchObject({
      status: 65,
      stderr: expect.stringContaining('moves an address between nodes, which AWS EC2 does not support'),
    });
    expect(warnings(dir, '--provider', 'vsphere')).toBe('');
  });
});

test('Ignition is rejected while kube-controller-manager needs a writable /usr', () => {
  const ignition = ['--format', 'ignition', '--set'];
  expect(bootstrap(cluster(), 'user-data', ...ignition, 'spec.kubernetesVersion=v1.34.3')).toMatchObject({
    status: 65,
    stderr: expect.stringContaining('flex-volume-plugin-dir'),
  });
  expect(warnings(cluster(), ...ignition, 'spec.kubernetesVersion=v1.36.6')).not.toContain('/usr');
});

describe('the metadata service', () => {
  test('is blocked for the pods of control-plane nodes, and of workers if the cluster file says so', () => {
    const dir = cluster();
    const blocks = (node: string, ...args: readonly string[]) => {
      const out = emptyDir();
      bootstrap(dir, 'user-data', '--node', node, '--compress', 'none', '--out', out, ...args);
      return readFileSync(join(out, `${node}.yaml`), 'utf8').match(/ip6?tables -w -t mangle -I [^']*/g);
    };
    const rule = (address: string) => `-w -t mangle -I FORWARD -d ${address} -p tcp ! --dport 53 -j DROP`;
    expect(blocks('cp1', '--provider', 'hetzner')).toEqual([`iptables ${rule('169.254.169.254')}`]);
    expect(blocks('cp1', '--provider', 'aws', ...FETCH)).toEqual([
      `iptables ${rule('169.254.169.254')}`,
      `ip6tables ${rule('fd00:ec2::254')}`,
    ]);
    for (const args of [['--allow-metadata'], ['--secrets', 'none'], ['--provider', 'azure']])
      expect(blocks('cp1', ...args)).toBeNull();
    expect(blocks('w1')).toBeNull();
    const ofNewCluster = ['--set', 'spec.networking.blockMetadata=true'];
    expect(blocks('w1', ...ofNewCluster)).toEqual([`iptables ${rule('169.254.169.254')}`]);
    expect(blocks('w1', ...ofNewCluster, '--allow-metadata')).toBeNull();
  });

  test('stays blocked on a machine that waits for its secrets', () => {
    const boot = machineFor(cluster('networking: {blockMetadata: true}'), undefined, '--secrets', 'none');
    expect(boot.run().status).toBe(0);
    expect(boot.read(DROP_IN)).toContain('-I FORWARD -d 169.254.169.254');
  });

  test('makes the user-data of a control-plane node outdated only if blockMetadata changes it', () => {
    const dir = cluster();
    nodesOf(dir, '--node', 'cp1', '--provider', 'azure', '--out', 'azure');
    nodesOf(dir, '--node', 'cp1', '--provider', 'gcp', '--out', 'gcp');
    writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(`${SMALL}\nnetworking: {blockMetadata: true}`));
    expect(bootstrap(dir, 'render').stderr.match(/\w+\/cp1\.yaml/g)).toEqual(['azure/cp1.yaml']);
  });
});
