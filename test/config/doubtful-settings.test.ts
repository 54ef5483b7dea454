import { describe, expect, test } from 'vitest';
import { inspectCluster } from '../../src/config/load.ts';
import { usedImages } from '../../src/render/images.ts';
import { describeDiagnostic } from '../../src/util/errors.ts';
import { clusterOf, contextFor, diagnosticsOf, specOf } from '../support/render-fixtures.ts';

function inspect(more: object): readonly string[] {
  const text = JSON.stringify({ apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', spec: specOf(1, more) });
  const { diagnostics } = inspectCluster({
    file: '/nowhere/cluster.yaml',
    shown: 'cluster.yaml',
    profileFolders: [],
    text,
  });
  return diagnostics.map((diagnostic) => `${diagnostic.severity} ${describeDiagnostic(diagnostic)}`);
}

describe('a custom imageRepository', () => {
  const MIRROR = { imageRepository: 'mirror.example.com' };
  const FLANNEL = { networking: { plugin: 'flannel' } };
  const KEEPALIVED = { controlPlaneEndpoint: '10.0.0.10:8443', loadBalancer: { type: 'haproxy-keepalived' } };

  async function imagesOf(more: object): Promise<readonly string[]> {
    const cluster = clusterOf(specOf(1, more));
    return [...new Set(usedImages(cluster, await contextFor(cluster)).map(({ image }) => image))];
  }

  test.each([
    FLANNEL,
    KEEPALIVED,
    { networking: { plugin: 'flannel', networkPolicy: true } },
    { controlPlaneEndpoint: '10.0.0.10', loadBalancer: { type: 'kube-vip' } },
    { loadBalancer: { type: 'local' } },
    { monitoring: { serviceAccounts: ['monitoring/prometheus'] } },
  ])('gets a warning that names the images which thirdPartyImages moves: %j', async (more) => {
    const original = await imagesOf(more);
    const thirdParty = original.filter((image) => !image.startsWith('registry.k8s.io/'));
    const notMirrored = async (thirdPartyImages?: string) =>
      (await imagesOf({ ...more, ...MIRROR, thirdPartyImages })).filter((image) => !image.startsWith('mirror.'));
    expect([await notMirrored(), await notMirrored('mirrored'), await notMirrored('upstream')]).toEqual([
      [],
      [],
      thirdParty,
    ]);

    const [warning = '', ...others] = inspect({ ...more, ...MIRROR });
    const named = /^warning .*spec\.imageRepository: nodes also pull (.*) from this registry/.exec(warning)?.[1];
    expect(named?.split(/, | and /).sort()).toEqual(thirdParty.map((image) => image.replace(/.*\/|:.*/g, '')).sort());
    expect(others).toEqual([]);
  });

  test.each([
    MIRROR,
    FLANNEL,
    { ...MIRROR, ...FLANNEL, thirdPartyImages: 'mirrored' },
    { ...MIRROR, ...FLANNEL, thirdPartyImages: 'upstream' },
  ])('gets no warning with %j', (more) => expect(inspect(more)).toEqual([]));
});

test.each([
  ['10.244.0.0/16,2001:db8:42:0::/56', '10.96.0.0/16,2001:db8:42:1::/112', 'warning'],
  ['10.64.0.0/10', '10.96.0.0/12', 'warning'],
  ['10.96.0.0/16', '10.96.0.0/16', 'error'],
  ['10.100.0.0/16', '10.96.0.0/12', 'error'],
])('the pod subnet %s with the service subnet %s gets one %s', (podSubnet, serviceSubnet, severity) => {
  const found = inspect({ networking: { podSubnet, serviceSubnet } }).filter((line) => line.includes('podSubnet'));
  expect(found).toEqual([expect.stringMatching(`^${severity} .*the service subnet`)]);
});

describe('the authorizers', () => {
  const PATH = '/etc/kubernetes/authz/config.yaml';
  const byFlag = (types: readonly string[]) => ({ apiServer: { extraArgs: { 'authorization-mode': types.join() } } });
  const byFile = (types: readonly string[]) => {
    const authorizers = types.map((type) => ({ type, name: type.toLowerCase() }));
    const content = JSON.stringify({
      apiVersion: 'apiserver.config.k8s.io/v1',
      kind: 'AuthorizationConfiguration',
      authorizers,
    });
    const volume = { name: 'authz', hostPath: '/etc/kubernetes/authz', mountPath: '/etc/kubernetes/authz' };
    return {
      files: [{ path: PATH, content }],
      apiServer: { extraArgs: { 'authorization-config': PATH }, extraVolumes: [volume] },
    };
  };

  test.each([
    [['RBAC'], ['without the authorizer Node, kubelets cannot register']],
    [['Node'], ['without the authorizer RBAC']],
    [['RBAC', 'Node'], []],
  ])('%j get the warnings %j, in a flag or a file', async (types, messages) => {
    const expected = messages.map((message) => expect.stringMatching(`^warning .*${message}`));
    for (const spec of [byFlag(types), byFile(types)]) expect(await diagnosticsOf(specOf(1, spec))).toEqual(expected);
  });
});
