import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { textAt } from '../../world/json.ts';

// @module-tag slow: 60 s
const PROXY = '/api/v1/namespaces/kube-system/configmaps/kube-proxy';
const OWN = 'https://127.0.0.1:7445';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster with a worker',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const apply = () => run(given().dir, ['apply', '--yes'], { status: 0 }).stderr;
    const servers = async () => {
      const { body } = await given().api('cp1').request(PROXY);
      const [, kubeProxy] = /server: "?(https:[^\s"]+)/.exec(textAt(body, 'data', 'kubeconfig.conf')) ?? [];
      const [, kubelet] =
        /server: "?(https:[^\s"]+)/.exec(given().node('w1').read('/etc/kubernetes/kubelet.conf') ?? '') ?? [];
      return { kubeProxy, kubelet };
    };

    test('installs a local load balancer on each node before clients are switched to it', async () => {
      await given().host('w1');
      given().clusterFile();
      apply();
      const before = await servers();
      expect(before.kubelet).toBe(before.kubeProxy);
      given().clusterFile({ loadBalancer: { type: 'local' } });
      const output = apply();
      expect(await servers()).toEqual({ kubeProxy: OWN, kubelet: OWN });
      expect(output.lastIndexOf('w1'), output).toBeLessThan(output.lastIndexOf('ConfigMap kube-system/kube-proxy'));
      expect(run(given().dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('returns to a shared load balancer', async () => {
      given().clusterFile();
      apply();
      const after = await servers();
      expect(after.kubelet).toBe(`https://localhost:${given().endpointPort}`);
      expect(after.kubeProxy).toBe(after.kubelet);
      expect(given().node('w1').read('/etc/kubernetes/kubelet.conf') ?? '').not.toContain('7445');
    });

    test('does not switch clients to a load balancer that is down, even without SSH', async () => {
      given().clusterFile({ loadBalancer: { type: 'local' } });
      apply();
      given().endLoadBalancer();
      given().clusterFile();
      const { stderr } = run(given().dir, ['apply', '--objects', '--yes'], { status: 76 });
      expect(stderr).toContain(
        `no server responds at localhost:${given().endpointPort}, so clients are not switched to it`,
      );
      expect((await servers()).kubeProxy).toBe(OWN);
    });
  },
);
