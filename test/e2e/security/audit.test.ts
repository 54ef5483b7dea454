import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NODE_ADDRESSES, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { HOME } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';

/** Directory with the program and its `cfg/`. */
const KUBE_BENCH = process.env['KUBE_BENCH'] ?? '/opt/kube-bench';

const SCENARIO = 'CIS benchmark';

interface KubeBenchResult {
  readonly Controls: readonly {
    readonly tests: readonly {
      readonly results: readonly { readonly test_number: string; readonly status: string }[];
    }[];
  }[];
}

interface AuditResult {
  readonly checks: readonly { readonly id: string; readonly verdict: string; readonly found: string }[];
}

const isManual = (verdict: string) => verdict === 'review' || verdict === 'none';
const passedIn = (results: ReadonlyMap<string, string>) =>
  [...results.values()].filter((status) => status === 'PASS').length;

describe('a hardened control-plane node', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    if (!existsSync(join(KUBE_BENCH, 'kube-bench')))
      throw new Error(`KUBE_BENCH: kube-bench not found in ${KUBE_BENCH}`);
    await newHosts();
    edit({
      'spec.profiles': ['ha', 'hardened'],
      'spec.encryption': { provider: 'secretbox' },
      // kube-bench checks the kubelet unit of the package if there is no other, and all users can read that one
      'spec.kubelet.installUnit': true,
      'spec.proxy.config': { conntrack: { maxPerCore: 0 } },
    });
    must(await bootstrap('apply', '--yes'));
  });

  test('has the same results in kube-bench and `audit --live`', async () => {
    await kubectl('-n', 'kube-system', 'rollout', 'status', 'daemonset/kube-proxy', '--timeout=120s');
    await rig('push', 'cp1', join(KUBE_BENCH, 'kube-bench'), '/root/kube-bench');
    await rig('push', 'cp1', join(KUBE_BENCH, 'cfg'), '/root/cfg');
    const run = '--config-dir /root/cfg run --benchmark cis-1.12 --targets master,controlplane,etcd,node --json';
    const text = await inHost('cp1', `chmod 755 /root/kube-bench; cd /root; ./kube-bench ${run}`);
    const benched = JSON.parse(text) as KubeBenchResult;
    const theirs = new Map(
      benched.Controls.flatMap(({ tests }) => tests.flatMap(({ results }) => results)).map(
        ({ test_number, status }) => [test_number, status] as const,
      ),
    );
    const ours = JSON.parse((await bootstrap('audit', '--live', '--node', 'cp1', '-o', 'json')).stdout) as AuditResult;
    // kube-bench does not read the AuthenticationConfiguration, and warns about any --hostname-override (docs/guides/hardening.md)
    const others = ['1.2.1', '4.2.7'];
    const differing = ours.checks.filter(
      ({ id, verdict }) => !isManual(verdict) && !others.includes(id) && theirs.get(id) !== verdict.toUpperCase(),
    );
    expect(differing).toEqual([]);
    figure(SCENARIO, 'checks passed by kube-bench', `${passedIn(theirs)} of ${theirs.size}`);
    expect([...theirs].filter(([, status]) => status === 'FAIL')).toEqual([]);
  });

  test('continues with a new file when its audit log is full', async () => {
    // the audit log contains complete RBAC objects, also those of dry runs
    const file = join(HOME, 'role.json');
    const resourceNames = Array.from({ length: 30_000 }, (_, i) => `an-object-with-a-long-name-${i}`);
    const rules = [{ apiGroups: [''], resources: ['configmaps'], verbs: ['get'], resourceNames }];
    const role = { apiVersion: 'rbac.authorization.k8s.io/v1', kind: 'ClusterRole', metadata: { name: 'e2e' }, rules };
    writeFileSync(file, JSON.stringify(role));
    const logs = async () => (await inHost('cp1', 'stat -c "%a %s %n" /var/log/kubernetes/audit/*')).trim().split('\n');
    for (let i = 0; i < 120 && (await logs()).length < 2; i += 1)
      await kubectl(
        '--server',
        `https://${NODE_ADDRESSES.cp1}:6443`,
        'create',
        '--dry-run=server',
        '-f',
        file,
        '-o',
        'name',
      );
    expect(await logs()).toEqual([
      expect.stringMatching(/^600 10\d{7} .*\/audit-\S+\.log$/),
      expect.stringMatching(/^600 \d{1,8} .*\/audit\.log$/),
    ]);
    await kubectl('--server', `https://${NODE_ADDRESSES.cp1}:6443`, 'get', 'configmaps', '-A');
    expect(await inHost('cp1', 'tail -n 20 /var/log/kubernetes/audit/audit.log')).toContain('"resource":"configmaps"');
  });
});
