import { describe, expect, it } from 'vitest';
import { locate } from '../../../src/config/tree.ts';
import { minorFacts } from '../../../src/kubernetes/versions/facts.ts';
import { describeOrigin } from '../../../src/util/errors.ts';
import { clusterOf, diagnosticsOf, file } from '../../support/spec.ts';

const NODE = 'kubernetesVersion: v1.36.2\nnodes: [{name: cp1, addresses: [10.0.0.11]}]\n';

describe('spec.dns and spec.proxy', () => {
  it('default to the values of kubeadm, with the rule as their origin', () => {
    const cluster = clusterOf(file(`${NODE}imageRepository: r.example.com`));
    expect(cluster.dns).toEqual({
      disabled: false,
      imageRepository: 'r.example.com',
      imageTag: minorFacts(36).coreDnsTag,
    });
    expect(cluster.proxy).toEqual({ disabled: false, config: {} });
    const { origin } = locate(cluster.spec, ['dns', 'imageTag']);
    expect(origin).toEqual({
      kind: 'default',
      rule: 'a patch release of the CoreDNS version that kubeadm uses for this Kubernetes minor version',
    });
    expect(describeOrigin(origin)).toBe('default');
  });

  it('use the given values', () => {
    const { dns, proxy } = clusterOf(
      file(
        `${NODE}dns: {disabled: true, imageTag: v1.0.0}\nproxy: {disabled: true, config: {mode: ipvs, clusterCIDR: null}}`,
      ),
    );
    expect(dns).toEqual({ disabled: true, imageRepository: 'registry.k8s.io', imageTag: 'v1.0.0' });
    expect(proxy).toEqual({ disabled: true, config: { mode: 'ipvs', clusterCIDR: null } });
  });

  it.each([
    ['dns: {imageTag: "a b"}', 'spec.dns.imageTag: "a b" is not'],
    ['dns: {replicas: 3}', 'spec.dns.replicas: unknown field'],
    ['proxy: {config: {mode: 5}}', 'spec.proxy.config.mode: 5 is not a string; write "5" in quotes'],
    ['proxy: {config: {mode: nftable}}', 'spec.proxy.config.mode: "nftable" is not allowed; did you mean "nftables"?'],
    ['proxy: {config: {mode: userspace}}', '"userspace" is not allowed; write iptables, ipvs or nftables'],
    ['proxy: {config: {detectLocalMode: nodeCIDR}}', 'did you mean "NodeCIDR"?'],
    ['proxy: {config: {bindAddress: "0.0.0.0:10249"}}', 'is not an IP address'],
    ['proxy: {config: {oomScoreAdj: -1001}}', 'is out of range (-1000 to 1000)'],
    ['proxy: {config: {conntrack: {min: -1}}}', 'is out of range (at least 0)'],
    ['proxy: {config: {mode: nftables, nftables: {masqueradeBit: 32}}}', 'is out of range (0 to 31)'],
    ['proxy: {config: {kind: X}}', 'spec.proxy.config.kind: is set by bootstrap; remove it'],
    ['proxy: {config: {ipvs: [1]}}', 'spec.proxy.config.ipvs: a list is not a map'],
    [
      'proxy: {config: {ipvs: {syncPeriod: soon}}}',
      'spec.proxy.config.ipvs.syncPeriod: "soon" is not a duration; write it like "1m30s" or "45s"',
    ],
    [
      'proxy: {config: {ipvs: {strictArp: true}}}',
      'spec.proxy.config.ipvs.strictArp: KubeProxyConfiguration of 1.36 has no field "strictArp"; did you mean "strictARP"?',
    ],
  ])('rejects %s', (text, expected) => {
    const diagnostics = diagnosticsOf(file(NODE + text));
    expect(diagnostics).toHaveLength(1);
    expect(diagnostics[0]).toContain(expected);
  });
});

describe('component settings of a node', () => {
  it('do not change the cluster-wide ones', () => {
    const { common, controlPlaneNodes: nodes } = clusterOf(
      file(
        'nodes: [{name: cp1, addresses: [10.0.0.11], kubelet: {config: {maxPods: 9}}, apiServer: {bindPort: 7443}}]\nkubelet: {config: {podPidsLimit: 100}}',
      ),
    );
    expect(common.kubelet.config).toEqual({ podPidsLimit: 100 });
    expect(common.apiServer.bindPort).toBe(6443);
    expect(nodes[0]?.kubelet.config).toEqual({ podPidsLimit: 100, maxPods: 9 });
  });
});
