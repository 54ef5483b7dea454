import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { begin, parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, type JsonMap, listAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 15 s
const CRASHING: JsonMap = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'coredns-1', namespace: 'kube-system', labels: { 'k8s-app': 'kube-dns' } },
  spec: { nodeName: 'cp1' },
  status: {
    phase: 'Running',
    containerStatuses: [
      {
        name: 'coredns',
        restartCount: 4,
        state: { waiting: { reason: 'ErrImagePull', message: 'coredns: not found' } },
      },
    ],
  },
};

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster is healthy only if its pods can use it',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);

    test('the first apply waits for the pod network, and the next apply resumes waiting', async () => {
      const { dir, node, api } = given();
      node('cp1').breakNetwork('dns');
      const first = begin(dir, ['apply', '--yes']);
      await eventually('it waits', () => first.said().includes('CoreDNS: it has no pods'), 120);
      first.signal('SIGINT');
      expect((await first.ended).status).toBe(130);
      const { stderr } = run(dir, ['apply', '--yes', '--timeout', '1s'], { status: 1 });
      expect(stderr).toMatch(
        /the control plane of kubernetes runs, but pods cannot use the cluster: 1 problem\n {2}CoreDNS: /,
      );
      expect(stderr).toContain('run `bootstrap apply` again');
      await api().request('/api/v1/namespaces/kube-system/pods', { method: 'POST', body: CRASHING });
      const second = begin(dir, ['apply', '--yes']);
      await eventually('it waits', () => second.said().includes('CoreDNS: ErrImagePull: coredns: not found'), 120);
      node('cp1').breakNetwork();
      await api().request('/api/v1/namespaces/kube-system/pods/coredns-1', { method: 'DELETE' });
      expect((await second.ended).status).toBe(0);
      expect(run(dir, ['apply', '--yes'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('status reports the layer that does not work', () => {
      const { dir, node } = given();
      expect(run(dir, ['status'], { status: 0 }).stdout).toMatch(/\nNo problems found\.\n$/);
      node('cp1').breakNetwork('api', 'dns');
      const status = parsed(run(dir, ['status', '-o', 'json'], { status: 2 }));
      expect(listAt(status, 'podNetwork')).toEqual([{ node: 'cp1', clusterDNS: false, apiService: false, pods: {} }]);
      expect(listAt(status, 'problems').map((problem) => at(problem, 'code'))).toContain('service-network');
      node('cp1').breakNetwork();
    });
  },
);
