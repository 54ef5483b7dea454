import { X509Certificate } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { journal } from '../support/rotation.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'workers that join during a rotation';
const ROTATE = ['certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--restart-workloads', '--settle', '5s'];
const [EARLY, LATE] = ['w1', 'w2'] as const;

const generateUserData = async () => must(await bootstrap('user-data', '--workers', 'pool1', '--out', OUT));

/** Starts a new machine with the user-data of the pool, and waits until its node is Ready. */
async function bootWorker(name: string): Promise<void> {
  const metaData = join(OUT, `${name}-meta-data`);
  writeFileSync(metaData, `instance-id: ${name}\nlocal-hostname: ${name}\n`);
  await rig('fresh', name);
  await rig('seed', name, join(OUT, 'pool1.yaml'), metaData);
  await rig('start', name);
  await until(`${name} is Ready`, async () => (await isReady(name)) || undefined);
}

async function isReady(name: string): Promise<boolean> {
  const { status } = await kubeJson('get', 'node', name);
  return status.conditions.some((it: { type: string; status: string }) => it.type === 'Ready' && it.status === 'True');
}

/** According to the certificates on the machines. */
async function workersOfOldCa(): Promise<readonly string[]> {
  const { publicKey } = new X509Certificate(readFileSync(join(CLUSTER, 'pki/ca.crt')));
  const found: string[] = [];
  for (const name of [EARLY, LATE]) {
    const pem = await inHost(name, "sed '/END CERTIFICATE/q' /var/lib/kubelet/pki/kubelet-client-current.pem");
    if (new X509Certificate(pem).verify(publicKey)) found.push(name);
  }
  return found;
}

const secondsSinceJoin = async (name: string, moment: string | undefined) =>
  (Date.parse(moment ?? '') - Date.parse((await kubeJson('get', 'node', name)).metadata.creationTimestamp)) / 1000;

describe(SCENARIO, { timeout: 20 * 60_000 }, () => {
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
  afterAll(() => rig('down'));

  test('the rotation stops before `distrust` for the worker that has joined just before `issue`', async () => {
    must(await bootstrap(...ROTATE, '--pause-before', 'issue'));
    // restarts the workloads now, so that `issue` can begin as soon as the worker has joined
    await kubectl('rollout', 'restart', 'deployment,daemonset', '-n', 'kube-system');
    await generateUserData();
    await bootWorker(EARLY);
    const issuing = bootstrap(...ROTATE, '--pause-before', 'distrust');
    await until('`issue` has begun', async () => journal()?.records.at(-1)?.phase === 'issue' || undefined);
    await bootWorker(LATE);
    must(await issuing);

    const begun = journal()?.records.at(-1)?.begun;
    figure(SCENARIO, `${EARLY} joined before \`issue\` began`, await secondsSinceJoin(EARLY, begun), 's');
    figure(SCENARIO, `${LATE} joined after that`, -(await secondsSinceJoin(LATE, begun)), 's');
    figure(SCENARIO, 'workers with a certificate of the old CA', (await workersOfOldCa()).length, '');

    const { status, stderr } = await bootstrap(...ROTATE);
    expect(status, stderr).toBe(76);
    expect(stderr).toContain('phase "distrust" was not started');
    expect(stderr).toContain(`${EARLY}: the client certificate of its kubelet was issued by the old CA`);
    expect(stderr).toContain('bootstrap nodes replace --group pool1 --with PROGRAM');
    // the second one may have got its certificate before the controller-manager had the new key
    expect(/Pool pool1: (.*) must be replaced/.exec(stderr)?.[1]?.split(' and ')).toEqual(await workersOfOldCa());
  });

  test('it ends after the named machines are replaced, and both workers renew their Leases', async () => {
    await generateUserData();
    for (const name of await workersOfOldCa()) {
      await rig('kill', name);
      await kubectl('delete', 'node', name);
      await bootWorker(name);
    }
    // the API server still has a connection to the previous machine with this address
    await until('the new kubelet responds', () => kubectl('get', '--raw', `/api/v1/nodes/${EARLY}/proxy/healthz`));
    const { stderr } = must(await bootstrap(...ROTATE));
    expect(stderr).toContain('all servers reject client certificates of the old CA');
    expect(journal()).toBeUndefined();

    const ended = Date.now();
    for (const name of [EARLY, LATE]) {
      await until(`${name} renews its Lease`, async () => {
        const { spec } = await kubeJson('get', 'lease', name, '-n', 'kube-node-lease');
        return (Date.parse(spec.renewTime) > ended && (await isReady(name))) || undefined;
      });
    }
  });
});
