import { describe, expect, it } from 'vitest';
import { explainKubeletField } from '../../../src/render/explain.ts';
import {
  clusterOf,
  containerOf,
  contextFor,
  diagnosticsOf,
  render,
  specOf,
  textOf,
} from '../../support/render-fixtures.ts';

/** Faults of control-plane nodes with `more`, without line and column. */
async function diagnostics(more: object, count = 1): Promise<readonly string[]> {
  return (await diagnosticsOf(specOf(count, more))).map((diagnostic) =>
    diagnostic.replace(/cluster\.yaml:\d+:\d+: /, ''),
  );
}

const args = (block: string, extraArgs: object) =>
  block === 'etcd' ? { etcd: { local: { extraArgs } } } : { [block]: { extraArgs } };

describe('a required control-plane flag', () => {
  it.each([
    ['apiServer', 'etcd-servers'],
    ['apiServer', 'service-account-issuer'],
    ['apiServer', 'service-account-key-file'],
    ['apiServer', 'service-account-signing-key-file'],
    ['apiServer', 'service-cluster-ip-range'],
    ['apiServer', 'tls-cert-file'],
    ['apiServer', 'client-ca-file'],
    ['apiServer', 'etcd-cafile'],
    ['controllerManager', 'kubeconfig'],
    ['scheduler', 'kubeconfig'],
    ['kubelet', 'config'],
    ['kubelet', 'kubeconfig'],
    ['etcd', 'name'],
    ['etcd', 'data-dir'],
    ['etcd', 'initial-advertise-peer-urls'],
    ['etcd', 'advertise-client-urls'],
    ['etcd', 'cert-file'],
    ['etcd', 'peer-key-file'],
    ['etcd', 'trusted-ca-file'],
  ])('cannot be removed from %s: --%s', async (block, flag) => {
    const path = `error spec.${block === 'etcd' ? 'etcd.local' : block}.extraArgs.${flag}`;
    const found = await diagnostics(args(block, { [flag]: null }));
    expect(found).toContainEqual(expect.stringContaining(`${path}: --${flag} is missing: `));
    if (block !== 'kubelet') {
      expect(await diagnostics(args(block, { [flag]: '' }))).toContainEqual(
        expect.stringContaining(`--${flag} is missing: `),
      );
    }
  });

  it('may be missing if another flag replaces it or the cluster does not need it', async () => {
    const signer = {
      extraArgs: {
        'service-account-key-file': null,
        'service-account-signing-key-file': null,
        'service-account-signing-endpoint': '@signer',
      },
    };
    expect((await diagnostics({ apiServer: signer })).join()).not.toContain('is missing');
    expect((await diagnostics(args('etcd', { 'initial-cluster': null }))).join()).not.toContain('is missing');
    expect((await diagnostics(args('etcd', { 'initial-cluster': null }), 3)).join()).toContain('its own cluster');
  });

  it('is reported at the patch that removes it', async () => {
    const patch = [{ op: 'replace', path: '/spec/containers/0/command', value: ['kube-scheduler'] }];
    const found = await diagnostics({
      patches: [
        { target: 'kube-scheduler', patch: { metadata: { labels: { a: 'b' } } } },
        { target: 'kube-scheduler', type: 'json', patch },
      ],
    });
    expect(found).toContainEqual(expect.stringContaining('error spec.patches[1].patch: --kubeconfig is missing'));
  });
});

describe('a flag that contradicts the cluster file', () => {
  it.each([
    ['apiServer', 'service-cluster-ip-range', '10.97.0.0/16', 'set spec.networking.serviceSubnet'],
    ['controllerManager', 'cluster-cidr', '10.10.0.0/16', 'set spec.networking.podSubnet'],
    ['controllerManager', 'service-cluster-ip-range', '10.97.0.0/16', 'set spec.networking.serviceSubnet'],
    ['etcd', 'initial-cluster', 'other=https://10.0.0.11:2380', 'has no member "cp1"'],
    ['etcd', 'initial-cluster', 'cp1=https://10.0.0.12:2380', 'with different URLs'],
    ['kubelet', 'config', '/etc/kubelet.yaml', 'set spec.kubelet.config'],
    ['kubelet', 'kubeconfig', '/etc/kubelet.conf', '/etc/kubernetes/kubelet.conf'],
    ['kubelet', 'hostname-override', 'other', 'system:node:cp1'],
  ])('is an error in %s: --%s=%s', async (block, flag, value, text) => {
    const found = (await diagnostics(args(block, { [flag]: value }))).filter((diagnostic) =>
      diagnostic.startsWith('error'),
    );
    expect(found).toHaveLength(1);
    expect(found[0]).toContain(text);
  });

  it('an equivalent or compatible value is accepted', async () => {
    const apiServer = {
      certSANs: ['10.9.9.9'],
      extraArgs: { 'service-cluster-ip-range': '10.96.0.1/12', 'advertise-address': '10.9.9.9' },
    };
    expect(
      await diagnostics({ apiServer, controllerManager: { extraArgs: { 'cluster-cidr': '10.244.1.0/16' } } }),
    ).toEqual([]);
    const own = { 'cluster-cidr': '10.10.0.0/16', 'allocate-node-cidrs': true };
    expect(await diagnostics({ networking: {}, controllerManager: { extraArgs: own } })).toEqual([]);
    expect(await diagnostics(args('etcd', { name: 'member-1' }))).toEqual([]);
  });

  it('giving several etcd members the same name is an error', async () => {
    expect((await diagnostics(args('etcd', { name: 'same' }), 3)).join()).toContain('every member needs a unique name');
  });

  it.each([
    ['kubelet', 'node-ip'],
    ['apiServer', 'advertise-address'],
  ])('an address that the node does not have causes a warning: %s --%s', async (block, flag) => {
    expect(await diagnostics(args(block, { [flag]: '10.0.0.99' }))).toEqual([
      expect.stringMatching(/^warning .*10\.0\.0\.99.* is not an address of the node/),
    ]);
  });

  it('a patch that advertises an address that is not in the certificate is an error', async () => {
    const patch = [{ op: 'add', path: '/spec/containers/0/command/-', value: '--advertise-address=10.0.0.99' }];
    expect(await diagnostics({ patches: [{ target: 'kube-apiserver', type: 'json', patch }] })).toContainEqual(
      expect.stringMatching(/^error .*10\.0\.0\.99 is not in the certificate/),
    );
  });
});

describe('volumes', () => {
  const volume = (block: string, value: object) =>
    diagnostics(
      block === 'etcd' ? { etcd: { local: { extraVolumes: [value] } } } : { [block]: { extraVolumes: [value] } },
    );

  it('a volume that replaces a built-in volume must contain the rendered files', async () => {
    expect(
      await volume('apiServer', { name: 'k8s-certs', hostPath: '/opt/pki', mountPath: '/etc/kubernetes/pki' }),
    ).toEqual([
      expect.stringMatching(/^error spec\.apiServer\.extraVolumes\[0\]: .*\/opt\/pki\/.* which is not rendered/),
    ]);
    expect(
      await volume('scheduler', {
        name: 'kubeconfig',
        hostPath: '/opt/x',
        mountPath: '/etc/kubernetes/scheduler.conf',
      }),
    ).toContainEqual(expect.stringMatching(/^error spec\.scheduler\.extraVolumes\[0\]/));
    expect(await volume('etcd', { name: 'etcd-data', hostPath: '/data', mountPath: '/var/lib/etcd' })).toEqual([
      expect.stringContaining('warning spec.etcd.local.extraVolumes[0]: etcd: its data would be in /data'),
    ]);
  });

  it.each(['/', '/usr', '/usr/local/bin'])('must not hide the executable of the component: %s', async (mountPath) => {
    expect(await volume('scheduler', { name: 'mine', hostPath: '/opt/x', mountPath })).toContainEqual(
      expect.stringMatching(/^error spec\.scheduler\.extraVolumes\[0\]: .* hides the program/),
    );
  });

  it('a volume that is mounted at a parent of the PKI directory causes a warning', async () => {
    expect(await volume('apiServer', { name: 'mine', hostPath: '/opt/x', mountPath: '/etc/kubernetes' })).toEqual([
      expect.stringMatching(
        /^warning spec\.apiServer\.extraVolumes\[0\]: .*\/etc\/kubernetes\/pki is mounted inside of it/,
      ),
    ]);
  });

  it('are never suggested for the root directory or a system directory', async () => {
    for (const file of ['/policy.yaml', '/etc/policy.yaml']) {
      const [found] = await diagnostics(args('apiServer', { 'audit-policy-file': file }));
      expect(found).toContain('move it to a separate directory, such as /etc/kubernetes/audit-policy-file');
    }
  });
});

describe('the data directory of etcd', () => {
  it.each([
    '/',
    '/etc',
    '/etc/kubernetes/etcd',
    '/usr/etcd',
    '/var',
    '/var/lib',
    '/var/lib/kubelet/etcd',
    '/var/lib/bootstrap/etcd',
    '/bin',
    '/tmp/etcd',
    '/var/lib/',
  ])('cannot be %s', async (dataDir) => {
    expect(await diagnostics({ etcd: { local: { dataDir } } })).toContainEqual(
      expect.stringMatching(/^error spec\.etcd\.local\.dataDir: .* cannot be the data directory/),
    );
  });

  it.each(['/srv/etcd', '/data', '/var/lib/etcd-2', '/mnt/disk'])('can be %s', async (dataDir) => {
    expect(await diagnostics({ etcd: { local: { dataDir } } })).toEqual([]);
  });
});

describe('a patch', () => {
  const targets = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];

  it.each(targets)('cannot disable hostNetwork for %s', async (target) => {
    for (const hostNetwork of [false, null]) {
      expect(await diagnostics({ patches: [{ target, patch: { spec: { hostNetwork } } }] })).toEqual([
        expect.stringContaining(`error spec.patches[0].patch: ${target}: spec.hostNetwork must stay true`),
      ]);
    }
  });

  it('cannot change the name or the executable of the container', async () => {
    const patch = [
      { op: 'replace', path: '/spec/containers/0/name', value: 'x' },
      { op: 'replace', path: '/spec/containers/0/command/0', value: 'sh' },
    ];
    expect(await diagnostics({ patches: [{ target: 'kube-scheduler', type: 'json', patch }] })).toEqual([
      expect.stringContaining(
        'spec.patches[0].patch: kube-scheduler: spec.containers[0].name must stay "kube-scheduler"',
      ),
      expect.stringContaining('spec.containers[0].command[0] must be kube-scheduler'),
    ]);
  });

  it('errors that a patch causes are reported at that patch, not at the default settings', async () => {
    const harmless = { target: 'kube-apiserver', patch: { metadata: { labels: { a: 'b' } } } };
    const patch = [{ op: 'replace', path: '/spec/containers/0/volumeMounts', value: [] }];
    const found = await diagnostics({
      patches: [harmless, { target: 'kube-apiserver', type: 'json', patch }, harmless],
    });
    expect(found.length).toBeGreaterThan(0);
    expect(found.filter((diagnostic) => !diagnostic.includes(' spec.patches[1].patch: '))).toEqual([]);
  });
});

describe('flags that a program accepts, but that are mistakes', () => {
  it.each([
    ['apiServer', 'allow-privileged', false],
    ['etcd', 'force-new-cluster', true],
    ['etcd', 'client-cert-auth', false],
  ])('cause a warning: %s --%s=%s', async (block, flag, value) => {
    expect(await diagnostics(args(block, { [flag]: value }))).toEqual([
      expect.stringMatching(new RegExp(`^warning spec\\.${block}(\\.local)?\\.extraArgs\\.${flag}: `)),
    ]);
  });

  it.each(['Node,RBAC,AlwaysAllow', null])(
    'an authorization mode that makes the probes fail is an error: %s',
    async (mode) => {
      expect(await diagnostics(args('apiServer', { 'authorization-mode': mode }))).toEqual([
        expect.stringMatching(/^error spec\.apiServer\.extraArgs\.authorization-mode: .*AlwaysAllow.*probes/),
      ]);
    },
  );

  it('unsafe settings in the kubelet configuration also cause warnings', async () => {
    const config = { authentication: { anonymous: { enabled: true } }, authorization: { mode: 'AlwaysAllow' } };
    expect(await diagnostics({ kubelet: { config } })).toEqual([
      expect.stringMatching(/^warning spec\.kubelet\.config\.authentication\.anonymous\.enabled: /),
      expect.stringMatching(/^warning spec\.kubelet\.config\.authorization\.mode: /),
    ]);
  });
});

describe('the name of a flag', () => {
  it.each(['service-account-issuer=https://a', '--v', 'v x', '..', '-v', ' '])('cannot be %j', async (name) => {
    for (const block of ['apiServer', 'kubelet']) {
      const found = await diagnostics({ [block]: { extraArgs: { [name]: 'b' } } });
      expect(found).toContainEqual(expect.stringContaining(`error spec.${block}.extraArgs[${JSON.stringify(name)}]: `));
    }
  });
});

describe('an environment variable', () => {
  it('is reported at its second occurrence if it is set twice', async () => {
    const extraEnvs = [
      { name: 'A', value: '1' },
      { name: 'B', value: '2' },
      { name: 'A', value: '3' },
    ];
    expect(await diagnostics({ apiServer: { extraEnvs } })).toEqual([
      'warning spec.apiServer.extraEnvs[2].name: "A" is set twice, also at [0]; only the last value applies',
    ]);
  });
});

describe('durations and quantities', () => {
  it('are written as Kubernetes writes them', async () => {
    const resources = { requests: { cpu: 0.5, memory: '1024Mi' }, limits: { cpu: '2000m', memory: '1.5Gi' } };
    const output = await render(specOf(1, { apiServer: { resources }, kubelet: { config: { syncFrequency: '60s' } } }));
    expect(containerOf(output, 'kube-apiserver').resources).toEqual({
      requests: { cpu: '500m', memory: '1Gi' },
      limits: { cpu: '2', memory: '1536Mi' },
    });
    expect(textOf(output, '/var/lib/kubelet/config.yaml')).toContain('syncFrequency: "1m0s"\n');
  });
});

describe('a kubelet configuration field', () => {
  it('is explained with its value and its origin', async () => {
    const cluster = clusterOf(
      specOf(1, {
        kubelet: { config: { maxPods: 50, cgroupDriver: null } },
        patches: [{ target: 'kubeletconfiguration', patch: { podPidsLimit: 99 } }],
      }),
    );
    const context = await contextFor(cluster);
    const [node] = cluster.controlPlaneNodes;
    if (!node) throw new Error('no node');
    const explain = (...path: readonly string[]) => explainKubeletField(cluster, node, context, path);
    expect(explain('maxPods')).toMatchObject({
      value: 50,
      origin: { kind: 'user', at: { path: 'spec.kubelet.config.maxPods' } },
    });
    expect(explain('podPidsLimit')).toMatchObject({ value: 99, origin: { kind: 'patch' } });
    expect(explain('authentication', 'webhook', 'enabled')).toEqual({ value: true, origin: { kind: 'template' } });
    expect(explain('cgroupDriver')).toMatchObject({ value: undefined, origin: { kind: 'removed' } });
    expect(explain('failSwapOn')).toEqual({ value: undefined, origin: { kind: 'unset' } });
    expect(explain('maxPod')).toMatchObject({ origin: { kind: 'unknown', hint: 'did you mean "maxPods"?' } });
  });
});
