import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { kubeletIdentity, leafCertificatesOn } from '../support/certificates.ts';
import { ensureCluster, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import {
  agedLeaves,
  expireKubeletCertificate,
  replaceInDirectory,
  replaceOnNode,
} from '../support/expired-certificates.ts';
import { figure } from '../support/figures.ts';
import { etcdMembers, kubectl, kubeJson, staticPods } from '../support/kube.ts';
import { rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'expired';
const WRITTEN = `written at ${Date.now()}`;

describe('a cluster was off until all its certificates expired', { timeout: 40 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    await kubectl('delete', 'configmap', 'e2e-expired', '--ignore-not-found');
    await kubectl('create', 'configmap', 'e2e-expired', `--from-literal=text=${WRITTEN}`);
    const expired = await agedLeaves(395);
    for (const node of NAMES) {
      const paths = await replaceOnNode(node, expired);
      figure(SCENARIO, `files on ${node} with an expired certificate`, paths.length);
      // like most control-plane nodes after a year; the kubelet of cp3 still uses the certificate that `bootstrap` installed
      if (node !== 'cp3') await expireKubeletCertificate(node);
    }
    replaceInDirectory(expired);
    await rig('stop', ...NAMES);
    await rig('start', ...NAMES);
    for (const node of NAMES)
      for (const { validTo } of (await leafCertificatesOn(node)).values())
        expect(Date.parse(validTo)).toBeLessThan(Date.now());
  });

  test('no component works', async () => {
    await expect(kubectl('--request-timeout=10s', 'get', 'nodes')).rejects.toThrow();
  });

  test('`status` reports the expired certificates', async () => {
    const { status, stdout, stderr, seconds } = await bootstrap('status');
    figure(SCENARIO, '`status`', seconds, 's');
    expect(status, stderr).toBe(2);
    expect(stdout).toMatch(/certificates of cp1, cp2 and cp3 have expired/);
    expect(stdout.replaceAll(/\s+/g, ' ')).toContain('`bootstrap apply` issues new ones');
  });

  test('`certs check` exits with 2 and prints the solution', async () => {
    const { status, stdout } = await bootstrap('certs', 'check');
    expect(status).toBe(2);
    expect(stdout).toMatch(/expired/);
    expect(stdout).toContain('bootstrap certs renew');
  });

  test('`certs renew --apply` repairs the cluster without data loss', async () => {
    const began = performance.now();
    const { seconds } = must(await bootstrap('certs', 'renew', '--apply', '--yes'));
    figure(SCENARIO, '`certs renew --apply`', seconds, 's');
    expect((await kubeJson('get', 'configmap', 'e2e-expired')).data.text).toBe(WRITTEN);
    await until('all nodes and static pods are Ready', async () => {
      const { items } = await kubeJson('get', 'nodes');
      const isReady = (it: { type: string; status: string }) => it.type === 'Ready' && it.status === 'True';
      const nodes = items.filter(({ status }: { status: { conditions: [] } }) => status.conditions.some(isReady));
      const pods = (await staticPods()).filter(({ ready }) => ready);
      return (nodes.length === NAMES.length && pods.length === 12) || undefined;
    });
    figure(SCENARIO, 'from `certs renew` until all nodes and pods are Ready', (performance.now() - began) / 1000, 's');
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
  });

  test('no kubelet serves an expired certificate, and `plan` finds no changes', async () => {
    for (const node of NAMES) {
      expect(Date.parse((await kubeletIdentity(node)).validTo)).toBeGreaterThan(Date.now());
      for (const { validTo } of (await leafCertificatesOn(node)).values())
        expect(Date.parse(validTo)).toBeGreaterThan(Date.now());
    }
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('certs', 'check', '--live', '-q')).toMatchObject({ status: 0 });
    await waitUntilHealthy();
  });
});
