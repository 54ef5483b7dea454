import { describe, expect, test } from 'vitest';
import { clusterOf, diagnosticsOf, file, THREE } from '../../support/spec.ts';

const HOST = '{name: node01, role: worker, addresses: [10.0.0.21]}';
const hosts = (more = '', host = HOST) => file(`nodes:\n  - ${host}\n${more}`);

const FOUR = file(`${THREE}\n  - ${HOST}`);

describe('a host with "role: worker"', () => {
  test('is not a control-plane node, has no taint, and does not count as an etcd member', () => {
    expect(diagnosticsOf(FOUR)).toEqual([]);
    const { controlPlaneNodes: nodes, workers } = clusterOf(FOUR);
    expect(nodes.map(({ name, index }) => [name, index])).toEqual([
      ['cp1', 0],
      ['cp2', 1],
      ['cp3', 2],
    ]);
    expect(workers.map(({ name, index, taints }) => [name, index, taints])).toEqual([['node01', 3, []]]);
  });

  test('gets files for control-plane nodes only if they list it by name, and always those for every kubelet', () => {
    const more = `
files:
  - {path: /etc/kubernetes/encryption.yaml, content: "key", sensitive: true}
  - {path: /etc/motd, content: "hello", nodes: [node01]}
patches:
  - {target: kubeletconfiguration, patch: {maxPods: 50}}
  - {target: kube-apiserver, patch: {metadata: {labels: {a: b}}}}
staticPods:
  - {manifest: {kind: Pod}}`;
    const { controlPlaneNodes: nodes, workers } = clusterOf(file(`${THREE}\n  - ${HOST}${more}`));
    const [host] = workers;
    expect(host?.files.map(({ path }) => path)).toEqual(['/etc/motd']);
    expect(nodes[0]?.files.map(({ path }) => path)).toEqual(['/etc/kubernetes/encryption.yaml']);
    expect(host?.patches.map(({ target }) => target)).toEqual(['kubeletconfiguration']);
    expect(host?.staticPods).toHaveLength(1);
  });

  test('can exist without control-plane nodes', () => {
    expect(diagnosticsOf(hosts())).toEqual([]);
    expect(clusterOf(hosts('files: [{path: /etc/motd, content: "hello"}]')).workers[0]?.files).toHaveLength(1);
  });

  test('rejects settings of control plane components', () => {
    const host = '{name: node01, role: worker, addresses: [10.0.0.21], apiServer: {bindPort: 7443}}';
    expect(diagnosticsOf(hosts('', host))).toEqual([
      expect.stringMatching(/spec\.nodes\[0\]\.apiServer: has no effect: a node with "role: worker" runs no/),
    ]);
    expect(diagnosticsOf(hosts('controlPlaneEndpoint: api.example.com'))).toEqual([
      expect.stringMatching(/spec\.controlPlaneEndpoint: has no effect: all nodes have "role: worker"/),
    ]);
  });

  test('can be the only node on which a pod is stopped', () => {
    const { controlPlaneNodes: nodes, workers } = clusterOf(
      file(`${THREE}\n  - ${HOST}\nstaticPods:\n  - {manifest: {kind: Pod}, stopped: [node01]}`),
    );
    expect(nodes.map(({ staticPods }) => staticPods[0]?.isStopped)).toEqual([false, false, false]);
    expect(workers.map(({ staticPods }) => staticPods[0]?.isStopped)).toEqual([true]);
  });
});
