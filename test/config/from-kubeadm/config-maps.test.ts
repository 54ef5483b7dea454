import { describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { convertChecked } from './convert-checked.ts';

const CLUSTER = `apiServer:
  certSANs: [api.example.com]
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
networking:
  podSubnet: 10.244.0.0/16
`;
const PROXY = 'apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\n';
const KUBELET = 'apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 200\n';

/** As `kubectl get -o yaml` prints it. */
const configMap = (name: string, data: Readonly<Record<string, string>>) => ({
  apiVersion: 'v1',
  data,
  kind: 'ConfigMap',
  metadata: { name, namespace: 'kube-system' },
});
const kubeadmConfig = configMap('kubeadm-config', { ClusterConfiguration: CLUSTER });

const convert = (text: string) =>
  convertChecked({ file: 'cm.yaml', text, extraNodes: [{ name: 'cp1', addresses: ['10.0.0.11'] }] });
const specOf = (text: string) => (parse(convert(text).text) as { spec: Record<string, unknown> }).spec;

function diagnostics(text: string): readonly string[] {
  try {
    convert(text);
  } catch (error) {
    if (error instanceof BootstrapError) return error.diagnostics.map(describeDiagnostic);
    throw error;
  }
  return [];
}

describe('the ConfigMap kubeadm-config', () => {
  it.each([
    ['yaml', stringify(kubeadmConfig)],
    ['json', JSON.stringify(kubeadmConfig, null, 4)],
  ])('is read as kubectl prints it with -o %s', (_, text) => {
    expect(specOf(text)).toMatchObject({
      apiServer: { certSANs: ['api.example.com'] },
      networking: { podSubnet: '10.244.0.0/16' },
    });
  });

  it('errors are reported at their lines in the embedded configuration', () => {
    const wrong = { ...kubeadmConfig, data: { ClusterConfiguration: CLUSTER.replace('10.244.0.0/16', '10.244.0.0') } };
    expect(diagnostics(stringify(wrong))).toEqual([
      'cm.yaml (data.ClusterConfiguration):6:14: networking.podSubnet: "10.244.0.0" is not an IP network such as 10.96.0.0/12',
    ]);
  });

  it('is read together with those of the kubelet and kube-proxy from one kubectl output', () => {
    const items = [
      kubeadmConfig,
      configMap('kubelet-config', { kubelet: KUBELET }),
      configMap('kube-proxy', { 'config.conf': PROXY, 'kubeconfig.conf': 'apiVersion: v1\nkind: Config\n' }),
    ];
    expect(specOf(stringify({ apiVersion: 'v1', items, kind: 'List' }))).toMatchObject({
      kubelet: { config: { maxPods: 200 } },
      proxy: { config: { mode: 'ipvs' } },
    });
  });
});
