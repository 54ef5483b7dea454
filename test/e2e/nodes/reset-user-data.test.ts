import { createPrivateKey } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { constants, gunzipSync } from 'node:zlib';
import { afterAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, NODE_ADDRESSES, sshToRig } from '../support/cluster.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, RIG, VERSION } from '../support/places.ts';
import { RIG_SETTINGS } from '../support/quick-start.ts';
import { inHost, rig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';
import { until } from '../support/until.ts';

const GZIP = Buffer.from([0x1f, 0x8b, 8]);
const SEED = '/var/lib/cloud/seed/nocloud/user-data';

/** The host creates and deletes files in /run all the time. */
function unlessDeleted<T>(read: () => T, otherwise: T): T {
  try {
    return read();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return otherwise;
    throw error;
  }
}

/** Without the file systems of containers, and the files of namespaces, which cannot be read. */
const filesBelow = (dir: string): readonly string[] =>
  unlessDeleted(() => readdirSync(dir, { withFileTypes: true }), []).flatMap((entry) => {
    const path = join(dir, entry.name);
    if (entry.isDirectory()) return ['rootfs', 'netns'].includes(entry.name) ? [] : filesBelow(path);
    return entry.isFile() ? [path] : [];
  });

/** The private numbers of all keys in `pki/`, and the key for Secrets. */
function secretsOfCluster(): readonly Buffer[] {
  const secrets = filesBelow(join(CLUSTER, 'pki')).flatMap((file) => {
    const text = readFileSync(file, 'utf8');
    if (text.includes('PRIVATE KEY'))
      return Buffer.from(createPrivateKey(text).export({ format: 'jwk' }).d ?? '', 'base64url');
    return file.includes('/encryption/')
      ? (text.match(/[\w+/]{43}=/g) ?? []).map((key) => Buffer.from(key, 'base64'))
      : [];
  });
  return secrets.map((secret) => secret.subarray(0, 24));
}

/** The bytes, and everything in them that is compressed or in base64, also in several layers. */
function* decoded(bytes: Buffer, layers = 4): Generator<Buffer> {
  yield bytes;
  if (!layers) return;

  const joined = bytes.toString('latin1').replace(/\\n|\n */g, '');
  for (const [run] of joined.matchAll(/[A-Za-z0-9+/]{43,}/g)) yield* decoded(Buffer.from(run, 'base64'), layers - 1);
  for (let at = bytes.indexOf(GZIP); at >= 0; at = bytes.indexOf(GZIP, at + 1)) {
    let unpacked: Buffer;
    try {
      unpacked = gunzipSync(bytes.subarray(at), { finishFlush: constants.Z_SYNC_FLUSH });
    } catch {
      continue; // these bytes only look like a header
    }
    yield* decoded(unpacked, layers - 1);
  }
}

/** The files with a key among all that the host has written, on its disk and in /run. */
function filesWithKeys(host: string, below = ''): readonly string[] {
  const disk = join(RIG, 'hosts', host, 'upper');
  const running = `/proc/${readFileSync(join(RIG, 'run', `${host}.pid`), 'utf8').trim()}/root`;
  const files = [...filesBelow(disk + below), ...filesBelow(`${running}/run${below && '/cloud-init'}`)];
  const secrets = secretsOfCluster();
  const hasKey = (file: string) =>
    decoded(unlessDeleted(() => readFileSync(file), Buffer.alloc(0))).some((bytes) =>
      secrets.some((secret) => bytes.includes(secret)),
    );
  return files.filter(hasKey).map((file) => file.replace(disk, '').replace(running, ''));
}

const snapshotsOn = async (host: string) => (await inHost(host, 'ls /var/backups/etcd/*.db || :')).match(/.+/g) ?? [];
const takeSnapshot = (host: string) => inHost(host, 'sleep 1; systemctl start bootstrap-backup');

describe('a cluster from user-data', { timeout: 20 * 60_000 }, () => {
  afterAll(() => rig('down'));

  test('gets its timers through the API, and blocks the metadata service on a worker that has waited for its secrets', async () => {
    needNetworkImages(['flannel', 'flannel-cni-plugin', 'kube-router']);
    await rig('down');
    process.env['RIG_NO_CNI'] = '1';
    await rig('up', '3')
      .then(() => rig('fresh', ...NAMES, 'w1'))
      .finally(() => delete process.env['RIG_NO_CNI']);
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    const nodes = NAMES.map((name) => `--node ${name}=${NODE_ADDRESSES[name]}`).join(' ');
    const options = `--profile ha --endpoint 10.99.0.10 --kubernetes-version ${VERSION} ${RIG_SETTINGS}`;
    await asUser(CLUSTER, `bootstrap init ${options} ${nodes} --worker w1=10.99.0.101`);
    // without the profile, which requires three nodes
    edit({ 'spec.ssh': sshToRig(), 'spec.profiles': undefined, 'spec.packages': undefined });

    must(await bootstrap('user-data', '--provider', 'aws', '--node', NAMES.join(), '--out', OUT));
    must(await bootstrap('user-data', '--provider', 'azure', '--secrets', 'none', '--node', 'w1', '--out', OUT));
    for (const name of NAMES) await rig('seed', name, join(OUT, `${name}.yaml.gz`));
    await rig('seed', 'w1', join(OUT, 'w1.yaml'));
    await rig('start', ...NAMES, 'w1');
    const waiting = () =>
      kubectl(
        '--kubeconfig',
        join(CLUSTER, 'super-admin.conf'),
        'get',
        'nodes',
        '-l',
        'bootstrap/upkeep',
        '-o',
        'name',
      );
    await until('all nodes wait', async () => (await waiting()).match(/.+/g)?.length === 3 || undefined, 400);
    must(await bootstrap('apply', '--objects', '--yes'));
    expect(await waiting()).toBe('');

    must(await bootstrap('apply', '--yes'));
    expect(await inHost('w1', 'iptables -t mangle -S FORWARD')).toContain('-d 169.254.169.254/32');
  });

  test('leaves no key on removed nodes, and only the snapshot that is newer than all others', async () => {
    for (const host of ['cp2', 'cp3', 'cp1', 'cp3']) await takeSnapshot(host);
    const newest = (await snapshotsOn('cp3')).at(-1);
    const copies = filesWithKeys('cp3', '/var/lib/cloud').map((file) => file.split('/').at(-1));
    expect(copies).toEqual(
      expect.arrayContaining(['user-data', 'user-data.txt', 'user-data.txt.i', 'cloud-config.txt', 'obj.pkl']),
    );

    const { stderr } = must(await bootstrap('nodes', 'remove', 'cp2', 'cp3', '--reset', '--yes'));
    expect([filesWithKeys('cp2'), filesWithKeys('cp3')]).toEqual([[], []]);
    expect([await snapshotsOn('cp2'), await snapshotsOn('cp3')]).toEqual([[], [newest]]);
    expect(stderr).toContain(`cp3:${newest}`);

    await takeSnapshot('cp1');
    const advice =
      /(nodes\s+remove\s.*?)`/s.exec(stderr.slice(stderr.indexOf(`cp3:${newest}`)))?.[1]?.split(/\s+/) ?? [];
    must(await bootstrap(...advice, '--yes'));
    expect(await snapshotsOn('cp3')).toEqual([]);
  });

  test('can still reach such a machine after a reboot, which does not run its user-data again', async () => {
    const identity = () => rig('ssh', 'cp3', 'hostname; cat /etc/ssh/ssh_host_*.pub ~ubuntu/.ssh/authorized_keys');
    const before = await identity();
    // like a cloud, which still offers it
    await rig('push', 'cp3', join(OUT, 'cp3.yaml.gz'), SEED);
    await rig('stop', 'cp3');
    await rig('start', 'cp3');
    await inHost('cp3', 'systemctl is-system-running --wait || :');

    expect(await identity()).toEqual(before);
    expect(filesWithKeys('cp3')).toEqual([SEED]);
    expect(await inHost('cp3', 'cloud-init status; systemctl is-active kubelet || :')).toBe(
      'status: disabled\ninactive\n',
    );
  });

  test('keeps the snapshots, but no key, after `reset --all`', async () => {
    const snapshots = await snapshotsOn('cp1');
    must(await bootstrap('reset', '--all', '--confirm', 'kubernetes'));
    expect(await snapshotsOn('cp1')).toEqual(snapshots);
    expect(['cp1', 'w1'].flatMap((host) => filesWithKeys(host))).toEqual([]);
  });
});
