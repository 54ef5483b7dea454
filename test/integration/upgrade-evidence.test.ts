import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { openApi } from '../../src/clients/api-client.ts';
import { readKubeconfig } from '../../src/directory/kubeconfig.ts';
import { readEvidence } from '../../src/health/checks/upgrade-evidence.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 15 s

const RBAC = '/apis/rbac.authorization.k8s.io/v1';
const IN_API = [
  'metricsReaders',
  'logReaders',
  'draDrivers',
  'flexVolumes',
  'pendingUserNamespaces',
  'envFiles',
  'windowsNodes',
] as const;

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('what the upgrade notes depend on', () => {
  const real = realApi({ flags: { 'feature-gates': 'EnvFiles=true' } });

  async function read(kinds: Parameters<typeof readEvidence>[0], inspected: readonly string[] = []) {
    const api = openApi(readKubeconfig(join(real.dir, 'super-admin.conf'), 'super-admin.conf'));
    const reports = new Map(inspected.map((node) => [node, new Set<string>()]));
    const inspect = async () => ({ reports, otherManifests: new Map() });
    return readEvidence(kinds, { api, inspect }).finally(() => api.close());
  }

  async function create(path: string, name: string, object: object) {
    const { status, body } = await real.send('POST', path, { metadata: { name }, ...object });
    expect(status, JSON.stringify(body)).toBe(201);
  }

  async function grant(name: string, rule: object) {
    await create(`${RBAC}/clusterroles`, name, { rules: [{ verbs: ['get'], ...rule }] });
    const roleRef = { kind: 'ClusterRole', name };
    await create(`${RBAC}/clusterrolebindings`, name, { roleRef, subjects: [{ kind: 'User', name: 'ann' }] });
  }

  test('is not in a new cluster', async () => {
    await real.apply();
    expect(await read(IN_API)).toEqual(Object.fromEntries(IN_API.map((kind) => [kind, []])));
  });

  test('is unknown while a Node was not inspected', async () => {
    expect(await read(['selinux'], ['cp1'])).toEqual({ selinux: [] });
    await create('/api/v1/nodes', 'pool-1', {});
    expect(await read(['selinux'], ['cp1'])).toEqual({ selinux: undefined });
  });

  test('is found in the objects of a cluster', async () => {
    await grant('prometheus', { nonResourceURLs: ['/metrics'] });
    await grant('support', { apiGroups: [''], resources: ['nodes/log'] });
    await create('/apis/resource.k8s.io/v1/resourceslices', 'gpus', {
      spec: { driver: 'gpu.example.com', nodeName: 'cp1', pool: { name: 'a', generation: 1, resourceSliceCount: 1 } },
    });
    await create('/api/v1/persistentvolumes', 'old', {
      spec: { capacity: { storage: '1Gi' }, accessModes: ['ReadWriteOnce'], flexVolume: { driver: 'example.com/a' } },
    });
    await create('/api/v1/nodes', 'win', { metadata: { name: 'win', labels: { 'kubernetes.io/os': 'windows' } } });

    const pods = '/api/v1/namespaces/default/pods';
    const container = { name: 'a', image: 'a:1' };
    const env = [{ name: 'A', valueFrom: { fileKeyRef: { volumeName: 'env', path: 'a.env', key: 'A' } } }];
    await real.send('POST', '/api/v1/namespaces/default/serviceaccounts', { metadata: { name: 'default' } });
    await create(pods, 'isolated', { spec: { nodeName: 'cp1', hostUsers: false, containers: [container] } });
    await create(pods, 'web', {
      spec: { containers: [{ ...container, env }], volumes: [{ name: 'env', emptyDir: {} }] },
    });

    expect(await read(IN_API)).toEqual({
      metricsReaders: ['prometheus'],
      logReaders: ['support'],
      draDrivers: ['gpu.example.com'],
      flexVolumes: ['old'],
      pendingUserNamespaces: ['default/isolated'],
      envFiles: ['default/web'],
      windowsNodes: ['win'],
    });
  });
});
