import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { useExpiringCas } from '../../support/expiring-cas.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NO_SHUTDOWN_DELAY, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';

test.each([
  ['all CAs have', ['ca', 'etcd/ca', 'front-proxy-ca']],
  ['only the cluster CA has', ['ca']],
])(
  'a cluster works again with the advice of `status` after %s expired',
  { timeout: 20 * 60_000 },
  async (what, paths) => {
    await newHosts();
    edit(NO_SHUTDOWN_DELAY);
    const end = await useExpiringCas(CLUSTER, 120, paths);
    must(await bootstrap('init'));
    must(await bootstrap('apply', '--yes'));
    await kubectl('create', 'configmap', 'before');
    await delay(end + 2000 - Date.now());
    await expect(kubectl('--request-timeout=10s', 'get', 'nodes')).rejects.toThrow(/expired/);
    for (const command of [['status'], ['certs', 'check'], ['certs', 'renew']]) {
      const { stdout, stderr } = await bootstrap(...command);
      expect((stdout + stderr).replace(/\s+/g, ' ')).toContain('delete the certificate of the expired CA');
    }

    for (const path of paths) rmSync(join(CLUSTER, `pki/${path}.crt`));
    figure('expired CA', `\`apply\` after ${what} expired`, must(await bootstrap('apply', '--yes')).seconds, 's');
    await kubectl('get', 'configmap', 'before');
    // kube-proxy watches the API again
    await kubectl('create', 'service', 'clusterip', 'later', '--tcp=80');
    const { clusterIP } = (await kubeJson('get', 'service', 'later')).spec;
    await until('the Service has its rule', () => inHost('cp2', `iptables-save | grep -F ${clusterIP}/`), 30);
    await waitUntilHealthy();
    expect((await bootstrap('plan', '-q')).status).toBe(0);
  },
);
