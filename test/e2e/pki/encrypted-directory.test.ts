import { spawn } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { copyFileSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, reinstallHosts, toggleLogLevel } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, HOME, ROOT } from '../support/places.ts';
import { ended, inHost, rig, startRig } from '../support/rig.ts';
import { ADMIN_DIRS, adminDir, mountDiskImage, SecretSearch, unmountDiskImage } from '../support/secret-search.ts';
import { until } from '../support/until.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = 'encrypted directory';
const me = await newIdentity();
const colleague = await newIdentity();
const keys = new SecretSearch(me);

/** Directories on control-plane nodes that contain the keys of running components. */
const EXPECTED_DIRS = /^\/(etc\/kubernetes|var\/lib\/bootstrap\/revisions|var\/lib\/kubelet)\//;
/** Keys that are never installed on nodes. */
const DIRECTORY_ONLY = /(^|\/)(etcd\/ca|front-proxy-ca|super-admin)\.key\.age /;

const snapshot = () => {
  const [name = ''] = readdirSync(join(CLUSTER, 'snapshots')).filter((each) => each.endsWith('.db.age'));
  return join('snapshots', name);
};

const WEB = `apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  hostNetwork: true
  tolerations: [{operator: Exists, effect: NoExecute}]
  containers: [{name: web, image: nginx, imagePullPolicy: IfNotPresent}]
`;

/** Returns the unexpected places of unencrypted secrets from the cluster directory. */
function unexpectedSecrets(): readonly string[] {
  const hosts = NAMES.flatMap((host) => [
    ...keys.onHost(host).filter((path) => !EXPECTED_DIRS.test(path)),
    ...keys.onHost(host, DIRECTORY_ONLY),
    // the kubelet logs the header that it sends to `serve` (see docs/guides/static-pods.md)
    ...keys.inJournal(host).flatMap((name) => (name.includes('static-pod-url') ? [] : [`journal of ${host}: ${name}`])),
  ]);
  return [...keys.onDisk().map((name) => `administrator's disk: ${name}`), ...keys.inProcesses, ...hosts];
}

/** Commands in the order in which they run, with preparations. */
const COMMANDS: readonly { readonly words: string; readonly before?: () => unknown }[] = [
  { words: 'apply --yes' },
  { words: 'render' },
  { words: 'status' },
  { words: 'certs list --live' },
  { words: 'certs check' },
  { words: 'apply --yes', before: () => toggleLogLevel('controllerManager') },
  { words: 'rollback --yes' },
  { words: 'plan', before: () => edit({ 'spec.controllerManager': undefined }) },
  { words: 'certs renew --apply --yes' },
  { words: 'certs rotate-sa-key --apply --yes' },
  {
    words: 'certs rotate-sa-key --apply --yes --tokens-last 0s',
    // the rig has no images for these pods
    before: () => kubectl('delete', 'pods', '-n', 'kube-system', '-l', 'k8s-app', '--force', '--grace-period=0'),
  },
  { words: 'etcd snapshot' },
  { words: 'etcd restore SNAPSHOT --yes' },
  {
    words: 'encryption rotate --apply --yes',
    before: () => edit({ 'spec.encryption': { provider: 'secretbox', resources: ['secrets'] } }),
  },
  { words: 'certs rotate-ca all --apply --yes --accept-losses --settle 5s' },
  { words: 'token create' },
  { words: 'nodes add w2=10.99.0.102 --role worker --yes', before: () => newHost('w2') },
  { words: 'nodes remove w2 --yes' },
  { words: 'reset --node w2 --address 10.99.0.102 --yes' },
  { words: 'audit --live' },
  { words: 'encryption status' },
  { words: 'etcd defrag' },
  { words: 'certs export etcd --out kept' },
  { words: 'kubeconfig ann --out ann.conf' },
  { words: 'nodes replace cp3 --yes', before: () => reinstallHosts('cp3') },
  { words: 'etcd snapshot' },
  { words: 'recover --yes', before: () => reinstallHosts(...NAMES) },
  { words: `pki rekey --recipient ${colleague.recipient}` },
  { words: 'plan' },
];

describe('a cluster whose directory is encrypted', { timeout: 60 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    const files = ['cluster.yaml', 'ssh_config'];
    for (const name of files) copyFileSync(join(CLUSTER, name), join(HOME, name));
    rmSync(CLUSTER, { recursive: true });
    mountDiskImage();
    for (const name of files) copyFileSync(join(HOME, name), join(CLUSTER, name));
    const identity = join(HOME, 'identity.txt');
    writeFileSync(identity, `${me.secret.reveal()}\n`, { mode: 0o600 });
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', identity);
    for (const [name, dir] of Object.entries(ADMIN_DIRS)) vi.stubEnv(name, adminDir(dir));
    for (const words of [['pki', 'encrypt'], ['init']]) {
      const { status, stderr } = await startBootstrap(...words).ended;
      expect(status, stderr).toBe(0);
    }
  });
  afterAll(async () => {
    vi.unstubAllEnvs();
    await rig('kill', 'w2').catch(() => undefined);
    unmountDiskImage();
  });

  test.each(COMMANDS)('no file contains an unencrypted key during and after `$words`', async ({ words, before }) => {
    await before?.();
    const running = startBootstrap(
      ...words.replace('SNAPSHOT', words.includes('SNAPSHOT') ? snapshot() : '').split(' '),
    );
    await keys.watch(running.isOver);
    const { status, stdout, stderr, seconds } = await running.ended;
    await keys.learn();
    figure(SCENARIO, words, seconds, 's');
    const began = performance.now();
    expect([...unexpectedSecrets(), ...keys.in(stdout + stderr)]).toEqual([]);
    figure(SCENARIO, 'search for unencrypted secrets', (performance.now() - began) / 1000, 's');
    expect([0, 2], stdout + stderr).toContain(status);
  });

  test('the archive of `support` contains the logs of the nodes, but no secret', async () => {
    const { status, stderr } = await startBootstrap('support', '--out', 'report.tar.gz').ended;
    expect(status, stderr).toBe(0);
    const text = gunzipSync(readFileSync(join(CLUSTER, 'report.tar.gz'))).toString('latin1');
    expect(text).toMatch(/nodes\/cp1\/journal\.log[^/]*containerd/);
    expect([keys.in(text), text.includes('.error')]).toEqual([[], false]);
  });

  test('user-data with keys is written only to a pipe', async () => {
    const command = [process.execPath, join(ROOT, 'dist/bootstrap.cjs'), 'user-data', '--node', 'cp1', '--out', '-'];
    const { stdout } = await ended(startRig(['admin', ...command], 'ignore', CLUSTER));
    expect(stdout).toContain('#cloud-config');
    expect(unexpectedSecrets()).toEqual([]);
  });

  test('no file contains an unencrypted key while `serve` serves a pod to a kubelet', async () => {
    edit({ 'spec.serve': { endpoint: '10.99.0.1:8443', httpCheckFrequency: '5s' } });
    writeFileSync(join(CLUSTER, 'web.yaml'), WEB);
    must(await bootstrap('pods', 'add', 'web.yaml', '--node', 'cp2', '--via', 'http', '--yes'));
    const server = startBootstrap('serve');
    const watching = keys.watch(server.isOver);
    await until(
      'the pod responds',
      async () => (await inHost('cp2', 'curl -fsS http://127.0.0.1:80/')).includes('nginx') || undefined,
    );
    server.kill();
    await Promise.all([server.ended, watching]);
    expect(unexpectedSecrets()).toEqual([]);
  });

  test('the search for keys finds them on the nodes, and every test key, even if it exists only briefly', async () => {
    figure(SCENARIO, 'number of secrets searched for', keys.secrets);
    expect(keys.secrets).toBeGreaterThan(50);
    for (const host of NAMES) expect(keys.onHost(host)).toContain('/etc/kubernetes/pki/sa.key');
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const pem = privateKey.export({ type: 'sec1', format: 'pem' }).toString();
    keys.know('planted', pem);
    expect(unexpectedSecrets()).toEqual([]);
    const file = join(adminDir('tmp'), 'moment');
    writeFileSync(file, pem);
    rmSync(file);
    await rig('exec', 'cp2', 'sh', '-c', `echo '${pem}' >/run/forgotten; echo '${pem}' | logger`);
    const process = spawn('sleep', ['5'], { env: { KEY: Buffer.from(pem).toString('base64') } });
    keys.searchProcesses();
    process.kill();
    expect(unexpectedSecrets()).toEqual([
      "administrator's disk: planted",
      expect.stringContaining('planted: sleep 5'),
      '/run/forgotten',
      'journal of cp2: planted',
    ]);
  });
});
