import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { cpSync, existsSync, lstatSync, mkdirSync, mkdtempSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { driftOf } from '../../../src/health/checks/drift.ts';
import { openAgent } from '../../../src/machines/open-agent.ts';
import type { RunOptions } from '../../../src/machines/transport.ts';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { showUnit } from '../../recorded/recorded.ts';
import {
  apply,
  file,
  makeBox,
  manifest,
  NODE_SCRIPT,
  nodeFiles,
  program,
  put,
  thrown,
} from '../../support/node-box.ts';
import { leftOut, needTool } from '../../support/tools.ts';

// @module-tag slow: 30 s

const DATA = '/var/lib/etcd';
const KEY = '/etc/kubernetes/etcd/server.key';

const canMount = (): boolean => {
  if (process.getuid?.() === 0 && needTool('unshare') && needTool('setpriv') && needTool('etcd')) return true;
  leftOut('only root can give files to other users');
  return false;
};

/** A bundle with etcd running as root or as its own user. */
function node(user: number, name = 'etcd', rights = ''): NodeFiles {
  const context = user ? `    securityContext:\n      runAsGroup: ${user}\n      runAsUser: ${user}\n` : rights;
  const text = `metadata:\n  name: etcd\nspec:\n  containers:\n  - command:\n    - --data-dir=${DATA}\n${context}`;
  const owner = user ? `${user}:${user}` : 'root:root';
  return nodeFiles(
    [
      manifest('etcd', text),
      manifest('kube-apiserver', `metadata:\n  name: kube-apiserver\n  annotations: {etcd: "${user}"}\n`),
      ...(user
        ? [file('/etc/sysusers.d/etcd.conf', `u ${name} ${user} "etcd"\n`), file(KEY, 'key', { mode: 0o600, owner })]
        : []),
    ],
    [{ path: DATA, mode: 0o700, owner }],
  );
}

/** A machine with a separate root directory, in which the script changes owners like on a node. */
function machine(shell: string) {
  const box = makeBox();
  const packageDir = mkdtempSync(join(tmpdir(), 'bootstrap-package-'));
  onTestFinished(() => {
    box.remove();
    execFileSync('rm', ['-rf', packageDir]);
  });
  // wait less time for a pod that does not terminate
  const script = NODE_SCRIPT.complete.toString().replace(/^ENDING=.*/m, 'ENDING=3');
  const earlierDir = join(packageDir, 'earlier');
  const write = (dir: string, text: string) => {
    mkdirSync(join(dir, 'templates/node'), { recursive: true });
    writeFileSync(join(dir, 'templates/node/node.sh'), text);
  };
  write(packageDir, script);
  write(earlierDir, script.replace('give_data_to_etcd "$1" && ', ''));
  for (const dir of [
    'usr',
    'proc',
    'dev',
    'run/systemd/system',
    'etc',
    'shims',
    `${DATA}/member/snap`,
    `${DATA}/lost+found`,
  ])
    mkdirSync(box.at(dir), { recursive: true });
  for (const name of ['bin', 'sbin', 'lib', 'lib64'])
    if (existsSync(`/${name}`)) cpSync(`/${name}`, box.at(name), { verbatimSymlinks: true });
  box.write('/etc/passwd', 'root:x:0:0::/:/bin/sh\n');
  box.write('/etc/group', 'root:x:0:\n');
  box.write('/etc/shadow', 'secret', 0o600);
  const kubelet = (state: 'running' | 'restarting') =>
    program(box.at('/shims/systemctl'), `[ "$1" != show ] || ${showUnit(state)}`);
  kubelet('running');
  // `install` of uutils 0.8 (Ubuntu 26.04) rejects numeric users without a name
  const refused = `echo "install: invalid user" >&2; exit 1`;
  program(box.at('/shims/install'), `case $* in *'-o '[0-9]*) ${refused} ;; esac; exec /usr/bin/install "$@"`);
  const inside = `for d in usr proc dev; do mount --rbind /$d "$0/$d"; done; exec chroot "$0" "$@"`;
  const env = { PATH: '/shims:/usr/bin:/usr/sbin', BOOTSTRAP_NODE_ROOT: '' };
  const run = ([, ...words]: readonly string[], options: RunOptions) =>
    box.transport(env).run(['unshare', '-m', 'sh', '-c', inside, box.root, ...shell.split(' '), ...words], options);
  const transport = { ...box.transport(), run };
  const ids = (path: string) => {
    const { uid, gid } = lstatSync(box.at(path));
    return `${uid}:${gid}`;
  };
  return {
    ...box,
    ids,
    kubelet,
    agent: () => openAgent(transport, { packageDir }),
    /** An agent of the version in which etcd always ran as root. */
    earlierAgent: () => openAgent(transport, { packageDir: earlierDir }),
    /** An action that the node runs automatically. */
    own: (verb: string) => run(['sh', '/var/lib/bootstrap/node.sh', verb], { seconds: 60 }),
  };
}

/** Starts a real etcd as the user in the manifest. */
async function etcdOn(dir: string, user: number): Promise<ChildProcess> {
  const urls = [
    '--listen-peer-urls=unix://p:0',
    '--initial-advertise-peer-urls=unix://p:0',
    '--initial-cluster=default=unix://p:0',
  ];
  const rights = [`--reuid=${user}`, `--regid=${user}`, '--clear-groups', '--bounding-set=-all', '--inh-caps=-all'];
  const args = [
    ...rights,
    'etcd',
    `--data-dir=${dir}`,
    ...urls,
    '--listen-client-urls=unix://c:0',
    '--advertise-client-urls=unix://c:0',
  ];
  const cwd = mkdtempSync(join(tmpdir(), 'bootstrap-etcd-'));
  execFileSync('chown', [`${user}`, cwd]);
  const child = spawn('setpriv', args, { cwd, stdio: ['ignore', 'ignore', 'pipe'] });
  onTestFinished(() => {
    child.kill('SIGKILL');
    execFileSync('rm', ['-rf', cwd]);
  });
  let printed = '';
  child.stderr.on('data', (text) => {
    printed += text;
  });
  for (const end = Date.now() + 20_000; !printed.includes('ready to serve client requests'); await delay(50))
    if (Date.now() > end || child.exitCode !== null) throw new Error(`etcd does not serve as user ${user}: ${printed}`);
  return child;
}

const ended = (child: ChildProcess) => new Promise((resolve) => child.once('exit', resolve));

describe.runIf(canMount())('the etcd data', () => {
  const follow = async (shell: string) => {
    const box = machine(shell);
    box.write(`${DATA}/member/snap/db`, '');
    symlinkSync('/etc', box.at(`${DATA}/member/elsewhere`));
    symlinkSync('/etc/shadow', box.at(`${DATA}/member/snap/link`));
    // a lock on a file with the same inode number on a different disk is not etcd
    const other = spawn('flock', [box.at(`${DATA}/member/snap/db`), 'sleep', '60'], { detached: true });
    onTestFinished(() => void process.kill(-(other.pid ?? 0), 'SIGKILL'));
    await apply(box.agent(), node(0));
    await apply(box.agent(), node(232));
    expect([DATA, `${DATA}/member/snap/db`, KEY].map(box.ids)).toEqual(['232:232', '232:232', '232:232']);
    expect([`${DATA}/lost+found`, '/etc/shadow', '/etc/passwd'].map(box.ids)).toEqual(['0:0', '0:0', '0:0']);
    expect(box.read('/etc/passwd')).toMatch(/^etcd:x:232:232:/m);
    await apply(box.agent(), node(0));
    expect([DATA, `${DATA}/member/snap/db`].map(box.ids)).toEqual(['0:0', '0:0']);
    expect(box.has(KEY)).toBe(false);
  };
  test('belongs to the user of etcd, and to root again after a rollback', () => follow('sh'));
  test.each(['bash', 'busybox sh'])(
    'belongs to the etcd user, and to root again after a rollback, if the shell is %s',
    follow,
  );

  test('changes its owner only while no etcd is running', { timeout: 60_000 }, async () => {
    const box = machine('sh');
    execFileSync('chmod', ['755', box.root]);
    const agent = box.agent();
    await apply(agent, node(0));
    const old = await etcdOn(box.at(DATA), 0);
    await agent.lock('ann@desk');
    const error = await thrown(put(agent, node(232)));
    expect(error.message).toContain(`etcd still runs, so the owner of its data in ${DATA} cannot be changed`);
    expect(box.read('/etc/kubernetes/manifests/etcd.yaml')).not.toContain('runAsUser');
    expect([DATA, `${DATA}/member/snap/db`].map(box.ids)).toEqual(['0:0', '0:0']);

    setTimeout(() => old.kill(), 1000);
    await put(agent, node(232));
    const next = await etcdOn(box.at(DATA), 232);
    // etcd data does not delay other manifests of the node
    expect((await thrown(agent.rollBack('the gate failed'))).message).toContain('etcd still runs');
    expect(box.read('/etc/kubernetes/manifests/kube-apiserver.yaml')).toContain('etcd: "0"');
    next.kill();
    await ended(next);
    await agent.rollBack('the gate failed');
    expect([DATA, `${DATA}/member/snap/db`].map(box.ids)).toEqual(['0:0', '0:0']);
    expect(box.read('/etc/kubernetes/manifests/etcd.yaml')).not.toContain('runAsUser');

    // no other process terminates it without a kubelet
    await etcdOn(box.at(DATA), 0);
    box.kubelet('restarting');
    await put(agent, node(232));
    await etcdOn(box.at(DATA), 232);
  });

  test('belongs to the user in the manifest after an automatic rollback, for revisions of any version', async () => {
    const box = machine('sh');
    box.write(`${DATA}/member/snap/db`, '');
    const first = await apply(box.earlierAgent(), node(0));
    const agent = box.agent();
    await apply(agent, node(232));
    await agent.lock('ann@desk');
    await agent.activate(first, { kubelet: 'none', confirmSeconds: 1 });
    expect(box.ids(DATA)).toBe('0:0');
    await delay(2000);
    expect(await box.own('expire')).toMatchObject({ status: 0 });
    expect(box.read('/etc/kubernetes/manifests/etcd.yaml')).toContain('runAsUser: 232');
    expect([DATA, `${DATA}/member/snap/db`].map(box.ids)).toEqual(['232:232', '232:232']);
  });

  test.each([
    ['of a user of its own', node(232), '232:232', '0:0'],
    ['of a root without rights', node(0, '', '        drop:\n        - ALL\n'), '0:0', '232:232'],
  ])('is reported if an etcd %s cannot read it, and fixed by the next apply', async (_, wanted, own, other) => {
    const box = machine('sh');
    box.write(`${DATA}/member/snap/db`, '');
    const agent = box.agent();
    await apply(agent, wanted);
    const inspect = async () =>
      driftOf(await agent.facts({ paths: [], etcdDataDir: DATA, manifestsDir: '/etc/kubernetes/manifests' }));
    expect(await inspect()).toEqual([]);
    execFileSync('chown', ['-R', other, box.at(DATA)]);
    expect(await inspect()).toEqual([
      { path: DATA, what: 'owner', detail: `belongs to ${other}, but etcd runs as ${own}` },
    ]);
    await apply(agent, wanted);
    expect([DATA, `${DATA}/member/snap/db`].map(box.ids)).toEqual([own, own]);
    expect(await inspect()).toEqual([]);
  });

  test('keeps its owner, and etcd its manifest, on a file system without owners', async () => {
    const box = machine('sh');
    box.write(`${DATA}/member/snap/db`, '');
    execFileSync('chown', ['-R', '99:99', box.at(DATA)]);
    program(box.at('/shims/chown'), `case $PWD in ${DATA}) exit 1 ;; esac; exec /usr/bin/chown "$@"`);
    await apply(box.agent(), node(0));
    expect([box.has('/etc/kubernetes/manifests/etcd.yaml'), box.ids(DATA)]).toEqual([true, '99:99']);
  });

  test('gets its old owner back if the script was killed before it installed the manifest', async () => {
    const box = machine('sh');
    box.write(`${DATA}/member/snap/db`, '');
    const agent = box.agent();
    await apply(agent, node(0));
    await agent.lock('ann@desk');
    program(box.at('/shims/mv'), `case $* in *.etcd.yaml.bootstrap-new*) kill -KILL 0 ;; esac; exec /usr/bin/mv "$@"`);
    await thrown(put(agent, node(232)));
    expect([box.ids(DATA), box.has('/etc/kubernetes/manifests/etcd.yaml')]).toEqual(['232:232', false]);
    program(box.at('/shims/mv'), 'exec /usr/bin/mv "$@"');
    await agent.rollBack('it was killed');
    expect([DATA, `${DATA}/member/snap/db`].map(box.ids)).toEqual(['0:0', '0:0']);
    expect(box.has('/etc/kubernetes/manifests/etcd.yaml')).toBe(true);
  });

  test('is not given to a user ID that belongs to a different user', async () => {
    const box = machine('sh');
    box.write(`${DATA}/member/snap/db`, '');
    box.write('/etc/passwd', 'root:x:0:0::/:/bin/sh\nmallory:x:232:232::/:/bin/sh\n');
    await apply(box.agent(), node(0));
    const error = await thrown(apply(box.agent(), node(232)));
    expect(error.message).toContain('user 232 is mallory here');
    expect(box.ids(DATA)).toBe('0:0');
  });
});
