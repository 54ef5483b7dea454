import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { minorFacts } from '../../../src/kubernetes/versions/facts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, edit, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { ALL_VERSIONS, CLUSTER, HOME, ROOT } from '../support/places.ts';
import { probeCluster } from '../support/probe.ts';
import { inHost, startRig } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';
import { addWorker, newHost } from '../support/worker.ts';

const [FIRST = '', ...LATER] = ALL_VERSIONS.keys();
const SCENARIO = `from ${FIRST} to ${LATER.at(-1)}`;
const SHELF = join(HOME, 'packages');
const WORKER = 'w2';
/** The objects add up over all steps. */
const WRITES_PER_SECOND = 5;
const ALL = [...NAMES, WORKER];

const etcdOf = (version: string) => minorFacts(Number(version.split('.')[1])).etcd;
/** The last upgrade that also brings a new etcd is undone once. */
const UNDONE = LATER.findLast((version, i) => etcdOf(version) !== etcdOf(LATER[i - 1] ?? FIRST)) ?? LATER[0];

/** Such as `configmaps/write-7-1`. */
const acknowledged = new Set<string>();

async function lostWrites(): Promise<readonly string[]> {
  const found = new Set<string>();
  for (const resource of new Set([...acknowledged].map((object) => object.replace(/\/.*/, ''))))
    for (const line of (await kubectl('get', resource, '--no-headers', '--chunk-size=0')).split('\n'))
      found.add(`${resource}/${line.replace(/ .*/, '')}`);
  return [...acknowledged.difference(found)];
}

async function upgrade(step: string, ...args: readonly string[]): Promise<void> {
  const work = async () => must(await bootstrap('upgrade', ...args, '--yes'));
  const seen = await withoutRetries([ENDPOINT], work, WRITES_PER_SECOND);
  const errors = [...new Set(seen.failed.map(({ error = '' }) => error.replace(/\{.*"message":/, '').slice(0, 120)))];
  figure(SCENARIO, step, [`${Math.round(seen.did.seconds)} s`, seen.summary, ...errors].join('; '));
  for (const object of seen.acknowledged) acknowledged.add(object);
}

/** Asks the running processes, because the tag of an image is only a name. */
async function expectRunning(apiServers: string, finished: string): Promise<void> {
  for (const node of NAMES) {
    const versionOf = (program: string) => inHost(node, `/proc/$(pgrep -xo ${program})/exe --version`);
    expect(await versionOf('kube-apiserver')).toBe(`Kubernetes ${apiServers}\n`);
    expect(await versionOf('etcd')).toContain(`etcd Version: ${etcdOf(finished)}.`);
  }
  const { items } = await kubeJson('get', 'nodes');
  expect(items).toMatchObject(ALL.map(() => ({ status: { nodeInfo: { kubeletVersion: finished } } })));
}

describe(`one cluster that is upgraded ${SCENARIO}`, { timeout: 40 * 60_000 }, () => {
  let server: ReturnType<typeof startRig>;

  beforeAll(async () => {
    needNetworkImages(['flannel', 'flannel-cni-plugin']);
    vi.stubEnv('RIG_NO_CNI', '1');
    await newHosts();
    await newHost(WORKER);
    vi.unstubAllEnvs();
    for (const node of ALL) await inHost(node, 'echo >/etc/apt/sources.list; rm /usr/bin/kubelet');

    rmSync(SHELF, { recursive: true, force: true });
    mkdirSync(SHELF, { recursive: true });
    const kubelets = [...ALL_VERSIONS].map(([version, dir]) => `${version.slice(1)}=${join(dir, 'kubelet')}`);
    execFileSync('sh', [join(ROOT, 'test/e2e/programs/packages.sh'), SHELF, ...kubelets]);
    server = startRig(['admin', 'python3', '-m', 'http.server', '8090', '--bind', '10.99.0.1', '--directory', SHELF]);
    copyFileSync(join(SHELF, 'kubernetes.asc'), join(CLUSTER, 'kubernetes.asc'));

    edit({
      'spec.kubernetesVersion': FIRST,
      'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
      'spec.encryption': { provider: 'secretbox' },
      'spec.packages': { repository: 'http://10.99.0.1:8090', key: 'kubernetes.asc' },
    });
    must(await bootstrap('apply', '--yes'));
    await addWorker();
    await expectRunning(FIRST, FIRST);
  }, 20 * 60_000);
  afterAll(() => void server?.kill());

  test.for(LATER)('gets %s under load, and keeps each acknowledged write', async (version) => {
    const previous = LATER[LATER.indexOf(version) - 1] ?? FIRST;
    await upgrade(`--to ${version}`, '--to', version);
    await expectRunning(version, previous);

    if (version === UNDONE) {
      await upgrade(`--undo, to ${previous}`, '--undo');
      await expectRunning(previous, previous);
      await upgrade(`--to ${version} again`, '--to', version);
    }

    await upgrade(`--finish ${version}`, '--finish');
    await expectRunning(version, version);
    expect.soft(await lostWrites()).toEqual([]);
  });

  test('runs a Deployment on each node, and has nothing left to change', async () => {
    figure(SCENARIO, 'acknowledged writes', acknowledged.size);
    expect(acknowledged.size).toBeGreaterThan(0);
    expect(await probeCluster(undefined, ALL)).toBe('');
    await waitUntilHealthy();
    expect((await bootstrap('plan')).stdout).toContain('nothing to do');
  });
});
