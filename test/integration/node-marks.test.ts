// @module-tag slow: 20 s
import { describe, expect, test } from 'vitest';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

const NODES = '/api/v1/nodes';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('labels and taints', { timeout: 180_000 }, () => {
  // without a controller, nothing would remove the taint `not-ready`
  const api = realApi({ flags: { 'disable-admission-plugins': 'TaintNodesByCondition' } });
  const setNodes = (ofWorker: object, ofControlPlane: object = {}) =>
    api.setSpec({
      nodes: [
        { name: 'cp1', addresses: ['192.0.2.11'], taints: [], ...ofControlPlane },
        { name: 'w1', role: 'worker', addresses: ['192.0.2.21'], ...ofWorker },
        // never registers
        { name: 'w2', role: 'worker', addresses: ['192.0.2.22'], labels: { rack: 'r2' } },
      ],
    });
  const marksOf = async (node: string) => {
    const { metadata, spec } = await api.get(`${NODES}/${node}`);
    return { labels: metadata.labels, taints: spec.taints };
  };
  const gpu = (value: string) => ({ key: 'example.com/gpu', value, effect: 'NoSchedule' });
  const OTHER = { key: 'maintenance', effect: 'NoSchedule' };
  const ROLE = { 'node-role.kubernetes.io/gpu': '' };

  test('a worker that has joined gets them, also labels that its kubelet must not set', async () => {
    await api.send('POST', NODES, { metadata: { name: 'w1', labels: { team: 'a' } }, spec: { taints: [OTHER] } });
    setNodes({ labels: { rack: 'r1', ...ROLE }, taints: [gpu('a')] });
    expect(await api.plan(2)).toMatch(/~ Node w1: .*\+ label rack=r1 .*\+ taint example.com\/gpu=a:NoSchedule/);
    await api.apply();
    expect(await marksOf('w1')).toEqual({ labels: { team: 'a', rack: 'r1', ...ROLE }, taints: [OTHER, gpu('a')] });
    await api.plan(0);
  });

  test('changed values replace the old ones', async () => {
    setNodes({ labels: { rack: 'r3', ...ROLE }, taints: [gpu('b')] });
    expect(await api.apply()).toContain('- label rack=r1 - taint example.com/gpu=a:NoSchedule + label rack=r3');
    expect(await marksOf('w1')).toEqual({ labels: { team: 'a', rack: 'r3', ...ROLE }, taints: [OTHER, gpu('b')] });
  });

  test('those that the cluster file no longer has are removed, unless another user has changed their value', async () => {
    await api.send('PATCH', `${NODES}/w1`, { metadata: { labels: { rack: 'mine' } } });
    setNodes({});
    await api.apply();
    expect(await marksOf('w1')).toEqual({ labels: { team: 'a', rack: 'mine' }, taints: [OTHER] });
    await api.plan(0);
  });

  test('those that a node already has are no change, and can be removed later', async () => {
    await api.send('PATCH', `${NODES}/cp1`, { metadata: { labels: { zone: 'a' } } });
    setNodes({ labels: { team: 'a' } }, { labels: { zone: 'a' } });
    expect(await api.apply()).toContain('nothing to do');
    setNodes({});
    await api.apply();
    expect((await marksOf('w1')).labels).toEqual({ rack: 'mine' });
    expect(Object.keys((await marksOf('cp1')).labels)).toEqual([
      'node-role.kubernetes.io/control-plane',
      'node.kubernetes.io/exclude-from-external-load-balancers',
    ]);
  });
});
