import { execFile, spawn } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { CompleteAgent, KubeletAction } from '../../src/machines/agent.ts';
import type { Holder } from '../../src/machines/lock-holder.ts';
import type { NodeFacts } from '../../src/machines/node-facts.ts';
import { readNodeScript } from '../../src/machines/node-script.ts';
import { openAgent } from '../../src/machines/open-agent.ts';
import type { CommandResult, RunOptions, Transport } from '../../src/machines/transport.ts';
import {
  type FileEffect,
  makeNodeFiles,
  type NodeFile,
  type NodeFiles,
  nodeFilesDigest,
} from '../../src/node-files/node-files.ts';
import type { BootstrapError } from '../../src/util/errors.ts';
import { replay, SYSTEMCTL, showUnit } from '../recorded/recorded.ts';

export const PACKAGE = fileURLToPath(new URL('../..', import.meta.url));
/** What is sent to nodes, and installed there. */
export const NODE_SCRIPT = readNodeScript(PACKAGE);
export const MANIFESTS = '/etc/kubernetes/manifests';
const STATE = '/var/lib/bootstrap';

export interface BoxOptions {
  /** The shell that runs the script. Default: `sh`. */
  readonly shell?: string;
  /** Root directory of the node. Default: a new directory. */
  readonly root?: string;
  /** User ID for the script. Default: the user who runs the test. */
  readonly uid?: number;
}

export type Environment = Readonly<Record<string, string>>;

/** A local node with a directory as its root, and a systemctl that only records its arguments. */
export function makeBox({ shell = 'sh', root: given, uid }: BoxOptions = {}) {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-node-'));
  const root = given ?? mkdtempSync(join(tmpdir(), 'bootstrap-node-'));
  const bin = join(dir, 'bin');
  const log = join(dir, 'systemctl.log');
  const script = join(dir, 'node.sh');
  mkdirSync(bin);
  chmodSync(dir, 0o755);
  writeFileSync(log, '');
  writeFileSync(script, NODE_SCRIPT.complete);
  program(
    join(bin, 'systemctl'),
    `case "$*" in
  show*Environment*) ${replay(SYSTEMCTL, 'show containerd')} ;;
  show*) ${showUnit('running')} ;;
esac
echo "$*" >>'${log}'
[ ! -e '${dir}/systemctl-fails' ] || ${replay(SYSTEMCTL, 'systemd is not running')}`,
  );

  /** @param env `SHIM_…` for test/machines/node-script/shims.ts */
  function transport(env: Environment = {}): Transport {
    const run = ([program = '', ...args]: readonly string[], { input }: RunOptions): Promise<CommandResult> =>
      new Promise((resolve, reject) => {
        const child = spawn(program === 'sh' ? shell : program, args, {
          env: { PATH: `${bin}:${process.env['PATH']}`, BOOTSTRAP_NODE_ROOT: root, ...env },
          // bash behaves differently if it is called `sh`
          argv0: program,
          // a separate process group, which a shim can kill as a whole
          detached: true,
          ...(uid !== undefined && { uid }),
        });
        const out: Buffer[] = [];
        const err: Buffer[] = [];
        child.stdout.on('data', (data: Buffer) => out.push(data));
        child.stderr.on('data', (data: Buffer) => err.push(data));
        child.stdin.on('error', () => undefined);
        child.stdin.end(input ?? Buffer.alloc(0));
        child.on('error', reject);
        child.on('close', (status) =>
          resolve({
            status: status ?? 137,
            stdout: Buffer.concat(out),
            stderr: Buffer.concat(err).toString('utf8').trimEnd(),
          }),
        );
      });
    return {
      node: 'cp1',
      target: 'this machine',
      run,
      connect: () => Promise.resolve(),
      monitor: () => Promise.resolve(),
      forward: () => Promise.reject(new Error('not here')),
      close: () => Promise.resolve(),
    };
  }

  const at = (path: string): string => join(root, path);
  return {
    dir,
    root,
    shell,
    at,
    state: (name: string): string => join(root, STATE, name),
    transport,
    agent(env: Environment = {}, holder?: Holder): CompleteAgent {
      return openAgent(transport(env), { packageDir: PACKAGE, ...(holder && { holder }) });
    },
    /** Runs the complete script, as systemd does on a node. */
    own(args: string | readonly string[], env: Environment = {}): Promise<CommandResult> {
      return transport(env).run(['sh', script, ...[args].flat()], { seconds: 60 });
    },
    write(path: string, content: string | Buffer, mode = 0o644): void {
      mkdirSync(dirname(at(path)), { recursive: true });
      writeFileSync(at(path), content);
      chmodSync(at(path), mode);
    },
    read: (path: string): string => readFileSync(at(path), 'utf8'),
    has: (path: string): boolean => existsSync(at(path)),
    mode: (path: string): number => lstatSync(at(path)).mode & 0o7777,
    /** The arguments of systemctl calls since the last call of this function. */
    systemctl(): readonly string[] {
      const lines = readFileSync(log, 'utf8').trim().split('\n').filter(Boolean);
      writeFileSync(log, '');
      return lines;
    },
    breakSystemctl(): void {
      writeFileSync(join(dir, 'systemctl-fails'), '');
    },
    remove(): void {
      for (const each of [dir, ...(given === undefined ? [root] : [])]) rmSync(each, { recursive: true, force: true });
    },
  };
}

export type Box = ReturnType<typeof makeBox>;

/** Copies all files of a node to a different one. */
export const copyBox = (from: Box, to: Box): Promise<unknown> =>
  promisify(execFile)('cp', ['-a', `${from.root}/.`, to.root]);

export function program(path: string, text: string): void {
  writeFileSync(path, `#!/bin/sh\n${text}\n`, { mode: 0o755 });
}

interface FileOptions {
  readonly mode?: number;
  readonly kind?: FileEffect['kind'];
  readonly owner?: string;
}

export function file(
  path: string,
  content: string,
  { mode = 0o644, kind = 'none', owner = 'root:root' }: FileOptions = {},
): NodeFile {
  const effect: FileEffect =
    kind === 'manifest' ? { kind, pod: path } : kind === 'pods' ? { kind, pods: ['etcd'] } : { kind };
  return { path, content: Buffer.from(content), mode, owner, sensitive: path.endsWith('.key'), effect };
}

export const manifest = (name: string, content: string): NodeFile =>
  file(`${MANIFESTS}/${name}.yaml`, content, { mode: 0o600, kind: 'manifest' });

const DIRECTORIES = [
  { path: MANIFESTS, mode: 0o700, owner: 'root:root' },
  { path: '/etc/kubernetes/pki', mode: 0o755, owner: 'root:root' },
];

export function nodeFiles(files: readonly NodeFile[], directories = DIRECTORIES): NodeFiles {
  return makeNodeFiles('cp1', directories, files);
}

/** A small bundle with every type of file; all of them contain `word`. */
export function sample(word: string): NodeFiles {
  return nodeFiles([
    file('/etc/kubernetes/pki/ca.crt', `certificate ${word}\n`),
    file('/etc/kubernetes/pki/ca.key', `key ${word}\n`, { mode: 0o600 }),
    file('/etc/kubernetes/admin.conf', `kubeconfig ${word}\n`, { mode: 0o600 }),
    file('/var/lib/kubelet/config.yaml', `kubelet ${word}\n`, { mode: 0o600, kind: 'kubelet' }),
    file('/etc/kubernetes/pki/kubelet/client.crt', `kubelet's certificate ${word}\n`),
    file('/etc/kubernetes/pki/kubelet/client.key', `kubelet's key ${word}\n`, { mode: 0o600 }),
    file('/opt/extra/a b/audit.yaml', `user's ${word}\n`, { mode: 0o640 }),
    manifest('etcd', `etcd ${word}\n`),
    manifest('kube-apiserver', `apiserver ${word}\n`),
    manifest(`only-${word}`, `only ${word}\n`),
  ]);
}

export async function facts(agent: CompleteAgent, wanted?: NodeFiles): Promise<NodeFacts> {
  return agent.facts({
    paths: wanted?.files.map(({ path }) => path) ?? [],
    etcdDataDir: '/var/lib/etcd',
    manifestsDir: MANIFESTS,
  });
}

export async function put(
  agent: CompleteAgent,
  wanted: NodeFiles,
  kubelet: KubeletAction = 'none',
  confirmSeconds = 0,
): Promise<number> {
  const number = await agent.stage(wanted, nodeFilesDigest(wanted), 'ann@desk');
  await agent.activate(number, { kubelet, confirmSeconds });
  return number;
}

export async function apply(
  agent: CompleteAgent,
  wanted: NodeFiles,
  kubelet: KubeletAction = 'none',
  confirmSeconds = 0,
): Promise<number> {
  await agent.lock('bootstrap apply by ann@desk (process 1)');
  const number = await put(agent, wanted, kubelet, confirmSeconds);
  await agent.commit(number);
  await agent.unlock();
  return number;
}

/** Mode and content of all files, except for the node's own records and systemd units. */
export function tree(box: Box): Readonly<Record<string, string>> {
  const all: Record<string, string> = {};
  const walk = (path: string): void => {
    for (const name of readdirSync(box.at(path)).sort()) {
      const below = path === '/' ? `/${name}` : `${path}/${name}`;
      if (below === STATE || below === '/etc/systemd' || below === '/var/log') continue;
      const stat = lstatSync(box.at(below));
      if (stat.isDirectory()) walk(below);
      else if (stat.isSymbolicLink()) all[below] = `-> ${readlinkSync(box.at(below))}`;
      else all[below] = `${(stat.mode & 0o7777).toString(8)} ${readFileSync(box.at(below), 'utf8')}`;
    }
  };
  walk('/');
  return all;
}

/** The result of `tree` for an installed bundle. */
export function installedTree(wanted: NodeFiles): Readonly<Record<string, string>> {
  return Object.fromEntries(
    wanted.files.map(({ path, mode, content }) => [path, `${mode.toString(8)} ${content.toString('utf8')}`]),
  );
}

export async function thrown(promise: Promise<unknown>): Promise<BootstrapError> {
  try {
    await promise;
  } catch (error) {
    return error as BootstrapError;
  }
  throw new Error('nothing was thrown');
}
