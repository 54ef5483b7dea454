import { describe, expect, it } from 'vitest';
import { nodeFilesDigest } from '../../src/node-files/node-files.ts';
import type { NodeLeaf, Pki } from '../../src/pki/pki.ts';
import { clusterKubeconfigs, renderCluster } from '../../src/render/render.ts';
import { SecretPem } from '../../src/util/secret.ts';
import {
  clusterOf,
  contextFor,
  fakePem,
  fakePki,
  fileOf,
  flagValues,
  podOf,
  render,
  specOf,
  textOf,
} from '../support/render-fixtures.ts';

const DIGEST = 'bootstrap/inputs-digest';

/** Which manifests of the first node differ once `change` was made to the PKI or the spec. */
async function restarts(
  change: { readonly pki?: (pki: Pki) => Pki; readonly spec?: object },
  more: object = {},
): Promise<readonly string[]> {
  const cluster = clusterOf(specOf(3, more));
  const changed = change.spec ? clusterOf(specOf(3, change.spec)) : cluster;
  const pki = fakePki(cluster);
  const [before] = renderCluster(cluster, pki, await contextFor(cluster)).fileSets;
  const [after] = renderCluster(changed, change.pki?.(pki) ?? pki, await contextFor(changed)).fileSets;
  const manifests = (before?.files ?? []).filter((file) => file.effect.kind === 'manifest');
  return manifests
    .filter((file) => !after?.files.find(({ path }) => path === file.path)?.content.equals(file.content))
    .map(({ effect }) => ('pod' in effect ? effect.pod : ''));
}

const renewed =
  (name: string) =>
  (pki: Pki): Pki => {
    const other = fakePki(clusterOf(specOf(3)), ' renewed');
    const nodes = [...pki.nodes].map(
      ([node, leaves]) =>
        [
          node,
          new Map(
            [...leaves].map(([leaf, pair]) => [
              leaf,
              leaf === name ? (other.nodes.get(node)?.get(leaf as NodeLeaf) ?? pair) : pair,
            ]),
          ),
        ] as const,
    );
    return { ...pki, nodes: new Map(nodes) };
  };

/** A second certificate becomes trusted; the one that signs stays. */
const trusting =
  (authority: 'kubernetes' | 'etcd' | 'front-proxy') =>
  (pki: Pki): Pki => {
    const authorities = new Map(pki.authorities);
    const before = authorities.get(authority);
    if (before)
      authorities.set(authority, {
        ...before,
        bundle: `${before.bundle}${fakePem('CERTIFICATE', 'new')}` as typeof before.bundle,
      });
    return { ...pki, authorities };
  };

const ADMISSION = 'apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n';

describe('a file set', () => {
  it('contains every file of a control-plane node with stacked etcd, with its mode', async () => {
    const { fileSets } = await render(specOf(3));
    const files = fileSets[0]?.files.map(({ path, mode, owner }) => `${mode.toString(8)} ${owner} ${path}`);
    expect(files).toEqual([
      '600 root:root /etc/kubernetes/admin.conf',
      '600 root:root /etc/kubernetes/controller-manager.conf',
      '600 root:root /etc/kubernetes/kubelet.conf',
      '600 root:root /etc/kubernetes/manifests/etcd.yaml',
      '600 root:root /etc/kubernetes/manifests/kube-apiserver.yaml',
      '600 root:root /etc/kubernetes/manifests/kube-controller-manager.yaml',
      '600 root:root /etc/kubernetes/manifests/kube-scheduler.yaml',
      '644 root:root /etc/kubernetes/pki/apiserver-etcd-client.crt',
      '600 root:root /etc/kubernetes/pki/apiserver-etcd-client.key',
      '644 root:root /etc/kubernetes/pki/apiserver-kubelet-client.crt',
      '600 root:root /etc/kubernetes/pki/apiserver-kubelet-client.key',
      '644 root:root /etc/kubernetes/pki/apiserver.crt',
      '600 root:root /etc/kubernetes/pki/apiserver.key',
      '644 root:root /etc/kubernetes/pki/ca-bundle.crt',
      '644 root:root /etc/kubernetes/pki/ca.crt',
      '600 root:root /etc/kubernetes/pki/ca.key',
      '644 root:root /etc/kubernetes/pki/controller-manager/ca-bundle.crt',
      '644 root:root /etc/kubernetes/pki/controller-manager/client.crt',
      '600 root:root /etc/kubernetes/pki/controller-manager/client.key',
      '644 root:root /etc/kubernetes/pki/etcd/ca-bundle.crt',
      '644 root:root /etc/kubernetes/pki/etcd/ca.crt',
      '644 root:root /etc/kubernetes/pki/etcd/healthcheck-client.crt',
      '600 root:root /etc/kubernetes/pki/etcd/healthcheck-client.key',
      '644 root:root /etc/kubernetes/pki/etcd/peer.crt',
      '600 root:root /etc/kubernetes/pki/etcd/peer.key',
      '644 root:root /etc/kubernetes/pki/etcd/server.crt',
      '600 root:root /etc/kubernetes/pki/etcd/server.key',
      '644 root:root /etc/kubernetes/pki/front-proxy-ca-bundle.crt',
      '644 root:root /etc/kubernetes/pki/front-proxy-ca.crt',
      '644 root:root /etc/kubernetes/pki/front-proxy-client.crt',
      '600 root:root /etc/kubernetes/pki/front-proxy-client.key',
      '644 root:root /etc/kubernetes/pki/kubelet/client.crt',
      '600 root:root /etc/kubernetes/pki/kubelet/client.key',
      '600 root:root /etc/kubernetes/pki/sa.key',
      '644 root:root /etc/kubernetes/pki/sa.pub',
      '644 root:root /etc/kubernetes/pki/scheduler/ca-bundle.crt',
      '644 root:root /etc/kubernetes/pki/scheduler/client.crt',
      '600 root:root /etc/kubernetes/pki/scheduler/client.key',
      '600 root:root /etc/kubernetes/scheduler.conf',
      '644 root:root /etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
      '600 root:root /var/lib/kubelet/config.yaml',
    ]);
    expect(fileSets[0]?.directories.map(({ path, mode }) => `${mode.toString(8)} ${path}`)).toEqual([
      '700 /etc/kubernetes/manifests',
      '755 /etc/kubernetes/pki',
      '755 /etc/kubernetes/pki/controller-manager',
      '755 /etc/kubernetes/pki/etcd',
      '755 /etc/kubernetes/pki/kubelet',
      '755 /etc/kubernetes/pki/scheduler',
      '700 /var/lib/etcd',
    ]);
  });

  it('marks exactly the files that contain a private key as sensitive', async () => {
    for (const file of (await render(specOf(1))).fileSets[0]?.files ?? []) {
      const holdsKey = /PRIVATE KEY|client-key-data/.test(file.content.toString());
      expect([file.path, file.sensitive]).toEqual([file.path, holdsKey]);
      if (holdsKey) expect([file.path, file.mode]).toEqual([file.path, 0o600]);
    }
  });

  it('contains no etcd files if etcd is external', async () => {
    const etcd = { external: { endpoints: ['https://10.9.9.9:2379'], caFile: '/etc/etcd/ca.crt' } };
    const { fileSets } = await render(specOf(1, { etcd }));
    expect(fileSets[0]?.files.filter(({ path }) => path.includes('etcd'))).toEqual([]);
    expect(fileSets[0]?.directories.filter(({ path }) => path.includes('etcd'))).toEqual([]);
  });

  it('is the same every time', async () => {
    const [one, two] = [await render(specOf(3)), await render(specOf(3))];
    expect(one.fileSets.map(nodeFilesDigest)).toEqual(two.fileSets.map(nodeFilesDigest));
  });

  it("contains the user's files unchanged", async () => {
    const files = [
      { path: '/etc/motd', content: 'hello\n', mode: '0640', owner: 'root:adm', sensitive: true, nodes: ['cp2'] },
    ];
    const output = await render(specOf(3, { files }));
    expect(fileOf(output, '/etc/motd', 1)).toMatchObject({
      path: '/etc/motd',
      content: Buffer.from('hello\n'),
      mode: 0o640,
      owner: 'root:adm',
      sensitive: true,
      effect: { kind: 'none' },
    });
    expect(output.fileSets[0]?.files.some(({ path }) => path === '/etc/motd')).toBe(false);
  });

  it('lacks the key of an external CA, and signing is then disabled in the controller-manager', async () => {
    const cluster = clusterOf(specOf(1));
    const context = await contextFor(cluster);
    const output = { cluster, context, ...renderCluster(cluster, fakePki(cluster, '', { caKey: false }), context) };
    expect(output.fileSets[0]?.files.some(({ path }) => path.endsWith('/ca.key'))).toBe(false);
    expect(flagValues(output, 'kube-controller-manager', 'cluster-signing-cert-file')).toEqual(['']);
    expect(flagValues(output, 'kube-controller-manager', 'cluster-signing-key-file')).toEqual(['']);
  });
});

describe('the effect of a changed file', () => {
  it.each([
    ['/etc/kubernetes/pki/apiserver.crt', { kind: 'none' }],
    ['/etc/kubernetes/pki/scheduler/client.crt', { kind: 'none' }],
    ['/etc/kubernetes/pki/etcd/server.crt', { kind: 'none' }],
    ['/etc/kubernetes/admin.conf', { kind: 'none' }],
    ['/etc/kubernetes/pki/ca.crt', { kind: 'none' }],
    ['/etc/kubernetes/pki/front-proxy-ca-bundle.crt', { kind: 'none' }],
    ['/etc/kubernetes/pki/scheduler/ca-bundle.crt', { kind: 'pods', pods: ['kube-scheduler'] }],
    ['/etc/kubernetes/pki/sa.key', { kind: 'pods', pods: ['kube-apiserver', 'kube-controller-manager'] }],
    ['/etc/kubernetes/pki/sa.pub', { kind: 'pods', pods: ['kube-apiserver'] }],
    ['/etc/kubernetes/pki/etcd/ca-bundle.crt', { kind: 'pods', pods: ['etcd', 'kube-apiserver'] }],
    ['/etc/kubernetes/pki/ca-bundle.crt', { kind: 'pods', pods: ['kube-controller-manager'], kubelet: true }],
    ['/etc/kubernetes/scheduler.conf', { kind: 'pods', pods: ['kube-scheduler'] }],
    ['/etc/kubernetes/kubelet.conf', { kind: 'kubelet' }],
    ['/var/lib/kubelet/config.yaml', { kind: 'kubelet' }],
    ['/etc/kubernetes/pki/kubelet/client.crt', { kind: 'none' }],
    ['/etc/kubernetes/pki/kubelet/client.key', { kind: 'none' }],
    ['/etc/systemd/system/kubelet.service.d/20-bootstrap.conf', { kind: 'kubelet-unit' }],
    ['/etc/kubernetes/manifests/etcd.yaml', { kind: 'manifest', pod: 'etcd' }],
  ])('a change of %s has the expected effect on the node', async (path, effect) => {
    expect(fileOf(await render(specOf(1)), path).effect).toEqual(effect);
  });

  it('a new kubelet client certificate or key needs no restart in 1.35 either', async () => {
    const output = await render(specOf(1, { kubernetesVersion: 'v1.35.1' }));
    expect(fileOf(output, '/etc/kubernetes/pki/kubelet/client.crt').effect).toEqual({ kind: 'none' });
    expect(fileOf(output, '/etc/kubernetes/pki/kubelet/client.key').effect).toEqual({ kind: 'none' });
  });
});

describe('the digest in a manifest', () => {
  it('is a SHA-256 hash, and differs between pods with different inputs', async () => {
    const output = await render(specOf(1));
    const digests = (['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const).map(
      (pod) => podOf(output, pod).metadata.annotations[DIGEST],
    );
    for (const digest of digests) expect(digest).toMatch(/^[0-9a-f]{64}$/);
    expect(new Set(digests).size).toBe(4);
  });

  it.each<[string]>([
    ['apiserver'],
    ['apiserver-kubelet-client'],
    ['front-proxy-client'],
    ['apiserver-etcd-client'],
    ['etcd/server'],
    ['etcd/peer'],
    ['controller-manager'],
    ['scheduler'],
    ['kubelet'],
    ['admin'],
  ])('does not change when the certificate %s is renewed, so nothing restarts', async (leaf) => {
    expect(await restarts({ pki: renewed(leaf) })).toEqual([]);
  });

  it('changes if a process would continue with old files', async () => {
    const key = new SecretPem(fakePem('PRIVATE KEY', 'another'));
    expect(await restarts({ pki: (pki) => ({ ...pki, serviceAccount: { ...pki.serviceAccount, key } }) })).toEqual([
      'kube-apiserver',
      'kube-controller-manager',
    ]);
    expect(await restarts({ pki: trusting('etcd') })).toEqual(['etcd', 'kube-apiserver']);
    expect(await restarts({ pki: trusting('kubernetes') })).toEqual(['kube-controller-manager', 'kube-scheduler']);
    expect(await restarts({ pki: trusting('front-proxy') })).toEqual([]);
    expect(await restarts({ pki: trusting('kubernetes') }, { kubernetesVersion: 'v1.34.1' })).toEqual([
      'kube-controller-manager',
      'kube-scheduler',
    ]);
  });

  it("covers the user's files that are only read at startup, found through their volumes", async () => {
    const withFiles = (policy: string, authz: string, admission = 'x') => ({
      apiServer: {
        extraArgs: {
          'audit-policy-file': '/audit/policy.yaml',
          'authorization-config': '/audit/authz.yaml',
          'admission-control-config-file': '/audit/admission.yaml',
        },
        extraVolumes: [{ name: 'audit', hostPath: '/etc/kubernetes/audit', mountPath: '/audit', readOnly: true }],
      },
      files: [
        {
          path: '/etc/kubernetes/audit/policy.yaml',
          content: `apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None}]\n# ${policy}\n`,
        },
        {
          path: '/etc/kubernetes/audit/authz.yaml',
          content: `apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\nauthorizers: [{type: RBAC, name: rbac}]\n# ${authz}\n`,
        },
        {
          path: '/etc/kubernetes/audit/admission.yaml',
          content: `${ADMISSION}plugins: [{name: EventRateLimit, path: limits.yaml}]\n`,
        },
        { path: '/etc/kubernetes/audit/limits.yaml', content: admission },
      ],
    });
    expect(await restarts({ spec: withFiles('b', 'a') }, withFiles('a', 'a'))).toEqual(['kube-apiserver']);
    expect(await restarts({ spec: withFiles('a', 'b') }, withFiles('a', 'a'))).toEqual([]);
    expect(await restarts({ spec: withFiles('a', 'a', 'y') }, withFiles('a', 'a'))).toEqual(['kube-apiserver']);
  });

  it.each([
    [
      'JSON',
      'admission-control-config-file',
      JSON.stringify(
        {
          apiVersion: 'apiserver.config.k8s.io/v1',
          kind: 'AdmissionConfiguration',
          plugins: [{ name: 'EventRateLimit', path: 'other' }],
        },
        null,
        2,
      ),
    ],
    [
      'a kubeconfig without a kind',
      'audit-webhook-config-file',
      `clusters: [{name: a, cluster: {server: "https://a", certificate-authority: other}}]
contexts: [{name: a, context: {cluster: a}}]
current-context: a
`,
    ],
  ])('covers a file that is referenced in %s', async (_, flag, content) => {
    const withFiles = (other: string) => ({
      apiServer: {
        extraArgs: { [flag]: '/audit/config' },
        extraVolumes: [{ name: 'audit', hostPath: '/etc/audit', mountPath: '/audit', readOnly: true }],
      },
      kubernetesVersion: 'v1.35.1',
      files: [
        { path: '/etc/audit/config', content },
        { path: '/etc/audit/other', content: other },
      ],
    });
    expect(await restarts({ spec: withFiles('b') }, withFiles('a'))).toEqual(['kube-apiserver']);
  });

  it('covers files that another file refers to', async () => {
    const withFiles = (server: string) => ({
      apiServer: {
        extraArgs: { 'admission-control-config-file': '/audit/admission.yaml' },
        extraVolumes: [{ name: 'audit', hostPath: '/etc/audit', mountPath: '/audit', readOnly: true }],
      },
      files: [
        {
          path: '/etc/audit/admission.yaml',
          content: `${ADMISSION}plugins: [{name: ImagePolicyWebhook, path: images.yaml}]\n`,
        },
        { path: '/etc/audit/images.yaml', content: 'imagePolicy: {kubeConfigFile: /audit/webhook.conf}\n' },
        { path: '/etc/audit/webhook.conf', content: `clusters: [{name: a, cluster: {server: "${server}"}}]\n` },
      ],
    });
    expect(await restarts({ spec: withFiles('https://b') }, withFiles('https://a'))).toEqual(['kube-apiserver']);
  });
});

describe('kubeconfigs', () => {
  it('a component kubeconfig refers to certificate files and to the API server of its own node', async () => {
    expect(textOf(await render(specOf(3)), '/etc/kubernetes/scheduler.conf', 1)).toBe(`apiVersion: v1
clusters:
- cluster:
    certificate-authority: /etc/kubernetes/pki/scheduler/ca-bundle.crt
    server: https://10.0.0.12:6443
  name: kubernetes
contexts:
- context:
    cluster: kubernetes
    user: system:kube-scheduler
  name: system:kube-scheduler@kubernetes
current-context: system:kube-scheduler@kubernetes
kind: Config
users:
- name: system:kube-scheduler
  user:
    client-certificate: /etc/kubernetes/pki/scheduler/client.crt
    client-key: /etc/kubernetes/pki/scheduler/client.key
`);
  });

  it('the admin kubeconfig embeds the CA certificate and uses the cluster endpoint', async () => {
    const output = await render(specOf(3));
    const admin = textOf(output, '/etc/kubernetes/admin.conf');
    expect(admin).toContain('server: https://lb.example.com:6443\n');
    expect(Buffer.from(/certificate-authority-data: (\S+)/.exec(admin)?.[1] ?? '', 'base64').toString()).toBe(
      fakePem('CERTIFICATE', 'ca'),
    );
    expect(
      textOf(
        await render(
          specOf(1, { nodes: [{ name: 'a', addresses: ['fd00::1'] }], networking: { serviceSubnet: 'fd00:96::/112' } }),
        ),
        '/etc/kubernetes/admin.conf',
      ),
    ).toContain('server: "https://[fd00::1]:6443"\n');
  });

  it('the cluster directory gets admin.conf and super-admin.conf', async () => {
    const { cluster, context } = await render(specOf(3));
    const files = clusterKubeconfigs(cluster, fakePki(cluster), context);
    expect(
      files.map(({ name, content }) => `${name} ${/current-context: (.*)/.exec(content.toString())?.[1]}`),
    ).toEqual(['admin.conf kubernetes-admin@kubernetes', 'super-admin.conf kubernetes-super-admin@kubernetes']);
  });

  it('the kubelet kubeconfig refers to files outside of /var/lib/kubelet/pki', async () => {
    const output = await render(specOf(1));
    expect(textOf(output, '/etc/kubernetes/kubelet.conf')).toContain(`
    client-certificate: /etc/kubernetes/pki/kubelet/client.crt
    client-key: /etc/kubernetes/pki/kubelet/client.key
`);
    expect(textOf(output, '/etc/kubernetes/pki/kubelet/client.crt')).toBe(fakePem('CERTIFICATE', 'cp1 kubelet'));
    expect(textOf(output, '/etc/kubernetes/pki/kubelet/client.key')).toBe(fakePem('PRIVATE KEY', 'key of cp1 kubelet'));
    expect(output.fileSets[0]?.files.filter(({ path }) => path.startsWith('/var/lib/kubelet/pki/'))).toEqual([]);
  });
});
