import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { BALANCER, cloudBalancer } from '../support/cloud-balancer.ts';
import { edit, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { OLDER, OLDER_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';

const RELEASE = 'bd70f61';
const SCENARIO = 'without retries';

/**
 * A load balancer cannot move open connections. A request that is sent over one in the moment when its API server closes it is rejected
 * or gets no response (RFC 9112, section 9.3.1). And an etcd leader drops writes for the moment in which it transfers its leadership.
 */
const UNAVOIDABLE = /socket hang up|^503 .*apiserver is shutting down|raft proposal dropped/;

/** Runs commands while a client writes through the load balancer, and checks that no write fails for any other reason. */
async function expectNoFailedWrite(what: string, ...commands: readonly string[]): Promise<string> {
  const began = performance.now();
  const { did, failed, summary } = await withoutRetries([BALANCER], async () => {
    let output = '';
    for (const command of commands) output += must(await bootstrap(...command.split(' '), '--yes')).stderr;
    return output;
  });
  const errors = failed.map(({ error = '' }) => UNAVOIDABLE.exec(error)?.[0].replace(/ \{.*"/, ' ') ?? error);
  const shutdowns = did.match(/✓ revision|its API server was stopped/g)?.length ?? 0;
  figure(SCENARIO, what, [`${Math.round((performance.now() - began) / 1000)} s`, summary, ...errors].join('; '));
  expect(errors.filter((error) => !UNAVOIDABLE.test(error))).toEqual([]);
  expect(errors.length).toBeLessThanOrEqual(shutdowns);
  return did;
}

const etcdServersOf = (node: string) =>
  inHost(node, 'tr "\\0" "\\n" </proc/$(pgrep -xo kube-apiserver)/cmdline | grep etcd-servers=');

describe('writes without retries, behind a load balancer that checks /readyz', { timeout: 30 * 60_000 }, () => {
  let balancer: Awaited<ReturnType<typeof cloudBalancer>>;

  beforeAll(async () => {
    await newHosts();
    for (const node of NAMES) await rig('push', node, join(OLDER_BIN, 'kubelet'), '/usr/bin/kubelet');
    edit({ 'spec.kubernetesVersion': OLDER });
    must(await earlierRelease(RELEASE)('apply', '--yes'));
    balancer = await cloudBalancer(2, { cp4: '10.99.0.14' });
  });
  afterAll(() => balancer?.stop());

  test(`no write fails when a cluster of release ${RELEASE} gets API servers that use only their own etcd member`, async () => {
    expect(await etcdServersOf('cp1')).toContain(',');
    await expectNoFailedWrite(`first \`apply\` after release ${RELEASE}`, 'apply');
    for (const node of NAMES) expect(await etcdServersOf(node)).toBe('--etcd-servers=https://127.0.0.1:2379\n');
  });

  test('no write fails when an etcd flag changes', async () => {
    edit({ 'spec.etcd.local.extraArgs': { 'snapshot-count': 20_000 } });
    await expectNoFailedWrite('a flag of etcd', 'apply');
  });

  test('no write fails when Kubernetes and etcd are upgraded', async () => {
    await expectNoFailedWrite(`upgrade from ${OLDER} to ${VERSION}`, `upgrade --to ${VERSION}`, 'upgrade --finish');
  });

  test('no write fails when all CAs are rotated', async () => {
    await expectNoFailedWrite('`rotate-ca all`', 'certs rotate-ca all --apply --restart-workloads --settle 20s');
  });

  test('no write fails when an etcd member is replaced', async () => {
    await rig('new', 'cp4');
    await rig('start', 'cp4');
    edit({ 'spec.nodes.2': { name: 'cp4', addresses: ['10.99.0.14'] } });
    const output = await expectNoFailedWrite('cp4 replaces cp3', 'apply');
    expect(output).toMatch(/cp3 +its API server was stopped/);
    await rig('kill', 'cp3');
    await waitUntilHealthy();
  });
});
