import { mkdirSync, rmSync } from 'node:fs';
import { beforeAll, describe, expect, test } from 'vitest';
import { aescbc, KEY_FILE, ownEncryptionSpec } from '../../support/own-keys.ts';
import { PROFILES_FILE, withoutDefaultProfile } from '../../support/scheduler-profile.ts';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { ETCDCTL, kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

/** A valid setting with which a Go program exits immediately. */
const CRASH = [{ name: 'GOMEMLIMIT', value: 'plenty' }];
const SHORT_TIMER = ['--timeout', '20s', '--confirm-timeout', '80s'];

const written: string[] = [];
const read = (path: string) => inHost('cp1', `cat ${path}`);
const manifests = () => read('/etc/kubernetes/manifests/*.yaml');

function configure(
  keys: readonly string[],
  crashing?: 'scheduler' | 'apiServer',
  more = { files: [] as object[], scheduler: {} },
): void {
  const { apiServer, files } = ownEncryptionSpec(keys.map((name) => aescbc(name)));
  edit({ 'spec.apiServer': apiServer, 'spec.files': [...files, ...more.files], 'spec.scheduler': more.scheduler });
  if (crashing) edit({ [`spec.${crashing}.extraEnvs`]: CRASH });
}

let attempts = 0;

/** Creates Secrets until etcd has one that is encrypted with this key. */
const writeWith = (key: string) =>
  until(`a Secret is stored with ${key}`, async () => {
    const name = `secret-${attempts++}`;
    if (!(await kubectl('create', 'secret', 'generic', name, `--from-literal=name=${name}`).catch(() => '')))
      return undefined;
    written.push(name);
    return (
      (await inHost('cp1', `${ETCDCTL} get /registry/secrets/default/${name}`)).includes(`:v1:${key}:`) || undefined
    );
  });

async function expectAllReadable(): Promise<void> {
  await until('the API server is ready', () => kubectl('get', '--raw', '/readyz').catch(() => undefined));
  for (const name of written) expect(atob((await kubeJson('get', 'secret', name)).data.name)).toBe(name);
}

/** Kills `apply` after it has installed the files, and waits until the timer of the node has run. */
async function leaveToTimer(meanwhile: () => Promise<unknown>): Promise<void> {
  const runs = () => inHost('cp1', 'journalctl -u bootstrap-confirm.service | grep -c "Deactivated successfully" || :');
  const before = await runs();
  const running = startBootstrap('apply', '--yes', ...SHORT_TIMER);
  await running.line(/files? installed/);
  running.kill();
  await running.ended;
  await meanwhile();
  await until('the timer has run', async () => (await runs()) !== before || undefined, 240);
}

describe('a single node gets a new key in its own EncryptionConfiguration, and a bad setting', {
  timeout: 10 * 60_000,
}, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '1');
    rmSync(CLUSTER, { recursive: true, force: true });
    mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
    must(await bootstrap('init', '--profile', 'single', '--node', `cp1=${NODE_ADDRESSES.cp1}`));
    addRigSettings();
    edit({ 'spec.networking.serviceSubnet': '10.32.0.0/16' });
    must(await bootstrap('apply', '--yes'));
  }, 10 * 60_000);

  test('the timer keeps a revision that has turned the encryption on, and its advice works', async () => {
    configure(['key1'], 'scheduler');
    await leaveToTimer(() => writeWith('key1'));
    expect(await inHost('cp1', 'journalctl -u bootstrap-confirm.service')).toContain('is not rolled back');
    await expectAllReadable();
    expect(await bootstrap('rollback', '--yes')).toMatchObject({ status: 76 });
    configure(['key1']);
    must(await bootstrap('apply', '--yes'));
    await expectAllReadable();
  });

  test('`apply` rolls back the setting, and keeps the key', async () => {
    configure(['key2', 'key1'], undefined, withoutDefaultProfile());
    const [{ status, stderr }] = await Promise.all([bootstrap('apply', '--yes'), writeWith('key2')]);
    expect(status, stderr).toBe(1);
    expect(stderr).toContain(`cp1 keeps the new ${KEY_FILE}`);
    expect(await manifests()).not.toContain(PROFILES_FILE);
    await expectAllReadable();
    configure(['key1']);
    expect(await bootstrap('apply', '--yes')).toMatchObject({
      status: 76,
      stderr: expect.stringContaining('aescbc:key2'),
    });
  });

  test('the timer rolls back the setting, and keeps the key', async () => {
    configure(['key3', 'key2', 'key1'], 'scheduler');
    await leaveToTimer(() => writeWith('key3'));
    expect(await manifests()).not.toContain('GOMEMLIMIT');
    await expectAllReadable();
  });

  test('an API server that never started is rolled back with its key', async () => {
    configure(['key4', 'key3', 'key2', 'key1'], 'apiServer');
    expect(await bootstrap('apply', '--yes')).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('cp1 was rolled back'),
    });
    expect(await read(KEY_FILE)).not.toContain('key4');
    await expectAllReadable();
  });

  test('the corrected cluster file leaves no problem', async () => {
    configure(['key3', 'key2', 'key1']);
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
    await expectAllReadable();
    figure('rollback with a new key', 'acknowledged Secrets, all readable', written.length, '');
  });
});
