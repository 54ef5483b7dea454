import { describe, expect, it } from 'vitest';
import type { KubeadmInput } from '../../../src/config/from-kubeadm/convert.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { convertChecked } from './convert-checked.ts';

function diagnostics(text: string, options: Partial<KubeadmInput> = {}): readonly string[] {
  try {
    convertChecked({ file: 'k.yaml', text, ...options });
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    expect(error.code).toBe('cluster-file');
    return error.diagnostics.map(describeDiagnostic);
  }
  throw new Error('was accepted');
}

const CLUSTER = 'apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n';
const INIT =
  'apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\nnodeRegistration: {name: cp1}\nlocalAPIEndpoint: {advertiseAddress: 10.0.0.11}\n';
const both = (fields: string) => `${CLUSTER}${fields}\n---\n${INIT}`;

describe('a file that is not a kubeadm configuration', () => {
  it.each([
    ['', 'k.yaml:1:1: contains no ClusterConfiguration and no InitConfiguration'],
    ['---\n---\n', 'k.yaml:1:1: contains no ClusterConfiguration and no InitConfiguration'],
    ['a: [', 'k.yaml:1:5: not valid YAML'],
    ['a: 1\na: 2', 'k.yaml:2:1: duplicate key "a"'],
    ['just text', 'k.yaml:1:1: is not a map with apiVersion and kind'],
    ['a: 1', 'k.yaml:1:1: "apiVersion" is missing'],
    ['apiVersion: v1\nkind: [a]', 'k.yaml:2:7: kind: "kind" is missing'],
    [
      'apiVersion: kubeadm.k8s.io/v1beta1\nkind: ClusterConfiguration',
      'k.yaml:1:13: apiVersion: "kubeadm.k8s.io/v1beta1" is not kubeadm.k8s.io/v1beta2, kubeadm.k8s.io/v1beta3 or kubeadm.k8s.io/v1beta4; older versions: convert the file with `kubeadm config migrate`',
    ],
    ['apiVersion: kubeadm.k8s.io/v1\nkind: ClusterConfiguration', '"kubeadm.k8s.io/v1" is not kubeadm.k8s.io/v1beta2'],
    [
      'apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfig',
      'k.yaml:2:7: kind: "ClusterConfig" is not a kubeadm kind',
    ],
    ['apiVersion: kubeadm.k8s.io/v1beta4\nkind: constructor', '"constructor" is not a kubeadm kind'],
    ['apiVersion: v1\nkind: ConfigMap', '"ConfigMap" is not a kubeadm kind; supported: ClusterConfiguration, '],
    [
      'apiVersion: kubelet.config.k8s.io/v1\nkind: KubeletConfiguration',
      '"kubelet.config.k8s.io/v1" is not kubelet.config.k8s.io/v1beta1',
    ],
    [
      'apiVersion: kubeadm.k8s.io/v1beta4\nkind: JoinConfiguration\ncontrolPlane: {}',
      'contains no ClusterConfiguration',
    ],
  ])('is rejected: %j', (text, expected) => {
    expect(diagnostics(text)[0]).toContain(expected);
  });

  it('is rejected with all errors in its documents', () => {
    expect(diagnostics(`${INIT}---\n${INIT}---\nkind: X\napiVersion: y/v1\n---\nnothing\n`)).toEqual([
      'k.yaml:6:1: InitConfiguration: is a second InitConfiguration',
      expect.stringContaining('k.yaml:11:7: kind: "X" is not a kubeadm kind; supported: '),
      'k.yaml:14:1: is not a map with apiVersion and kind',
    ]);
  });
});

describe('an invalid value', () => {
  it.each([
    ['networking: [a]', '3:13: networking: must be a map'],
    ['networking: {podSubnet: 5}', '3:25: networking.podSubnet: "5" is not an IP network'],
    [
      'networking: {podSubnet: 10.0.0.0}',
      '3:25: networking.podSubnet: "10.0.0.0" is not an IP network such as 10.96.0.0/12',
    ],
    ['networking: {dnsDomain: [a]}', '3:25: networking.dnsDomain: must be a text, not a list'],
    ['kubernetesVersion: 1.36', '3:20: kubernetesVersion: "1.36" is not a full version: the patch number is missing'],
    ['kubernetesVersion: v1.12.0', 'Kubernetes 1.12 is not supported'],
    ['kubernetesVersion: soon', '"soon" is not a version'],
    ['apiServer: {extraArgs: v=4}', '3:24: apiServer.extraArgs: must be a map, not "v=4"'],
    [
      'apiServer: {extraArgs: [{value: "4"}, a]}',
      '3:25: apiServer.extraArgs[0]: must be a map with the name and value of a flag',
    ],
    [
      'apiServer: {extraVolumes: [{name: a, mountPath: b, readOnly: maybe}]}',
      '3:62: apiServer.extraVolumes[0].readOnly: must be true or false, not "maybe"',
    ],
    ['apiServer: {extraVolumes: [{name: a, mountPath: /b}]}', '"hostPath" is missing'],
    ['apiServer: {certSANs: [a, 5]}', '3:27: apiServer.certSANs[1]: "5" is neither an IP address nor a DNS name'],
    ['encryptionAlgorithm: RSA-1024', '3:22: encryptionAlgorithm: "RSA-1024" is not one of RSA-2048'],
    ['certificateValidityPeriod: 1y', '3:28: certificateValidityPeriod: "1y" is not a duration'],
    [
      'certificateValidityPeriod: 90000h',
      'certificates would be valid for 90000h, longer than the CA that signs them (87600h)',
    ],
    [
      'featureGates: {PublicKeysECDSA: perhaps}',
      '3:33: featureGates.PublicKeysECDSA: "perhaps" is not one of RSA-2048',
    ],
    ['etcd: {external: {}}', '"endpoints" is missing'],
    ['etcd: {local: {dataDir: /a}, external: {endpoints: ["http://e:2379"]}}', 'etcd is either local or external'],
    ['etcd: {local: {dataDir: var}}', '3:25: etcd.local.dataDir: "var" is not an absolute path'],
    ['dns: {disabled: 5}', '3:17: dns.disabled: must be true or false, not 5'],
    ['networking: {serviceSubnet: 10.0.0.0/16, podSubnet: 10.0.0.0/16}', 'networking.podSubnet: 10.0.0.0/16'],
  ])('is reported at its place in the kubeadm configuration: %s', (fields, expected) => {
    const all = diagnostics(both(fields));
    expect(all.join('\n')).toContain(expected);
    for (const diagnostic of all) expect(diagnostic).toMatch(/^k\.yaml:\d+:\d+: /);
  });

  it('is reported together with all others', () => {
    expect(diagnostics(both('networking: {podSubnet: x, dnsDomain: 5}\nimageRepository: "A B"'))).toHaveLength(3);
  });

  it('an invalid value from the command line is reported with its option', () => {
    expect(
      diagnostics(INIT, { endpoint: 'https://x', extraNodes: [{ name: 'cp1', addresses: ['10.0.0.999'] }] }),
    ).toEqual([
      '--endpoint https://x: "https://x" is a URL; write only host:port',
      '--node cp1=10.0.0.999: "10.0.0.999" is not an IP address',
    ]);
  });

  it('is not shown if it can be a secret', () => {
    const fields = 'apiServer: {extraEnvs: [{name: TOKEN, value: 12345678}], extraArgs: [{name: a, value: 87654321}]}';
    expect(diagnostics(both(fields)).join('\n')).not.toMatch(/12345678|87654321/);
    expect(diagnostics(`${INIT}certificateKey: 12345678\nnodeRegistrations: 1\ntimeouts: 3`).join('\n')).not.toContain(
      '12345678',
    );
  });
});

it('even numbers of nodes with local etcd are rejected', () => {
  const all = diagnostics(both('controlPlaneEndpoint: api:6443'), {
    extraNodes: [{ name: 'cp2', addresses: ['10.0.0.12'] }],
  });
  expect(all).toEqual([expect.stringContaining('2 control-plane nodes are 2 etcd members')]);
});
