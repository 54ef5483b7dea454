import { spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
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
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Cluster, ClusterNode } from '../../src/config/cluster.ts';
import { type NodeFiles, nodeFilesDigest } from '../../src/node-files/node-files.ts';
import { type FirstBootFile, firstBootFiles, INSTALL } from '../../src/output/user-data/first-boot.ts';
import { userDataOf } from '../../src/output/user-data/fit.ts';
import { packPayload } from '../../src/output/user-data/formats/payload.ts';
import { readInstallScripts } from '../../src/output/user-data/scripts.ts';
import { type Secrets, type UserDataMachine, withoutSecretFiles } from '../../src/output/user-data/seal.ts';
import type { UserData, UserDataSettings } from '../../src/output/user-data/user-data.ts';
import { ensurePki } from '../../src/pki/ensure.ts';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { inMemory, openPkiStore } from '../../src/pki/store.ts';
import { renderCluster } from '../../src/render/render.ts';
import { replay, SYSTEMCTL, showUnit } from '../recorded/recorded.ts';
import { generateKey } from './keys.ts';
import { contextFor } from './render-fixtures.ts';
import { clusterOf, file } from './spec.ts';

export const PACKAGE = fileURLToPath(new URL('../..', import.meta.url));
export const SCRIPTS = readInstallScripts(PACKAGE);
const ETCD_DATA = '/var/lib/etcd';

const made = new Map<string, ReturnType<typeof realCluster>>();

/** Renders a spec in YAML with real keys; one bundle per node. The result is cached. */
export async function realBundles(spec: string): Promise<readonly NodeFiles[]> {
  const cluster = made.get(spec) ?? realCluster(spec);
  made.set(spec, cluster);
  return (await cluster).fileSets;
}

/** Like `realBundles`, but with new keys. */
export async function realCluster(spec: string): Promise<{ cluster: Cluster; fileSets: readonly NodeFiles[] }> {
  const cluster = clusterOf(file(spec));
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-pki-'));
  try {
    const options = { now: new Date(), randomBytes, generateKey, renewBefore: 0 };
    const { pki } = await ensurePki(pkiInventory(cluster), inMemory(openPkiStore(dir)), options);
    return { cluster, fileSets: renderCluster(cluster, pki, await contextFor(cluster)).fileSets };
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

/** The spec of a single control-plane node with its own etcd. */
export const SINGLE = `
profiles: [single]
kubernetesVersion: v1.36.2
nodes: [{name: cp1, addresses: [10.0.0.11]}]`;

export function machineOf(fileSet: NodeFiles, more: Partial<UserDataMachine> = {}): UserDataMachine {
  const etcdDataDir = fileSet.files.some(({ path }) => path.endsWith('/manifests/etcd.yaml')) ? ETCD_DATA : undefined;
  return {
    fileSet,
    digest: nodeFilesDigest(fileSet),
    hostname: fileSet.node,
    etcdDataDir,
    prepare: '',
    offline: undefined,
    ...more,
  };
}

/** The files for a machine's first boot, from the complete bundle or, with `none`, without secrets. */
export function bootFiles(machine: UserDataMachine, secrets: Secrets = { kind: 'inline' }): readonly FirstBootFile[] {
  const payload = packPayload(secrets.kind === 'none' ? withoutSecretFiles(machine.fileSet) : machine.fileSet);
  return firstBootFiles(machine, secrets, payload, SCRIPTS.only({ expires: machine.expires !== undefined }, 'packed'));
}

export async function userDataFor(
  cluster: Cluster,
  node: ClusterNode,
  fileSet: NodeFiles,
  settings: UserDataSettings,
): Promise<UserData> {
  const [data] = await userDataOf({ cluster, settings, scripts: SCRIPTS }, [{ node, fileSet }]);
  if (!data) throw new Error('no user-data');
  return data;
}

export interface Ended {
  readonly status: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface ScratchOptions {
  /** The machine's root directory; default: a new one. */
  readonly root?: string;
  /** The state of kubelet.service in systemctl. */
  readonly unit?: 'loaded' | 'not-found';
}

/** A machine in a local directory, with a systemctl that only records its calls. */
export function scratchBoot({ root: given, unit = 'loaded' }: ScratchOptions = {}) {
  const beside = mkdtempSync(join(tmpdir(), 'bootstrap-boot-'));
  const root = given ?? join(beside, 'root');
  const log = join(beside, 'systemctl.log');
  const at = (path: string): string => join(root, path);
  const write = (path: string, content: string | Buffer, mode = 0o644): void => {
    mkdirSync(dirname(at(path)), { recursive: true });
    writeFileSync(at(path), content, { mode });
    chmodSync(at(path), mode);
  };
  writeFileSync(log, '');
  for (const dir of ['/etc', '/var/lib', '/usr/bin']) mkdirSync(at(dir), { recursive: true });
  write(
    '/usr/bin/systemctl',
    `#!/bin/sh
echo "$*" >>'${log}'
[ "$1" != show ] || ${showUnit(unit === 'loaded' ? 'stopped' : 'missing')}
[ ! -e '${beside}/fails' ] || ${replay(SYSTEMCTL, 'systemd is not running')}
`,
    0o755,
  );
  // `sync` without arguments would wait for all disks of the local machine
  const bin = join(beside, 'instead');
  mkdirSync(bin);
  if (given === undefined) symlinkSync('/bin/true', join(bin, 'sync'));
  const path = `${bin}:${process.env['PATH']}`;
  const environment = (env: NodeJS.ProcessEnv) => ({ PATH: path, BOOTSTRAP_NODE_ROOT: root, ...env });

  return {
    root,
    /** A directory for the test's own files, outside of the machine. */
    beside,
    /** The PATH for programs on the machine. */
    path,
    at,
    write,
    read: (path: string): string => readFileSync(at(path), 'latin1'),
    has: (path: string): boolean => existsSync(at(path)),
    /** Writes the files like write_files, to the directory that bootcmd has created. */
    deliver(files: readonly FirstBootFile[]): void {
      mkdirSync(at(dirname(INSTALL)), { recursive: true, mode: 0o700 });
      for (const { path, content, mode } of files) write(path, content, mode);
    },
    /** Starts install.sh in its own process group with the umask of a cloud image. */
    start(env: NodeJS.ProcessEnv = {}) {
      const child = spawn('sh', ['-c', `umask 022; exec sh '${at(INSTALL)}'`], {
        env: environment(env),
        detached: true,
        stdio: ['ignore', 'pipe', 'pipe'],
      });
      const text = { stdout: '', stderr: '' };
      child.stdout.on('data', (data: Buffer) => (text.stdout += data.toString()));
      child.stderr.on('data', (data: Buffer) => (text.stderr += data.toString()));
      const ended = new Promise<Ended>((resolve) => {
        child.on('close', (status, signal) =>
          resolve({ status: status ?? (signal === 'SIGKILL' ? 137 : 143), ...text }),
        );
      });
      return { child, ended };
    },
    /** Runs it to the end. */
    run(env: NodeJS.ProcessEnv = {}, command: readonly string[] = ['sh', at(INSTALL)]): Ended {
      const [program = '', ...args] = command;
      const { status, stdout, stderr } = spawnSync(program, args, { env: environment(env), encoding: 'utf8' });
      return { status: status ?? 137, stdout, stderr };
    },
    /** The calls of systemctl since the last time, except for queries. */
    systemctl(): readonly string[] {
      const lines = readFileSync(log, 'utf8').split('\n');
      writeFileSync(log, '');
      return lines.filter((line) => line !== '' && !line.startsWith('show '));
    },
    /** Whether systemctl should fail from now on. */
    breakSystemctl(isBroken = true): void {
      if (isBroken) writeFileSync(join(beside, 'fails'), '');
      else rmSync(join(beside, 'fails'), { force: true });
    },
    /** All files except for those of systemd: type, mode and content (latin1). */
    tree: (below = '/'): Readonly<Record<string, string>> => treeOf(root, below),
    remove(): void {
      rmSync(beside, { recursive: true, force: true });
    },
  };
}

export type ScratchBoot = ReturnType<typeof scratchBoot>;

/** Path → `dir MODE`, `file MODE CONTENT` or `link TARGET` for everything below a directory. */
export function treeOf(root: string, below = '/'): Readonly<Record<string, string>> {
  const all: Record<string, string> = {};
  const walk = (path: string): void => {
    if (!existsSync(join(root, path))) return;
    for (const name of readdirSync(join(root, path)).sort()) {
      const shown = join(path, name);
      const stat = lstatSync(join(root, shown));
      const mode = (stat.mode & 0o7777).toString(8);
      if (stat.isSymbolicLink()) all[shown] = `link ${readlinkSync(join(root, shown))}`;
      else if (stat.isDirectory()) {
        if (shown !== '/usr') all[shown] = `dir ${mode}`;
        walk(shown);
      } else if (stat.isFile() && shown !== '/usr/bin/systemctl' && shown !== '/usr/bin')
        all[shown] = `file ${mode} ${readFileSync(join(root, shown), 'latin1')}`;
    }
  };
  walk(below);
  // files that every machine gets in addition to its bundle (templates/node/machine.sh)
  for (const path of Object.keys(all)) if (/^\/etc\/(modules-load|sysctl)\.d/.test(path)) delete all[path];
  delete all['/usr/bin'];
  return all;
}

/** The files of a bundle in the format of `treeOf`. */
export function filesOf(fileSet: NodeFiles): Readonly<Record<string, string>> {
  return Object.fromEntries(
    fileSet.files.map(({ path, mode, content }) => [path, `file ${mode.toString(8)} ${content.toString('latin1')}`]),
  );
}
