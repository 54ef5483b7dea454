import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import { reinstall } from '../world/damage.ts';
import { freePorts } from '../world/ports.ts';
import { eventually, type World } from '../world/world.ts';
import { BOOTSTRAP } from './cli.ts';
import { BUCKET, s3Command, s3Curl, s3Environment, WRITER } from './s3-server.ts';
import { needTool } from './tools.ts';

export const hasBucketTools = (): boolean => (['weed', 'age', 'curl', 'openssl'] as const).every(needTool);

export const pathOf = (program: string) => String(execFileSync('sh', ['-c', `command -v ${program}`])).trim();

/** A bucket in SeaweedFS for all tests of a `describe` block, and an age identity. */
export function sharedBucket() {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-s3-'));
  const [identity, down] = [join(dir, 'identity'), join(dir, 'down')];
  let server: ChildProcess;
  const bucket = {
    dir,
    identity,
    endpoint: '',
    recipient: '',
    /** The environment of an admin. */
    env: () => ({ ...s3Environment(dir, bucket.endpoint), BOOTSTRAP_AGE_IDENTITY: identity }),
    /** A request of an admin. */
    s3(path: string, ...args: readonly string[]) {
      const [curl = '', ...options] = s3Curl(dir);
      return spawnSync(curl, [...options, ...args, `${bucket.endpoint}/${BUCKET}${path}`], { maxBuffer: 1 << 28 });
    },
    /** The paths of the objects below a prefix. */
    list: (prefix: string): readonly string[] =>
      [...String(bucket.s3(`?list-type=2&prefix=${encodeURIComponent(prefix)}`).stdout).matchAll(/<Key>([^<]*)/g)].map(
        ([, key]) => `/${key}`,
      ),
    /** For the nodes of worlds. */
    setReachable: (is: boolean) => (is ? rmSync(down, { force: true }) : writeFileSync(down, '')),

    /**
     * Installs age and curl on the nodes of a world, and stores the key of the bucket.
     * @param isCreateOnly the nodes cannot overwrite objects, and their curl is in /usr/local/bin
     * @returns `spec.etcd`
     */
    connect(world: World, prefix: string, { program = BOOTSTRAP, isCreateOnly = true } = {}) {
      const curl = `#!/bin/sh
[ ! -e '${down}' ] || set -- --connect-to ::127.0.0.1:1 "$@"
exec ${pathOf('curl')} "$@" ${isCreateOnly ? "-H 'If-None-Match: *'" : ''}\n`;
      for (const { root } of world.names.map(world.node)) {
        const path = join(root, isCreateOnly ? 'usr/local/bin/curl' : 'usr/bin/curl');
        mkdirSync(dirname(path), { recursive: true });
        writeFileSync(path, curl, { mode: 0o755 });
        symlinkSync(pathOf('age'), join(root, 'usr/bin/age'));
      }
      const login = [program, 'etcd', 'login', '--access-key-id', WRITER.id];
      execFileSync(process.execPath, login, { cwd: world.dir, input: WRITER.secret, stdio: 'pipe' });
      copyFileSync(join(dir, 'ca.crt'), join(world.dir, 'ca.crt'));
      const s3 = { endpoint: bucket.endpoint, bucket: BUCKET, prefix, caFile: 'ca.crt' };
      return { backup: { s3, keep: 2, recipients: [bucket.recipient] } };
    },
  };
  beforeAll(async () => {
    const ports = await freePorts(8);
    bucket.endpoint = `https://127.0.0.1:${ports[0]}`;
    const [program = '', ...args] = s3Command(dir, '127.0.0.1', ports);
    server = spawn(program, args, { stdio: 'ignore' });
    execFileSync('age-keygen', ['-o', identity], { stdio: 'pipe' });
    bucket.recipient = String(execFileSync('age-keygen', ['-y', identity])).trim();
    await eventually('the bucket is created', () => bucket.s3('', '-X', 'PUT').status === 0, 90);
    await eventually('it stores objects', () => bucket.s3('/first', '-T', join(dir, 'ca.crt')).status === 0, 90);
  }, 120_000);
  afterAll(() => {
    server?.kill('SIGKILL');
    rmSync(dir, { recursive: true, force: true });
  });
  return bucket;
}

/** Empties the disks of all nodes, the cluster directory and `../common`. */
export async function loseSite(world: World): Promise<void> {
  await Promise.all(world.names.map((name) => reinstall(world.node(name), 'var/backups')));
  for (const name of readdirSync(world.dir)) rmSync(join(world.dir, name), { recursive: true });
  rmSync(join(dirname(world.dir), 'common'), { recursive: true, force: true });
}
