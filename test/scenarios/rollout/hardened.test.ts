import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { listAt, textAt } from '../../world/json.ts';

// @module-tag slow: 40 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'the profile hardened in a running cluster',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const apply = () => run(given().dir, ['apply', '--yes'], { status: 0 });
    const failing = (...args: readonly string[]) => {
      const { stdout, status } = run(given().dir, ['audit', ...args]);
      const ids = [...stdout.matchAll(/^fail +(\S+)/gm)].map(([, id]) => id);
      expect(status).toBe(ids.length ? 2 : 0);
      return ids;
    };

    test('can be added and removed like any other change', () => {
      given().clusterFile({});
      apply();
      const before = failing();
      const all = (...args: readonly string[]) =>
        parsed(run(given().dir, ['audit', '-o', 'json', ...args], { status: 2 }));
      expect(all('--live')).toEqual(all());

      given().clusterFile({ profiles: ['hardened'] });
      expect(failing('--live')).toEqual(before);
      const plan = run(given().dir, ['plan'], { status: 2 }).stdout;
      expect(plan).toMatch(/restarts: .*etcd/);
      apply();
      // the nodes of a world may not give etcd's data away; test/e2e/security/hardened.test.ts has real ones
      expect([failing('--live'), failing()]).toEqual([['1.1.12'], []]);
      expect(apply().stdout).toMatch(/^nothing to do/);

      given().clusterFile({});
      apply();
      expect(failing('--live')).toEqual(before);
      expect(() => readFileSync(join(given().node('cp1').root, 'etc/kubernetes/policy/audit.yaml'))).toThrow('ENOENT');
    });

    test('--live finds manual changes and files on the node and in the cluster', async () => {
      const { root } = given().node('cp1');
      chmodSync(join(root, 'etc/kubernetes/scheduler.conf'), 0o644);
      mkdirSync(join(root, 'etc/cni/net.d'), { recursive: true });
      writeFileSync(join(root, 'etc/cni/net.d/10-own.conflist'), '{}', { mode: 0o644 });
      mkdirSync(join(root, 'etc/kubernetes/pki/own/deep'), { recursive: true });
      writeFileSync(join(root, 'etc/kubernetes/pki/own/deep/a.key'), '', { mode: 0o644 });
      const dropIn =
        'ExecStart=\nExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml --read-only-port=10255\n';
      writeFileSync(join(root, 'etc/systemd/system/kubelet.service.d/99-own.conf'), `[Service]\n${dropIn}`);
      const answer = await given()
        .api()
        .request('/api/v1/namespaces/kube-system/configmaps/kube-proxy', {
          method: 'PATCH',
          type: 'application/merge-patch+json',
          body: { data: { 'config.conf': 'metricsBindAddress: 0.0.0.0\n' } },
        });
      expect(answer.status).toBe(200);
      const { stdout } = run(given().dir, ['audit', '--live'], { status: 2 });
      expect(stdout).toContain(`fail    1.1.15  mode of scheduler.conf
        found   mode 0644: /etc/kubernetes/scheduler.conf
        desired mode 0600: /etc/kubernetes/scheduler.conf
        to pass \`bootstrap apply\` fixes this\n`);
      expect(stdout).toMatch(/^warn +1\.1\.9 .*\n +found +mode 0644: \/etc\/cni\/net\.d\/10-own\.conflist$/m);
      expect(stdout).toMatch(
        /^warn +1\.1\.21 .*\n +found +mode 0644: \/etc\/kubernetes\/pki\/own\/deep\/a\.key\n.*\n +to pass set its mode to 0600 or stricter$/m,
      );
      expect(stdout).toMatch(
        /^warn +4\.2\.4 .*\n +found +--read-only-port=10255\n.*\n +to pass remove the files from/m,
      );
      expect(stdout).toMatch(/^fail +4\.3\.1 .*\n +found +metricsBindAddress: 0\.0\.0\.0$/m);
    });

    test('--live fails if a node lacks a setting, and shows no setting as the cause of manual changes', () => {
      const manifests = join(given().node('cp1').root, 'etc/kubernetes/manifests');
      rmSync(join(manifests, 'kube-scheduler.yaml'));
      const file = join(manifests, 'kube-controller-manager.yaml');
      const text = readFileSync(file, 'utf8');
      writeFileSync(
        file,
        text.replace('use-service-account-credentials=true', 'use-service-account-credentials=false'),
      );
      const { stdout } = run(given().dir, ['audit', '--live'], { status: 2 });
      expect(stdout).toMatch(/^fail +1\.4\.2 .*\n +found +kube-scheduler does not run here$/m);
      expect(stdout).toContain(`fail    1.3.3   kube-controller-manager: separate credentials per controller
        found   --use-service-account-credentials=false
        desired --use-service-account-credentials=true
        to pass \`bootstrap apply\` fixes this\n`);
      // a node that has nothing yet passes nothing
      for (const name of readdirSync(manifests)) rmSync(join(manifests, name));
      const checks = listAt(parsed(run(given().dir, ['audit', '--live', '-o', 'json'], { status: 2 })), 'checks');
      expect(new Set(checks.map((check) => textAt(check, 'id'))).size).toBe(97);
    });
  },
);
