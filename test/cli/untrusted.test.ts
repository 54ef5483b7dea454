import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { BOOTSTRAP, bootstrap, bootstrapWith, emptyDir } from '../support/cli.ts';
import { newFile, ON_LOOPBACK } from '../support/spec.ts';
import { needTool } from '../support/tools.ts';

const SCRIPT = '/usr/bin/script';
const QUESTION = 'Continue? cp1 is this machine, ';

/** A cluster directory of one control-plane node that nobody can reach, as it is after `init`. */
function cluster(): { readonly dir: string; readonly say: (spec: string) => void } {
  const dir = emptyDir();
  const say = (spec: string) => {
    writeFileSync(
      join(dir, 'cluster.yaml'),
      newFile(`nodes: [{name: cp1, addresses: [192.0.2.1]}]\n${ON_LOOPBACK}\n${spec}`),
    );
  };
  say('');
  expect(bootstrap(dir, 'init').status).toBe(0);
  return { dir, say };
}

test.runIf(needTool('ssh'))('a cluster file cannot run programs on the machine of the user', () => {
  const { dir, say } = cluster();
  const mark = join(dir, 'ran');
  writeFileSync(join(dir, 'ssh_config'), `Host *\n  ProxyCommand touch ${mark}\n`);
  say('ssh: {configFile: ssh_config}');
  for (const words of [['status'], ['plan'], ['apply', '--yes'], ['render'], ['certs', 'list', '--live']]) {
    const { status, stderr } = bootstrap(dir, ...words);
    expect([status, existsSync(mark)], words.join(' ')).toEqual([65, false]);
    expect(stderr).toContain('ssh_config:2:3: spec.ssh.configFile: ProxyCommand has a value that can do more');
  }
  expect(bootstrapWith({ BOOTSTRAP_TRUST_CLUSTER_FILE: '0' }, dir, 'status').status).toBe(65);
  bootstrapWith({ BOOTSTRAP_TRUST_CLUSTER_FILE: '1' }, dir, 'status');
  expect(existsSync(mark)).toBe(true);
  rmSync(mark);
  bootstrap(dir, 'status', '--trust-cluster-file');
  expect(existsSync(mark)).toBe(true);
});

test('`transport: local` never changes this machine without confirmation', () => {
  const { dir, say } = cluster();
  const root = emptyDir();
  say('transport: local');
  for (const words of [
    ['apply', '--yes'],
    ['rollback', '--yes'],
  ]) {
    const { status, stderr } = bootstrapWith({ BOOTSTRAP_NODE_ROOT: root }, dir, ...words);
    expect([status, readdirSync(root)], words.join(' ')).toEqual([64, []]);
    expect(stderr).toContain('cp1 is this machine (transport: local in the cluster file)');
    expect(stderr).toContain('--trust-cluster-file');
  }
  expect(bootstrapWith({ BOOTSTRAP_NODE_ROOT: root }, dir, 'plan').status).toBe(2);
  const renewal = bootstrapWith({ BOOTSTRAP_NODE_ROOT: root }, dir, 'certs', 'renew', '--apply', '--yes');
  expect([renewal.status, renewal.stderr]).toEqual([
    64,
    expect.stringContaining('no certificates were renewed on nodes'),
  ]);
  expect(readdirSync(root)).toEqual([]);
});

test.runIf(needTool('script'))(
  'in a terminal, a change of this machine must be confirmed with its name, even with --yes',
  async () => {
    const { dir, say } = cluster();
    const root = emptyDir();
    say('transport: local');
    // it is no machine that could become a node
    const command = `stty cols 120; ${process.execPath} ${BOOTSTRAP} apply --yes --force`;
    const env = { ...process.env, TERM: 'xterm', BOOTSTRAP_NODE_ROOT: root };
    const child = spawn(SCRIPT, ['-qefc', command, '/dev/null'], { cwd: dir, env, stdio: ['pipe', 'pipe', 'ignore'] });
    let printed = '';
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      const wasAsked = printed.includes(QUESTION);
      printed += text;
      if (!wasAsked && printed.includes(QUESTION)) child.stdin.write('n');
    });
    await once(child, 'close');
    expect(printed).toContain(`${QUESTION}${hostname()}.`);
    expect([child.exitCode, existsSync(join(root, 'etc'))]).toEqual([130, false]);
  },
);

test('the completion suggests no profile name that a shell would execute', () => {
  const dir = emptyDir();
  mkdirSync(join(dir, 'profiles'));
  for (const name of ['own', '$(touch ran)', "a'b", 'a b']) writeFileSync(join(dir, 'profiles', `${name}.yaml`), '');
  const { stdout } = bootstrap(dir, '__complete', '--', 'init', '--profile', '');
  expect(stdout).toMatch(/^own$/m);
  expect(stdout).not.toMatch(/touch ran|a'b|a b/);
});

test('links in a cluster directory are not followed out of it', () => {
  const { dir } = cluster();
  const other = emptyDir();
  writeFileSync(join(other, 'odd.yaml'), 'hush: hush\n');
  writeFileSync(join(other, 'etcd.yaml.hbs'), 'hush: hush\n');
  const refused = (link: string, target: string, status: number, ...words: readonly string[]) => {
    mkdirSync(join(dir, link, '..'), { recursive: true });
    symlinkSync(target, join(dir, link));
    const ran = bootstrap(dir, ...words);
    expect([ran.status, ran.stdout], link).toEqual([status, '']);
    expect(ran.stderr).not.toContain('hush');
    rmSync(join(dir, link));
    return ran.stderr;
  };
  expect(refused('profiles/odd.yaml', join(other, 'odd.yaml'), 65, 'profiles', 'show', 'odd')).toContain('is outside');
  expect(refused('templates/manifests/etcd.yaml.hbs', join(other, 'etcd.yaml.hbs'), 65, 'render')).toContain(
    'is outside',
  );
  rmSync(join(dir, 'nodes'), { recursive: true });
  expect(refused('nodes', other, 76, 'render')).toContain('nodes is outside');
  expect(refused('nodes/cp1', other, 76, 'render')).toContain('nodes/cp1 is a link');
  expect(readdirSync(other).sort()).toEqual(['etcd.yaml.hbs', 'odd.yaml']);
  expect(readFileSync(join(other, 'odd.yaml'), 'utf8')).toBe('hush: hush\n');
});
