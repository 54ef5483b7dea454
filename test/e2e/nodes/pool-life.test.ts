import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, OLDER, VERSION } from '../support/places.ts';
import {
  bootWorkers,
  clusterForPool,
  countRequests,
  followAdvice,
  generateTemplate,
  listWorkers,
  machineProgram,
  POOL,
  podReachesDns,
  programCalls,
  startShop,
} from '../support/pool.ts';
import { inHost, type Ran, tryRig } from '../support/rig.ts';
import { journal } from '../support/rotation.ts';

const SCENARIO = 'a pool of three workers';
const GUISES = ['two-nics'];
/** w1 keeps its name, as with Terraform. The others get a new one, as in an autoscaling group. */
const REPLACE =
  'delete $1; case $1 in w1) create w1;; w[23]) create w$((${1#w} + 2));; *) create w$((${1#w} - 2));; esac';

const output = ({ stdout, stderr }: Ran) => `${stdout}${stderr}`;
const names = async () => (await listWorkers()).map(({ metadata }) => metadata?.name ?? '');

describe(`${SCENARIO} with two networks and without an SSH key`, { timeout: 60 * 60_000 }, () => {
  let shop = '';

  beforeAll(async () => {
    const stop = await clusterForPool(OLDER, { [`spec.nodeGroups.${POOL}`]: { nodeSubnet: '10.99.0.0/24' } });
    await generateTemplate();
    await bootWorkers(['w1', 'w2', 'w3'], GUISES);
    shop = await startShop();
    return stop;
  }, 20 * 60_000);

  /** Runs the steps while the application gets requests. Afterwards, nothing may be left to do. */
  async function withoutFailedRequests(what: string, steps: (program: string) => Promise<void>): Promise<void> {
    const began = performance.now();
    const { sent, failed } = await countRequests(shop, () => steps(machineProgram(REPLACE, GUISES)));
    figure(SCENARIO, `${what}: time`, (performance.now() - began) / 1000, 's');
    figure(SCENARIO, `${what}: replaced machines`, programCalls().length);
    figure(SCENARIO, `${what}: failed requests, without retries`, `${failed.length} of ${sent}`);
    expect.soft(failed).toEqual([]);

    const workers = await listWorkers();
    expect(workers.map(({ spec }) => spec?.taints)).toEqual([undefined, undefined, undefined]);
    expect(must(await bootstrap('status')).stdout).not.toContain('outdated');
  }

  test('is shown by `status`, and its pods reach CoreDNS', async () => {
    expect((await tryRig('ssh', 'w1', 'true')).stderr).toContain('Permission denied');
    expect(must(await bootstrap('status')).stdout).toMatch(/pool1.*3 of 3/);
    expect(await podReachesDns('w1')).toBe(true);
  });

  test('gets a new kubelet setting', async () => {
    await withoutFailedRequests('kubelet setting', async (program) => {
      edit({ [`spec.nodeGroups.${POOL}.kubelet`]: { config: { maxPods: 42 } } });
      await followAdvice(output(must(await bootstrap('apply', '--yes'))), program);
    });
    expect((await listWorkers()).map(({ status }) => status?.capacity?.['pods'])).toEqual(['42', '42', '42']);
  });

  test('gets a new CA', async () => {
    await withoutFailedRequests('CA rotation', async (program) => {
      const rotate = ['certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--restart-workloads', '--settle', '5s'];
      expect((await bootstrap(...rotate)).stderr).toMatch(/must be replaced twice[\s\S]*add `--pause-before issue`/);
      must(await bootstrap(...rotate, '--pause-before', 'issue'));
      for (const phase of ['issue', 'distrust']) {
        const { stderr } = await bootstrap(...rotate);
        expect(stderr).toContain(`phase "${phase}" was not started`);
        await followAdvice(stderr, program);
      }
      const ran = must(await bootstrap(...rotate));
      expect(journal()).toBeUndefined();
      await followAdvice(output(ran), program);
    });

    const ca = readFileSync(join(CLUSTER, 'pki/ca.crt'), 'utf8');
    for (const name of await names()) {
      const client = await inHost(name, "sed '/END CERTIFICATE/q' /var/lib/kubelet/pki/kubelet-client-current.pem");
      expect(new X509Certificate(client).verify(new X509Certificate(ca).publicKey)).toBe(true);
      expect(await inHost(name, 'cat /etc/kubernetes/pki/ca.crt')).toBe(ca);
    }
    expect(await kubectl('logs', 'deployment/shop', '--tail=1')).toContain('GET /');
  });

  test('gets the next minor version', async () => {
    await withoutFailedRequests('upgrade', async (program) => {
      must(await bootstrap('upgrade', '--to', VERSION, '--yes'));
      await followAdvice(output(must(await bootstrap('upgrade', '--finish', '--yes'))), program);
    });
    const versions = (await listWorkers()).map(({ status }) => status?.nodeInfo?.kubeletVersion);
    expect(versions).toEqual([VERSION, VERSION, VERSION]);
  });
});
