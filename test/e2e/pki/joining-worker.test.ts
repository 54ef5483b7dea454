import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OUT } from '../support/first-boot.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { rig } from '../support/rig.ts';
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
    must(await bootstrap(...ROTATE, '--pause-before', 'distrust'));
    await bootWorker(LATE);

    const issue = journal()?.records.at(-1);
    expect(issue?.phase).toBe('issue');
    const early = await secondsSinceJoin(EARLY, issue?.placed);
    figure(SCENARIO, `${EARLY} joined before the files of \`issue\` were installed`, early, 's');
    figure(SCENARIO, `${LATE} joined after that`, -(await secondsSinceJoin(LATE, issue?.placed)), 's');

    const { status, stderr } = await bootstrap(...ROTATE);
    expect(status, stderr).toBe(76);
    expect(stderr).toContain('phase distrust was not started');
    expect(stderr).toContain(`Node ${EARLY}: the client certificate of its kubelet was issued by the old CA`);
    expect(stderr).toContain('generate the user-data again, and replace the machine');
    expect(stderr).not.toContain(`Node ${LATE}`);
  });

  test('it ends after that machine is replaced, and both workers renew their Leases', async () => {
    await rig('kill', EARLY);
    await kubectl('delete', 'node', EARLY);
    await generateUserData();
    await bootWorker(EARLY);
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
