import { describe, expect, test } from 'vitest';
import { withToken } from '../../../src/output/user-data/worker-group.ts';
import { hidesClusterInfo } from '../../../src/render/check/rules.ts';
import { draftCluster } from '../../../src/render/draft-node.ts';
import { notChecked } from '../../../src/render/render.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { emptyDir } from '../../support/cli.ts';
import { companyPki } from '../../support/company-ca.ts';
import { clusterOf, contextFor, diagnosticsOf, render, specOf } from '../../support/render-fixtures.ts';
import { needTool } from '../../support/tools.ts';

const PKI = '/etc/kubernetes/pki';

async function draftsOf(more: object) {
  const cluster = clusterOf(specOf(3, more));
  return draftCluster(cluster, await contextFor(cluster), true);
}

/** `ROTATION: WARNING` for the first node. */
async function bypasses(more: object): Promise<readonly string[]> {
  const [first] = await draftsOf(more);
  return (first?.bypasses ?? []).map(({ subject, warning }) => `${subject}: ${describeDiagnostic(warning)}`);
}

const args = (block: string, extraArgs: object) =>
  block === 'etcd' ? { etcd: { local: { extraArgs } } } : { [block]: { extraArgs } };

const kubeconfig = (cluster: object) =>
  JSON.stringify({
    kind: 'Config',
    'current-context': 'a',
    contexts: [{ name: 'a', context: { cluster: 'a' } }],
    clusters: [{ name: 'a', cluster: { server: 'https://10.0.0.11:6443', ...cluster } }],
  });

describe('a flag with the file that has only the signing CA', () => {
  test.each([
    ['apiServer', 'client-ca-file', 'ca', 'kubernetes'],
    ['apiServer', 'kubelet-certificate-authority', 'ca', 'kubernetes'],
    ['apiServer', 'oidc-ca-file', 'ca', 'kubernetes'],
    ['apiServer', 'etcd-cafile', 'etcd/ca', 'etcd'],
    ['apiServer', 'requestheader-client-ca-file', 'front-proxy-ca', 'front-proxy'],
    ['controllerManager', 'root-ca-file', 'ca', 'kubernetes'],
    ['scheduler', 'client-ca-file', 'ca', 'kubernetes'],
    ['etcd', 'trusted-ca-file', 'etcd/ca', 'etcd'],
    ['etcd', 'peer-trusted-ca-file', 'etcd/ca', 'etcd'],
    ['kubelet', 'client-ca-file', 'ca', 'kubernetes'],
  ])('%s --%s is reported, and the advised file is not', async (block, flag, file, ca) => {
    for (const leastPrivilege of [false, true]) {
      expect(await bypasses({ leastPrivilege, ...args(block, { [flag]: `${PKI}/${file}.crt` }) })).toEqual([
        expect.stringMatching(`^${ca}: .*extraArgs.${flag}: --${flag}: .*; .*${PKI}/${file}-bundle.crt`),
      ]);
      expect(await bypasses({ leastPrivilege, ...args(block, { [flag]: `${PKI}/${file}-bundle.crt` }) })).toEqual([]);
    }
  });

  test('is only a warning', async () => {
    expect(await diagnosticsOf(specOf(1, args('apiServer', { 'client-ca-file': `${PKI}/ca.crt` })))).toEqual([
      expect.stringMatching(/^warning /),
    ]);
  });

  const x509 = { authentication: { x509: { clientCAFile: `${PKI}/ca.crt` } } };
  const added = { op: 'add', path: '/spec/containers/0/command/-', value: `--client_ca_file=${PKI}//ca.crt` };
  test.each([
    ['spec.patches[0]', { patches: [{ target: 'kube-apiserver', type: 'json', patch: [added] }] }],
    ['spec.patches[0]', { patches: [{ target: 'kubeletconfiguration', type: 'merge', patch: x509 }] }],
    ['spec.kubelet.config.authentication.x509.clientCAFile', { kubelet: { config: x509 } }],
    [
      'spec.files[0]',
      {
        ...args('apiServer', { 'authorization-webhook-config-file': `${PKI}/hook.conf` }),
        files: [{ path: `${PKI}/hook.conf`, content: kubeconfig({ 'certificate-authority': 'ca.crt' }) }],
      },
    ],
    [
      'spec.files[0]',
      {
        ...args('kubelet', { 'config-dir': '/etc/kubelet.d' }),
        files: [{ path: '/etc/kubelet.d/10.conf', content: JSON.stringify(x509) }],
      },
    ],
    [
      'spec.etcd.external.caFile',
      { etcd: { external: { endpoints: ['https://10.0.1.1:2379'], caFile: `${PKI}/ca.crt` } } },
    ],
  ])('is reported at %s', async (place, spec) => {
    expect(await bypasses(spec)).toEqual([expect.stringContaining(place)]);
  });
});

test.each([
  ['apiServer', 'client-ca-file', 'kubernetes', 'ca-bundle.crt'],
  ['apiServer', 'tls-cert-file', 'kubernetes', 'apiserver.crt'],
  ['apiServer', 'etcd-certfile', 'etcd', 'apiserver-etcd-client.crt'],
  ['apiServer', 'proxy-client-cert-file', 'front-proxy', 'front-proxy-client.crt'],
  ['apiServer', 'service-account-key-file', 'service-account', 'sa.pub'],
  ['apiServer', 'service-account-signing-key-file', 'service-account', 'sa.key'],
  ['controllerManager', 'cluster-signing-cert-file', 'kubernetes', 'ca.crt'],
  ['scheduler', 'kubeconfig', 'kubernetes', 'scheduler.conf'],
  ['etcd', 'peer-cert-file', 'etcd', 'etcd/peer.crt'],
])("a user's file in %s --%s affects the rotation %s", async (block, flag, subject, advised) => {
  expect(await bypasses(args(block, { [flag]: '/etc/ssl/certs/own' }))).toEqual([
    expect.stringMatching(`^${subject}: .*--${flag}: .*; write .*/${advised}`),
  ]);
});

test('a kubeconfig of a component that embeds its CA is reported', async () => {
  const files = [{ path: `${PKI}/own.conf`, content: kubeconfig({ 'certificate-authority-data': 'AAAA' }) }];
  expect(await bypasses({ files, ...args('controllerManager', { kubeconfig: `${PKI}/own.conf` }) })).toEqual([
    expect.stringContaining(`write certificate-authority: ${PKI}/controller-manager/ca-bundle.crt instead`),
  ]);
});

test("the bundle in a kubelet's flag is also found on the workers of a pool, where it has a different path", async () => {
  const { fileSets } = await render(specOf(1, args('kubelet', { 'client-ca-file': `${PKI}/ca-bundle.crt` })));
  const files = fileSets.flatMap((each) => withToken(each, 'token').files);
  const path = /^ +--client-ca-file=(\S+)/m.exec(files.map(({ content }) => content).join())?.[1];
  expect(files.map((file) => file.path)).toContain(path);
});

test('the bundle of a different CA is reported, but affects no rotation', async () => {
  expect(await bypasses(args('controllerManager', { 'root-ca-file': `${PKI}/front-proxy-ca-bundle.crt` }))).toEqual([
    expect.stringMatching(/^undefined: .*belongs to the CA front-proxy/),
  ]);
});

test.each([
  ['the defaults', {}],
  ['an external etcd', { etcd: { external: { endpoints: ['https://10.0.1.1:2379'], caFile: `${PKI}/etcd/ca.crt` } } }],
  ['the CA of an OIDC issuer', args('apiServer', { 'oidc-ca-file': '/etc/ssl/certs/company.crt' })],
  ['another rendered certificate', args('apiServer', { 'etcd-certfile': `${PKI}/etcd/healthcheck-client.crt` })],
  ['a second key for tokens', args('apiServer', { 'service-account-key-file': [`${PKI}/old.pub`, `${PKI}/sa.pub`] })],
  ['a kubelet certificate that nothing verifies', { kubelet: { config: { tlsCertFile: '/etc/ssl/kubelet.crt' } } }],
])('nothing is reported for %s', async (_, spec) => {
  expect(await bypasses(spec)).toEqual([]);
});

test.runIf(needTool('openssl')).each([
  ['DNS:lb.example.com', '', 'lb.example.com'],
  ['DNS:*.example.com', '', 'lb.example.com'],
  ['DNS:public.example.com', ':other.example.com, lb.example.com', 'lb.example.com'],
  ['DNS:public.example.com', ':10.0.0.11', '10.0.0.11'],
  ['DNS:kubernetes.default.svc', '', 'kubernetes.default.svc'],
  ['DNS:*.example.com', ':public.example.com', undefined],
  ['DNS:public.example.com,IP:10.0.0.11', '', undefined],
])('an SNI certificate for %s with the names "%s" hides %s', async (sans, names, hidden) => {
  const pki = companyPki(emptyDir());
  pki.issue('public', { extensions: [`subjectAltName=${sans}`] });
  const found = await bypasses({
    files: [{ path: `${PKI}/public.pem`, content: pki.read('public.key', 'public.crt') }],
    ...args('apiServer', { 'tls-sni-cert-key': `${PKI}/public.pem,${PKI}/public.pem${names}` }),
  });
  expect(found).toEqual(hidden ? [expect.stringContaining(`instead of its own certificate for ${hidden}.`)] : []);
});

test('an unknown SNI certificate is reported unless the flag has its names', async () => {
  const sni = (names: string) => args('apiServer', { 'tls-sni-cert-key': `/etc/ssl/a.crt,/etc/ssl/a.key${names}` });
  expect(await bypasses(sni(''))).toEqual([expect.stringContaining('may include lb.example.com')]);
  expect(await bypasses(sni(':public.example.com'))).toEqual([]);
});

test.each([
  ['sts.example.com', 1],
  ['sts.example.com,https://kubernetes.default.svc.cluster.local', 0],
])('validation has notes for the audiences %s: %i', async (audiences, notes) => {
  const cluster = clusterOf(specOf(1, args('apiServer', { 'api-audiences': audiences })));
  expect(notChecked(cluster, await contextFor(cluster))).toHaveLength(notes);
});

test('the advice for anonymous-auth keeps cluster-info readable for kubeadm join', async () => {
  const [error = ''] = await diagnosticsOf(specOf(1, args('apiServer', { 'anonymous-auth': false })));
  const withAnonymous = (text: string) => ({
    ...args('apiServer', { 'authentication-config': `${PKI}/authn.yaml` }),
    files: [
      {
        path: `${PKI}/authn.yaml`,
        content: `apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n${text}`,
      },
    ],
  });
  const advised = withAnonymous(error.slice(error.indexOf('anonymous: {')));
  const onlyProbes = withAnonymous('anonymous: {enabled: true, conditions: [{path: /livez}, {path: /readyz}]}');

  expect(await diagnosticsOf(specOf(1, advised))).toEqual([]);
  expect((await draftsOf(advised)).some(hidesClusterInfo)).toBe(false);
  expect((await draftsOf(onlyProbes)).some(hidesClusterInfo)).toBe(true);
});
