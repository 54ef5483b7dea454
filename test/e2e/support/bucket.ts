import { execFileSync } from 'node:child_process';
import { copyFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { vi } from 'vitest';
import { BUCKET, s3Command, s3Curl, s3Environment, WRITER } from '../../support/s3-server.ts';
import { NAMES } from './cluster.ts';
import { CLUSTER, HOME, PROGRAM } from './places.ts';
import { admin, inHost, rig, startRig } from './rig.ts';
import { until } from './until.ts';

export const DIR = join(HOME, 's3');
export const FOLDER = `s3://${BUCKET}/prod`;
const SERVER = 'https://10.99.0.1:8333';

export const s3 = (path: string, ...args: readonly string[]) =>
  admin(...s3Curl(DIR), ...args, `${SERVER}/${BUCKET}${path}`);

/** Starts SeaweedFS with an empty bucket, and gives the admin its keys. `s3` is for `spec.etcd.backup`. */
export async function serveBucket(endpoint = SERVER) {
  rmSync(DIR, { recursive: true, force: true });
  const server = startRig([
    'admin',
    ...s3Command(DIR, '10.99.0.1', [8333, 18333, 9333, 19333, 8080, 18080, 8888, 18888]),
  ]);
  server.stderr?.resume();
  const index = `apt-get -q download age && mv age_*.deb age.deb &&
      { dpkg-deb -f age.deb; echo Filename: ./age.deb; echo "Size: $(stat -c %s age.deb)"; echo "SHA256: $(sha256sum age.deb | cut -c -64)"; } >Packages`;
  execFileSync('sh', ['-c', index], { cwd: DIR, stdio: 'pipe' });
  for (const [name, value] of Object.entries(s3Environment(DIR, endpoint))) vi.stubEnv(name, value);
  for (const node of NAMES) await shelveAge(node);
  await until('the bucket is created', async () => `${await s3('', '-X', 'PUT')}done`);
  copyFileSync(join(DIR, 'ca.crt'), join(CLUSTER, 's3-ca.crt'));
  return {
    s3: { endpoint, bucket: BUCKET, prefix: 'prod', caFile: 's3-ca.crt' },
    stop() {
      vi.unstubAllEnvs();
      server.kill('SIGKILL');
    },
  };
}

/** Like `serveBucket`, with an age identity, and a login in the cluster directory. `settings` are for `spec.etcd.backup`. */
export async function startBucket(endpoint = SERVER) {
  const bucket = await serveBucket(endpoint);
  const identity = join(DIR, 'identity');
  execFileSync('age-keygen', ['-o', identity], { stdio: 'pipe' });
  vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', identity);
  const [node = '', ...program] = PROGRAM;
  execFileSync(node, [...program, 'etcd', 'login', '--access-key-id', WRITER.id], {
    cwd: CLUSTER,
    input: WRITER.secret,
  });
  const recipients = [String(execFileSync('age-keygen', ['-y', identity])).trim()];
  return { settings: { s3: bucket.s3, recipients }, stop: bucket.stop };
}

/** Gives the host a package source with Debian's age. */
export async function shelveAge(host: string): Promise<void> {
  await inHost(host, 'mkdir -p /srv/age; rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*');
  for (const name of ['age.deb', 'Packages']) await rig('push', host, join(DIR, name), `/srv/age/${name}`);
  await inHost(host, 'chmod -R a+rX /srv/age; echo "deb [trusted=yes] file:/srv/age ./" >/etc/apt/sources.list');
}

const uploadState = async (node: string) =>
  (await inHost(node, 'cat /var/lib/bootstrap/upload || true')).trimEnd().split('\t');

/** Takes a snapshot like the timer. @returns the error of its upload */
export async function backUp(node = 'cp1'): Promise<string | undefined> {
  await inHost(
    node,
    'systemctl stop bootstrap-upload; rm -f /var/lib/bootstrap/upload; systemctl start bootstrap-backup',
  );
  return (
    await until('the upload ends', async () => ((await uploadState(node))[0] ? uploadState(node) : undefined))
  )[1];
}
