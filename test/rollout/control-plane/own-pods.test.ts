import { describe, expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import type { ManagedNode } from '../../../src/health/connect/managed-node.ts';
import type { NodeClient } from '../../../src/health/connect/node-client.ts';
import { makeNodeFiles } from '../../../src/node-files/node-files.ts';
import { liveObserver } from '../../../src/rollout/control-plane/live-observer.ts';
import { checkReadiness } from '../../../src/rollout/control-plane/readiness.ts';
import { fakeCluster } from '../../support/control-plane-fixtures.ts';

/** A control-plane node whose only pod is `default/static-web`, which is not ready. */
function controlPlaneNode(): {
  readonly asked: string[];
  readonly observer: ReturnType<typeof liveObserver>;
  readonly it: ManagedNode;
} {
  const [base] = fakeCluster(['cp1']).controlPlane;
  if (!base) throw new Error('no control-plane node');
  const asked: string[] = [];
  const api = {
    get: async (path: string) => {
      asked.push(path);
      if (path.endsWith('/proxy/pods')) return { items: [] };
      const status = { conditions: [{ type: 'Ready', status: 'False' }] };
      return { metadata: { annotations: {} }, spec: { nodeName: 'cp1' }, status };
    },
  } as unknown as ApiClient;
  const nodeClient = { node: 'cp1', learn: () => {}, api: async () => api } as unknown as NodeClient;
  const fileSet = makeNodeFiles(
    'cp1',
    [],
    [
      {
        path: '/etc/kubernetes/manifests/default_static-web.yaml',
        content: Buffer.from('metadata: {name: static-web}\n'),
        mode: 0o600,
        owner: 'root:root',
        sensitive: false,
        effect: { kind: 'manifest', pod: 'default/static-web' },
      },
    ],
  );
  const it: ManagedNode = {
    ...base,
    fileSet,
    agent: { ...base.agent, pods: async () => [], kubelet: async () => 'active' },
  };
  return { asked, observer: liveObserver(new Map([['cp1', nodeClient]]), ['cp1']), it };
}

describe("a user's pod that is not ready", () => {
  test('fails the readiness checks of the step that starts it', async () => {
    const { asked, observer, it } = controlPlaneNode();
    await observer.begin(it, { stops: [], changed: ['default/static-web'], heartbeat: false });
    const seen = checkReadiness(await observer.readiness(it));
    expect(seen).toEqual({
      kind: 'pending',
      pending: [{ component: 'default/static-web', code: 'starting', message: 'the pod is not ready yet' }],
    });
    expect(asked).toEqual(['/api/v1/namespaces/default/pods/static-web-cp1', '/api/v1/nodes/cp1/proxy/pods']);
  });

  test('does not fail a step that does not affect it', async () => {
    const { observer, it } = controlPlaneNode();
    await observer.begin(it, { stops: [], changed: ['etcd'], heartbeat: false });
    expect(checkReadiness(await observer.readiness(it))).toEqual({ kind: 'good' });
  });

  test('a removed pod is pending only until its mirror pod is deleted', async () => {
    const { asked, observer, it } = controlPlaneNode();
    await observer.begin(it, { stops: ['default/static-web-cp1'], changed: [], heartbeat: false });
    expect(checkReadiness(await observer.readiness(it))).toEqual({
      kind: 'pending',
      pending: [
        {
          component: 'default/static-web-cp1',
          code: 'lingering',
          message: 'the pod is still there, but its manifest is gone',
        },
      ],
    });
    expect(asked).toContain('/api/v1/namespaces/default/pods/static-web-cp1');
  });
});
