import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { convertChecked } from './convert-checked.ts';

const CLUSTER = `apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
networking: {podSubnet: 10.244.0.0/16}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: cp1}
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
`;

function convert(config: string): { readonly proxy: unknown; readonly left: readonly string[] } {
  const { text, notCarried } = convertChecked({ file: 'kubeadm.yaml', text: CLUSTER + config });
  const { spec } = parse(text) as { readonly spec: Readonly<Record<string, unknown>> };
  return { proxy: spec['proxy'], left: notCarried.map(({ at, message }) => `${at.path}: ${message}`) };
}

function diagnostics(config: string): readonly string[] {
  try {
    convert(config);
  } catch (error) {
    if (error instanceof BootstrapError) return error.diagnostics.map(describeDiagnostic);
    throw error;
  }
  return [];
}

describe('a KubeProxyConfiguration', () => {
  it('keeps values that differ from the defaults', () => {
    const given = 'mode: ipvs\nipvs: {strictARP: true, syncPeriod: 0s}\nconntrack: {maxPerCore: 0, min: null}\n';
    expect(
      convert(`${given}nodePortAddresses: [10.0.0.0/8]\noomScoreAdj: -999\niptables: {localhostNodePorts: false}`),
    ).toEqual({
      proxy: {
        config: {
          mode: 'ipvs',
          ipvs: { strictARP: true },
          conntrack: { maxPerCore: 0 },
          nodePortAddresses: ['10.0.0.0/8'],
          oomScoreAdj: -999,
          iptables: { localhostNodePorts: false },
        },
      },
      left: [],
    });
  });

  it('only the bind address is carried over from the output of `kubeadm config print`', () => {
    const printed = readFileSync(new URL('kubeadm-proxy-defaults.yaml', import.meta.url), 'utf8');
    expect(convert(printed)).toEqual({ proxy: { config: { bindAddress: '0.0.0.0' } }, left: [] });
  });

  it('is not carried over if it only repeats the pod subnet and the kubeconfig', () => {
    const { proxy, left } = convert(
      'clusterCIDR: 10.244.0.0/16\nclientConnection: {kubeconfig: /var/lib/kube-proxy/kubeconfig.conf, qps: 5}\n',
    );
    expect(proxy).toEqual({ config: { clientConnection: { qps: 5 } } });
    expect(left).toEqual([]);
  });

  it('unknown fields are reported with the most similar name', () => {
    expect(convert('mod: ipvs\n').left).toEqual([
      'mod: is not a known field of KubeProxyConfiguration; did you mean "mode"?',
    ]);
    expect(convert('conntrack: {mim: 1}\n').left[0]).toContain('did you mean "min"?');
  });

  it('values of the wrong type are rejected at their position', () => {
    expect(diagnostics('mode: 5\nipvs: x\nconfigSyncPeriod: soon\nnodePortAddresses: 10.0.0.0/8\n')).toEqual([
      'kubeadm.yaml:12:7: mode: 5 is not a string; write "5" in quotes',
      'kubeadm.yaml:13:7: ipvs: "x" is not a map',
      'kubeadm.yaml:14:19: configSyncPeriod: "soon" is not a duration; write it like "1m30s" or "45s"',
      'kubeadm.yaml:15:20: nodePortAddresses: "10.0.0.0/8" is not a list',
    ]);
  });
});
