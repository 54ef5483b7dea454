import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { KubeadmInput } from '../../../src/config/from-kubeadm/convert.ts';
import { DEFAULT_VERSION } from '../../../src/kubernetes/versions/version.ts';
import { describeOrigin } from '../../../src/util/errors.ts';
import { convertChecked } from './convert-checked.ts';

const INIT = `
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: cp1}
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
`;

function convert(text: string, options: Partial<KubeadmInput> = {}) {
  const conversion = convertChecked({ file: 'kubeadm.yaml', text, ...options });
  const file = parse(conversion.text) as {
    metadata?: Record<string, unknown>;
    spec: Record<string, Record<string, unknown>>;
  };
  const left = conversion.notCarried.map(({ at, message }) => `${describeOrigin(at.origin)}: ${at.path}: ${message}`);
  return { ...conversion, ...file, left };
}

const cluster = (fields: string, version = 'v1beta4', options: Partial<KubeadmInput> = {}) =>
  convert(`apiVersion: kubeadm.k8s.io/${version}\nkind: ClusterConfiguration\n${fields}${INIT}`, options);

describe('keys', () => {
  it('default to RSA-2048, also for service accounts: kubeadm’s default differs from bootstrap’s', () => {
    expect(cluster('').spec['pki']).toEqual({ algorithm: 'RSA-2048', serviceAccountAlgorithm: 'RSA-2048' });
    expect(convert(INIT).spec['pki']).toEqual({ algorithm: 'RSA-2048', serviceAccountAlgorithm: 'RSA-2048' });
  });

  it('use encryptionAlgorithm', () => {
    const { spec } = cluster(
      'encryptionAlgorithm: ECDSA-P384\ncertificateValidityPeriod: 720h\ncaCertificateValidityPeriod: 9000h',
    );
    expect(spec['pki']).toEqual({
      algorithm: 'ECDSA-P384',
      serviceAccountAlgorithm: 'ECDSA-P384',
      certValidity: '720h',
      caValidity: '9000h',
    });
  });

  it('are ECDSA-P256 if the feature gate of v1beta3 is on', () => {
    expect(cluster('featureGates: {PublicKeysECDSA: true}', 'v1beta3').spec['pki']?.['algorithm']).toBe('ECDSA-P256');
  });

  it('follow the feature gate even if encryptionAlgorithm differs, like kubeadm', () => {
    const { spec, left } = cluster('featureGates: {PublicKeysECDSA: no}\nencryptionAlgorithm: ECDSA-P384');
    expect(spec['pki']?.['algorithm']).toBe('RSA-2048');
    expect(left).toEqual(['kubeadm.yaml:4:1: encryptionAlgorithm: the feature gate PublicKeysECDSA overrides it']);
  });
});

describe('the Kubernetes version', () => {
  it('gets a leading v', () => {
    expect(cluster('kubernetesVersion: 1.35.2').spec['kubernetesVersion']).toBe('v1.35.2');
  });

  it('is the default for an alias that needs the internet', () => {
    const { spec, left } = cluster('kubernetesVersion: stable-1');
    expect(spec['kubernetesVersion']).toBe(DEFAULT_VERSION);
    expect(left).toEqual([expect.stringContaining('kubernetesVersion: "stable-1" is an alias that kubeadm looks up')]);
  });

  it('has the minor version of an alias that contains one', () => {
    expect(cluster('kubernetesVersion: stable-1.34').spec['kubernetesVersion']).toMatch(/^v1\.34\.\d+$/);
    expect(() => cluster('kubernetesVersion: stable-1.29')).toThrow('1 error');
  });
});

describe('--set', () => {
  it('overrides an invalid value in the configuration, which is reported', () => {
    const sets = ['spec.kubernetesVersion=v1.36.2', 'spec.networking={podSubnet: 10.1.0.0/16}'];
    const { left } = cluster('kubernetesVersion: v1.22.0\nnetworking: {podSubnet: 5}', 'v1beta4', { sets });
    expect(left).toEqual([
      'kubeadm.yaml:3:1: kubernetesVersion: --set spec.kubernetesVersion=v1.36.2 is used instead',
      'kubeadm.yaml:4:14: networking.podSubnet: --set spec.networking={podSubnet: 10.1.0.0/16} is used instead',
    ]);
  });

  it('removes the comment on a default that it replaces', () => {
    const { text } = cluster('', 'v1beta4', { sets: ['spec.pki.algorithm=ECDSA-P256'] });
    expect(text).not.toContain('the default of bootstrap is ECDSA-P256');
  });

  it('supplies missing values', () => {
    const nodes = [1, 2, 3].map((i) => `{name: cp${i}, addresses: [10.0.0.${i}]}`);
    const sets = [`spec.nodes=[${nodes.join(', ')}]`, 'spec.controlPlaneEndpoint=api:6443'];
    const text = 'apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration';
    expect(convert(text, { sets }).left).toEqual([]);
  });
});

describe('skipped phases', () => {
  const init = (phases: string) => convert(`${INIT}skipPhases: [${phases}]`);

  it.each([
    ['addon/kube-proxy', { proxy: { disabled: true } }],
    ['addon/coredns', { dns: { disabled: true } }],
    ['addon', { proxy: { disabled: true }, dns: { disabled: true } }],
  ])('if %s is skipped, bootstrap does not install the addon either', (phase, expected) => {
    expect(init(phase).spec).toMatchObject(expected);
    expect(init(phase).left).toEqual([]);
  });

  it('remove all taints of a node if they include the tainting phase', () => {
    const nodeRegistration = 'nodeRegistration: {name: cp1, taints: [{key: a, effect: NoExecute}]}';
    const given = convert(
      `${INIT.replace('nodeRegistration: {name: cp1}', nodeRegistration)}skipPhases: [mark-control-plane]`,
    );
    expect(given.spec['nodes']).toEqual([{ name: 'cp1', addresses: ['10.0.0.11'], taints: [] }]);
  });

  it('are reported if bootstrap has no counterpart', () => {
    expect(init('preflight, addon/kube-proxy').left).toEqual([
      "kubeadm.yaml:7:14: skipPhases[0]: bootstrap has none of kubeadm's phases",
    ]);
  });
});

describe('a ClusterConfiguration without other documents', () => {
  const text = 'apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n';
  const extraNodes = [{ name: 'cp1', addresses: ['10.0.0.11'] }];

  it('gets a warning, because it does not show whether kube-proxy was skipped, as for Cilium', () => {
    expect(convert(text, { extraNodes }).warnings.map(({ hint }) => hint)).toEqual([
      'if the cluster runs without kube-proxy, pass --set spec.proxy.disabled=true',
    ]);
    const sets = ['spec.proxy.disabled=true'];
    expect(convert(text, { extraNodes, sets }).warnings).toEqual([]);
    expect(convert(`${text}proxy: {disabled: true}`, { extraNodes }).warnings).toEqual([]);
  });
});

it('the dockershim socket of old configurations is replaced by the containerd socket', () => {
  const { spec } = convert(INIT.replace('{name: cp1}', '{name: cp1, criSocket: /var/run/dockershim.sock}'));
  expect(spec['kubelet']).toBeUndefined();
});

it('v1beta2 is supported, with its own fields', () => {
  const { spec, left } = cluster(
    'dns: {type: CoreDNS}\nuseHyperKubeImage: false\nscheduler: {extraArgs: {v: "4"}}\ndiscovery: {}',
    'v1beta2',
  );
  expect(spec['scheduler']).toEqual({ extraArgs: { v: '4' } });
  expect(left).toEqual(['kubeadm.yaml:6:1: discovery: is not a field of ClusterConfiguration']);
});

describe('the endpoint', () => {
  it.each([
    ['api.example.com', 7443, 'api.example.com:7443'],
    ['api.example.com', 6443, 'api.example.com'],
    ['api.example.com:8443', 7443, 'api.example.com:8443'],
    ['"fd00::1"', 7443, '[fd00::1]:7443'],
  ])('%s with bindPort %i becomes %s: kubeadm adds the bindPort', (endpoint, port, expected) => {
    const text = `apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\ncontrolPlaneEndpoint: ${endpoint}${INIT.replace('.11}', `.11, bindPort: ${port}}`)}`;
    expect(convert(text).spec['controlPlaneEndpoint']).toBe(expected);
  });

  it('an endpoint and a cluster name from the command line override the configuration, and this is reported', () => {
    const { text, spec, metadata, left } = cluster('controlPlaneEndpoint: a:6443\nclusterName: old', 'v1beta4', {
      endpoint: 'b:6443',
      name: 'new',
    });
    expect(spec['controlPlaneEndpoint']).toBe('b:6443');
    expect(metadata).toEqual({ name: 'new' });
    expect(text.match(/^\w+/gm)).toEqual(['apiVersion', 'kind', 'metadata', 'spec']);
    expect(left).toEqual([
      'kubeadm.yaml:4:1: clusterName: --name new is used instead',
      'kubeadm.yaml:3:1: controlPlaneEndpoint: --endpoint b:6443 is used instead',
    ]);
  });
});

describe('flags', () => {
  it('repeated v1beta4 flags become lists in the same order', () => {
    const { spec } = cluster(
      'apiServer: {extraArgs: [{name: service-account-issuer, value: https://a}, {name: v, value: "4"}, {name: service-account-issuer, value: https://b}, {name: empty}]}',
    );
    expect(spec['apiServer']?.['extraArgs']).toEqual({
      'service-account-issuer': ['https://a', 'https://b'],
      v: '4',
      empty: '',
    });
  });

  it('v1beta3 flags are already a map', () => {
    expect(cluster('scheduler: {extraArgs: {v: "4", profiling: "false"}}', 'v1beta3').spec['scheduler']).toEqual({
      extraArgs: { v: '4', profiling: 'false' },
    });
  });

  it('keep strings that look like other types', () => {
    const values = [
      'true',
      '1.10',
      '0x1F',
      'yes',
      'null',
      '~',
      '1e3',
      '1_000',
      '12:30',
      '2030-01-01',
      '- a',
      'a: b',
      '#c',
      '*x',
      '{}',
      '\u2028',
      '\u00a0x',
      '\u1680',
      'a\nb',
      '=',
      '<<',
    ];
    const args = values.map((value, i) => ({ name: `f${i}`, value }));
    const { spec } = cluster(`scheduler: {extraArgs: ${JSON.stringify(args)}}`);
    expect(Object.values(spec['scheduler']?.['extraArgs'] ?? {})).toEqual(values);
  });
});

describe('the other fields', () => {
  it('keep volumes and variables, and report unknown fields in them', () => {
    const { spec, left } = cluster(
      'controllerManager:\n  extraVolumes: [{name: a, hostPath: /a, mountPath: /b, readOnly: yes, propagation: x}]\n  extraEnvs: [{name: A, value: "1"}, {name: B, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]',
    );
    expect(spec['controllerManager']).toEqual({
      extraVolumes: [{ name: 'a', hostPath: '/a', mountPath: '/b', readOnly: true }],
      extraEnvs: [
        { name: 'A', value: '1' },
        { name: 'B', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } },
      ],
    });
    expect(left).toEqual(['kubeadm.yaml:4:85: controllerManager.extraVolumes[0].propagation: is not a known field']);
  });

  it('have lowercase names if kubeadm converts them', () => {
    expect(cluster('apiServer: {certSANs: [API.Example.com, FD00::1]}').spec['apiServer']?.['certSANs']).toEqual([
      'api.example.com',
      'fd00::1',
    ]);
  });

  it('include the timeout under its old name', () => {
    expect(cluster('apiServer: {timeoutForControlPlane: 6m30s}', 'v1beta3').spec['timeouts']).toEqual({
      controlPlaneComponentHealthCheck: '6m30s',
    });
    expect(cluster('apiServer: {timeoutForControlPlane: 0s}', 'v1beta3').spec['timeouts']).toBeUndefined();
  });

  it('are ignored if they are null or empty', () => {
    const { spec, left } = cluster(
      'networking: {podSubnet: "", serviceSubnet: null}\ndns: {}\nproxy:\netcd: {local: null}\nscheduler: {extraArgs: []}',
    );
    expect(Object.keys(spec)).toEqual(['profiles', 'kubernetesVersion', 'nodes', 'pki']);
    expect(left).toEqual([]);
  });

  it.each([
    ['networkng: {}', 'networkng: is not a field of ClusterConfiguration; did you mean "networking"?'],
    ['nodeRegistration: {name: x}', 'nodeRegistration: is not a field of ClusterConfiguration'],
    [
      'scheduler: {Extraargs: []}',
      'scheduler.Extraargs: is not a field of ClusterConfiguration; did you mean "extraArgs"?',
    ],
    ['"__proto__": 1', '__proto__: is not a field of ClusterConfiguration'],
    ['constructor: {}', 'constructor: is not a field of ClusterConfiguration'],
    ['certificatesDir: /pki', 'certificatesDir: on the nodes, certificates are always under /etc/kubernetes/pki'],
    [
      'featureGates: {RootlessControlPlane: true}',
      'featureGates.RootlessControlPlane: the control plane runs as root; use spec.patches to change this',
    ],
  ])('are reported if they cannot be carried over: %s', (field, expected) => {
    expect(cluster(field).left).toEqual([expect.stringMatching(/^kubeadm\.yaml:3:\d+: /)]);
    expect(cluster(field).left[0]).toContain(expected);
  });

  it('are not carried over if they equal kubeadm’s defaults', () => {
    const { left } = cluster(
      'certificatesDir: /etc/kubernetes/pki\nfeatureGates: {NodeLocalCRISocket: true, RootlessControlPlane: false}',
    );
    expect(left).toEqual([]);
  });
});

describe('external etcd', () => {
  const external =
    'etcd: {external: {endpoints: [https://e1:2379], caFile: /etc/etcd/ca.crt, certFile: /etc/etcd/c.crt, keyFile: /etc/etcd/c.key}}';

  it('keeps its endpoints and files', () => {
    const { spec, left } = cluster(external);
    expect(spec['etcd']).toEqual({
      external: {
        endpoints: ['https://e1:2379'],
        caFile: '/etc/etcd/ca.crt',
        certFile: '/etc/etcd/c.crt',
        keyFile: '/etc/etcd/c.key',
      },
    });
    expect(left).toEqual([]);
    expect(spec['profiles']).toEqual(['single']);
  });

  it('selects its own profile for several control-plane nodes', () => {
    const { spec } = cluster(`${external}\ncontrolPlaneEndpoint: api:6443`, 'v1beta4', {
      extraNodes: [{ name: 'cp2', addresses: ['10.0.0.12'] }],
    });
    expect(spec['profiles']).toEqual(['ha-external-etcd']);
  });
});

describe('the generated cluster file', () => {
  it('shows its source and what is missing, without secrets', () => {
    const { text } = convert(
      `${INIT}certificateKey: ${'0f'.repeat(32)}\nbootstrapTokens: [{token: abcdef.0123456789abcdef}]`,
    );
    expect(text).toMatch(/^# Cluster file of `bootstrap`/m);
    expect(text).toContain('from kubeadm.yaml (kubeadm.k8s.io/v1beta4)');
    expect(text).toContain('#   kubeadm.yaml:8:1: bootstrapTokens: create tokens on the running cluster');
    expect(text).not.toMatch(/0f0f|abcdef/);
  });

  it('stays valid with special characters in the file name or in unknown fields', () => {
    const { text, spec } = convert(`${INIT}"a\\nspec: {nodes: []}\\n#": 1`, { file: 'x\nspec: {}\n' });
    expect(spec['nodes']).toHaveLength(1);
    expect(text.split('\n').filter((line) => line.startsWith('spec'))).toEqual(['spec:']);
  });

  it('uses kubeadm’s defaults, with a warning, if there is no ClusterConfiguration', () => {
    expect(convert(INIT).warnings.map(({ message }) => message)).toEqual([
      expect.stringContaining('no ClusterConfiguration'),
    ]);
    expect(cluster('').warnings).toEqual([]);
  });

  it('uses the profiles from the command line', () => {
    expect(cluster('', 'v1beta4', { profiles: ['single', 'rhel'] }).spec['profiles']).toEqual(['single', 'rhel']);
  });
});

it('a digest in the tag of an image is reported with the field for it', () => {
  const { spec, left } = cluster(`dns: {imageTag: "v1.14.2@sha256:${'7'.repeat(64)}"}`);
  expect(spec['dns']).toEqual({ imageTag: 'v1.14.2' });
  expect(left).toEqual([expect.stringMatching(/dns.imageTag: .*spec.images/)]);
});
