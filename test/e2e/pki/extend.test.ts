import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { isSignedBy, kubeletIdentity, leafCertificatesOn, servedCertificate } from '../support/certificates.ts';
import { edit, must, NAMES, NODE_ADDRESSES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady, bootWith, OUT } from '../support/first-boot.ts';
import { etcdMembers, kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER, HOME, PROGRAM } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost, rig } from '../support/rig.ts';
import { withoutRetries } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'extend';
/** In seconds. Clients of client-go reload a certificate only every five minutes, and the timer runs every minute. */
const LIFETIME = 420;
const SERVICE = '/etc/systemd/system/bootstrap-extend.service';

/** The shortest `certValidity` is an hour. So the first certificates are issued in the past, and a drop-in shortens the later ones. */
function writeUserData(): void {
  const [program = '', ...words] = PROGRAM;
  const inThePast = (...args: string[]) =>
    execFileSync('faketime', ['-f', '-51m', program, ...words, ...args], { cwd: CLUSTER, stdio: 'pipe' });
  for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf', '.bootstrap-version'])
    rmSync(join(CLUSTER, name), { recursive: true });
  inThePast('init');

  const [command = ''] = /^ExecStart=.*/ms.exec(readFileSync(join(CLUSTER, 'nodes/cp1', SERVICE), 'utf8')) ?? [];
  const shorter = command.replace(/\b3600\b/, String(LIFETIME)).replace(/\b600\b/, String(LIFETIME - 20));
  const dropIn = { path: `${SERVICE}.d/short.conf`, content: `[Service]\nExecStart=\n${shorter}` };
  const own = join(HOME, 'short.yaml');
  writeFileSync(own, `#cloud-config\nwrite_files: ${JSON.stringify([dropIn])}\n`);
  inThePast('user-data', '--provider', 'nocloud', '--out', OUT, '--merge', own);
}

const endOf = ({ validTo }: { readonly validTo: string }): number => Date.parse(validTo);

/** When the last certificate of the control plane expires. */
async function lastEnd(): Promise<number> {
  const ofNodes = NAMES.map(async (node) => [
    ...(await leafCertificatesOn(node)).values(),
    await kubeletIdentity(node),
  ]);
  return Math.max(...(await Promise.all(ofNodes)).flat().map(endOf));
}

/** Waits until the kubelets, the scheduler and the controller-manager have done new work. */
async function expectWork(name: string): Promise<void> {
  const since = Date.now();
  await until(
    'all Leases are renewed',
    async () => {
      const leases = await kubeJson('get', 'leases', '-A').catch(() => ({ items: [] }));
      const renewed = leases.items.filter(
        ({ spec }: { spec: { renewTime: string } }) => Date.parse(spec.renewTime) > since,
      );
      const names = renewed.map(({ metadata }: { metadata: { name: string } }) => metadata.name);
      return [...NAMES, 'kube-scheduler', 'kube-controller-manager'].every((each) => names.includes(each)) || undefined;
    },
    600,
  );
  await kubectl('create', 'configmap', name);
  // the API server needs its client certificate for the kubelet
  await until('logs can be read', () =>
    kubectl('logs', '-n', 'kube-system', 'etcd-cp2', '--tail=1').catch(() => undefined),
  );
  expect(await etcdMembers()).toMatchObject({ healthy: 3 });
}

describe('a cluster from user-data extends its own certificates', { timeout: 40 * 60_000 }, () => {
  test('it lives through three lifetimes under writes, without a login or a restart', async () => {
    await newHosts();
    edit({
      'spec.pki': { certValidity: '1h', extendOnNodes: true },
      'spec.controllerManager.extraArgs.cluster-signing-duration': `${LIFETIME}s`,
    });
    writeUserData();
    must(await bootstrap('certs', 'renew', 'admin', 'super-admin'));
    await bootWith(NAMES);
    must(await bootstrap('apply', '--objects', '--yes'));
    await allReady();

    const [first, before] = [await servedCertificate('cp1', 6443), await runningInstances()];
    const servers = Object.values(NODE_ADDRESSES).map((address) => `${address}:6443`);
    const seen = await withoutRetries(servers, () => delay(3 * LIFETIME * 1000));
    const restarts = restarted(before, await runningInstances());
    figure(SCENARIO, 'three lifetimes', seen.summary);
    figure(SCENARIO, 'restarted containers and kubelets', restarts.length);

    const last = await servedCertificate('cp1', 6443);
    expect(Date.now() - endOf(first)).toBeGreaterThan(LIFETIME * 1000);
    expect([last.validFrom, last.subjectAltName]).toEqual([first.validFrom, first.subjectAltName]);
    expect(last.publicKey.equals(first.publicKey)).toBe(true);
    await expectWork('after-three-lifetimes');
    expect(seen.failed).toEqual([]);
    expect(restarts).toEqual([]);
  });

  test('it returns after all its machines were off until the certificates have expired', async () => {
    // a timer may still run before the power fails
    const end = Math.max(await lastEnd(), Date.now() + LIFETIME * 1000) + 15_000;
    await rig('kill', ...NAMES);
    await delay(end - Date.now());

    const began = Date.now();
    await rig('start', ...NAMES);
    await expectWork('after-the-pause');
    figure(
      SCENARIO,
      'from power-on with expired certificates until all components work',
      (Date.now() - began) / 1000,
      's',
    );
  });

  test('`status` reports no drift, and then `apply` and a rotation of all CAs work', async () => {
    const { nodes } = JSON.parse((await bootstrap('status', '-o', 'json')).stdout);
    expect(nodes.map(({ drift }: { drift: unknown }) => drift)).toEqual([[], [], []]);

    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('certs', 'rotate-ca', 'all', '--apply', '--restart-workloads', '--yes'));
    const etcdCa = readFileSync(join(CLUSTER, 'pki/etcd/ca.crt'), 'utf8');
    expect(isSignedBy(await servedCertificate('cp1', 2380), etcdCa)).toBe(true);
    // the service signs with the new keys
    for (const node of NAMES) await inHost(node, 'systemctl start bootstrap-extend');
    await expectWork('after-the-rotation');
  });

  test('`status` reports a timer that fails, and turning the field off deletes the keys', async () => {
    await inHost('cp2', 'mv /usr/bin/openssl /root/ && ! systemctl start bootstrap-extend');
    expect((await bootstrap('status')).stdout).toMatch(/cannot extend its\s+certificates/);
    await inHost('cp2', 'mv /root/openssl /usr/bin/ && systemctl start bootstrap-extend.timer bootstrap-extend');
    expect((await bootstrap('status')).stdout).not.toContain('cannot extend');

    edit({ 'spec.pki': undefined, 'spec.controllerManager.extraArgs.cluster-signing-duration': undefined });
    must(await bootstrap('apply', '--yes'));
    const keys = 'find /etc/kubernetes /var/lib/bootstrap -name front-proxy-ca.key -o -path "*/etcd/ca.key"';
    for (const node of NAMES)
      expect(await inHost(node, `${keys}; systemctl is-active bootstrap-extend.timer || :`), node).toBe('inactive\n');
    await waitUntilHealthy();
  });
});
