import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { LAST_RELEASE } from '../../compat/known-differences.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { servedCertificate } from '../support/certificates.ts';
import { edit, initAgainWith, must, NAMES, NO_SHUTDOWN_DELAY, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { CLUSTER } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';

const FILE = join(CLUSTER, 'cluster.yaml');
const outputOf = ({ stdout, stderr }: { stdout: string; stderr: string }) =>
  `${stdout}${stderr}`.replaceAll(/\s+/g, ' ');

describe(`a cluster of release ${LAST_RELEASE} with a setting that is now rejected`, { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    const earlier = earlierRelease(LAST_RELEASE);
    await newHosts();
    edit(NO_SHUTDOWN_DELAY);
    await initAgainWith(earlier);
    // the default subnet contains the addresses of the hosts. Without nodes/, that release has accepted it
    edit({ 'spec.networking.serviceSubnet': undefined, 'spec.controllerManager.extraArgs.controllers': '*,-ttl' });
    rmSync(join(CLUSTER, 'nodes'), { recursive: true });
    must(await earlier('apply', '--yes'));
    await waitUntilHealthy(earlier);
  }, 15 * 60_000);

  test('is checked, renewed and backed up, but not changed', async () => {
    const rejected = await bootstrap('apply', '--yes');
    expect(rejected.status).toBe(65);
    expect(outputOf(rejected)).toContain('config migrate');

    expect(outputOf(await bootstrap('status'))).toMatch(/3 of 3 members healthy.*has changes that are not applied/);
    must(await bootstrap('etcd', 'snapshot'));
    const served = async () => (await servedCertificate('cp1', 6443)).fingerprint256;
    const before = await served();
    must(await bootstrap('certs', 'renew', '--apply', '--yes'));
    expect(await served()).not.toBe(before);
    must(await bootstrap('certs', 'rotate-ca', 'front-proxy', '--apply', '--yes', '--settle', '2s'));

    // the newer etcd of this release was pending until here. The migration is tested without it
    edit({ 'spec.etcd.local.imageTag': '3.6.16-0' });
    must(await bootstrap('nodes', 'replace', 'cp3', '--yes'));

    // the rules still apply to an edit that comes with a replacement
    const replaced = await bootstrap(
      'nodes',
      'replace',
      'cp3',
      '--yes',
      '--set',
      'spec.apiServer.extraArgs.authorization-mode=RBAC',
    );
    expect([replaced.status, outputOf(replaced)]).toEqual([65, expect.stringContaining('node-authorizer')]);
  });

  test('has a plan that names each protection, if only the version is changed', async () => {
    const text = readFileSync(FILE, 'utf8');
    edit({
      apiVersion: 'bootstrap/v1beta1',
      'spec.exceptions': NAMES.map((setting) => ({ code: 'node-in-service-subnet', setting })),
    });
    const plans = [await bootstrap('plan'), await bootstrap('plan', '--kubeconfig', 'admin.conf')];
    edit({ 'spec.encryption': null });
    plans.push(await bootstrap('plan'));
    writeFileSync(FILE, text);

    expect(
      plans.map(({ status }) => status),
      plans.map(outputOf).join('\n'),
    ).toEqual([76, 76, 2]);
    for (const plan of plans)
      expect(outputOf(plan)).toMatch(
        /spec\.podSecurity.*spec\.etcd\.backup.*extendOnNodes.*controllers.*config migrate/,
      );
  });

  test('restarts nothing after `config migrate`', async () => {
    const before = await runningInstances();
    must(await bootstrap('config', 'migrate'));
    const applied = must(await bootstrap('apply', '--yes'));
    expect(outputOf(applied)).not.toContain('apiVersion');
    expect(restarted(before, await runningInstances())).toEqual([]);
    must(await bootstrap('plan'));
    must(await bootstrap('status'));
  });
});
