// @module-tag slow: 25 s
import { spawnSync } from 'node:child_process';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('pools in a real API', { timeout: 180_000 }, () => {
  const settings = (maxPods: number, secret = 'hunter2') => ({
    // no test may connect to the made-up address of cp1
    ssh: { host: '127.0.0.1', port: 1, configFile: '/dev/null' },
    nodeGroups: {
      pool1: {
        kubelet: { config: { maxPods }, extraArgs: { 'node-labels': 'own=label' } },
        files: [{ path: '/etc/agent.conf', content: secret, sensitive: true }],
      },
    },
  });
  // no Node has such an address, so the API server connects to no kubelet outside of loopback
  const api = realApi({ spec: () => settings(50), flags: { 'kubelet-preferred-address-types': 'ExternalDNS' } });

  /** The labels with which a kubelet would register. */
  async function labelsInUserData(...options: readonly string[]) {
    await api.run(0, 'user-data', '--workers', 'pool1', '--readable', ...options);
    const flags = [...readFileSync(join(api.dir, 'user-data/pool1.yaml'), 'utf8').matchAll(/--node-labels=(\S+)/g)];
    expect(flags).toHaveLength(1);
    return Object.fromEntries((flags[0]?.[1] ?? '').split(',').map((label) => label.split('=')));
  }

  async function register(name: string, labels: object, downSince?: Date) {
    const ready = { type: 'Ready', status: downSince ? 'Unknown' : 'True', lastTransitionTime: downSince };
    const status = { conditions: [ready], nodeInfo: { kubeletVersion: 'v1.34.3' } };
    expect((await api.send('POST', '/api/v1/nodes', { metadata: { name, labels }, status })).status).toBe(201);
  }

  const json = (dir: string, ...args: readonly string[]) => JSON.parse(bootstrap(dir, ...args, '-o', 'json').stdout);
  const asReader = () => ['--kubeconfig', join(api.dir, 'ann.conf')];
  const asAdmin = ['--kubeconfig', 'admin.conf'];

  test('workers are current, also after a new token, new certificates and other options', async () => {
    await api.apply();
    await api.run(0, 'kubeconfig', 'ann', '--out', 'ann.conf');
    const labels = await labelsInUserData();
    expect(labels).toMatchObject({ own: 'label', 'bootstrap/pool': 'pool1' });
    await register('w1', labels);
    await register('old', {});

    const { token } = json(api.dir, 'user-data', '--workers', 'pool1');
    await api.send('DELETE', `/api/v1/namespaces/kube-system/secrets/bootstrap-token-${token.id}`);
    await api.run(0, 'certs', 'renew');
    expect(await labelsInUserData('--provider', 'hetzner', '--compress', 'none')).toEqual(labels);

    expect(await api.plan(0)).not.toContain('pool1');
    expect(json(api.dir, 'nodes', 'list')).toMatchObject([
      { name: 'cp1', declared: true, pool: null, poolState: null },
      { name: 'old', declared: false, state: 'Ready', pool: null, poolState: 'unknown' },
      { name: 'w1', declared: false, state: 'Ready', pool: 'pool1', poolState: 'current', reasons: [] },
    ]);
  });

  test('`user-data --set` warns that its workers will be outdated', async () => {
    const output = await api.run(0, 'user-data', '--workers', 'pool1', '--set', 'spec.kubelet.config.podPidsLimit=999');
    expect(output).toContain('will count as outdated (kubelet settings)');
    expect(await api.run(0, 'user-data', '--workers', 'pool1')).not.toContain('count as outdated');
  });

  test('a changed secret is found with the keys, and is not checked without them', () => {
    api.setSpec(settings(50, 'hunter3'));
    expect(json(api.dir, 'status', ...asAdmin).pools).toMatchObject([{ outdated: 1, reasons: ['secrets'] }]);

    const { pools, notSeen } = json(api.dir, 'status', ...asReader());
    expect(pools).toMatchObject([{ outdated: 0 }]);
    expect(notSeen.join()).toContain('secret files of pool1');
  });

  test('a change is left behind by `apply` and `plan`, and is seen in a clone without pki/', async () => {
    api.setSpec(settings(60));
    const advice = /1 outdated \(kubelet settings\).*`bootstrap nodes replace --group pool1 --with PROGRAM/;
    expect(await api.apply()).toMatch(advice);
    expect(await api.plan(0)).toMatch(new RegExp(`${advice.source}.*nothing to do`));
    await register('w2', await labelsInUserData());

    const clone = emptyDir();
    cpSync(join(api.dir, 'cluster.yaml'), join(clone, 'cluster.yaml'));
    await api.send('PATCH', '/api/v1/nodes/cp1/status', {
      status: { addresses: [{ type: 'InternalIP', address: '192.0.2.11' }] },
    });
    const expected = [{ name: 'pool1', workers: 2, ready: 2, outdated: 1, unknown: 0, reasons: ['kubelet'] }];
    expect(json(clone, 'status', ...asReader()).pools).toEqual(expected);
    expect(json(clone, 'plan', ...asReader()).pools).toEqual(expected);

    const { status, stdout } = bootstrap(clone, 'nodes', 'list', ...asReader());
    expect(status).toBe(0);
    expect(stdout).toMatch(/^w1 +worker .* Ready, pool pool1, outdated \(kubelet settings\)$/m);
    expect(stdout).toMatch(/^old .* Ready, not in cluster.yaml, settings unknown$/m);
    expect(stdout).toContain('pool1: 2 of 2 ready, 1 outdated (kubelet settings)');
  });

  test.runIf(needTool('kubectl'))('a dead Node is a problem that stops no change, until it is deleted', async () => {
    await register('dead', await labelsInUserData(), new Date(Date.now() - 3_600_000));
    const problemsOfDead = () =>
      json(api.dir, 'status', ...asAdmin).problems.filter(({ node }: { node: string }) => node === 'dead');
    const [problem] = problemsOfDead();
    expect(problem).toMatchObject({ severity: 'error', cause: 'unlisted-not-ready' });
    await api.apply();

    const command = /`(kubectl [^`]*delete node dead)`/.exec(problem.hint)?.[1] ?? 'false';
    const env = { ...process.env, KUBECACHEDIR: join(api.dir, '.cache') };
    expect(spawnSync('sh', ['-c', command], { cwd: api.dir, env })).toMatchObject({ status: 0 });
    expect(problemsOfDead()).toEqual([]);
  });

  test('encrypted keys give the same labels, and a reader needs none', async () => {
    const labels = await labelsInUserData();
    onTestFinished(() => void vi.unstubAllEnvs());
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
    await api.run(0, 'pki', 'encrypt');
    expect(await labelsInUserData()).toEqual(labels);

    vi.unstubAllEnvs();
    expect(json(api.dir, 'status', ...asReader()).pools).toMatchObject([{ workers: 2, outdated: 1 }]);
  });
});
