import { describe, expect, it } from 'vitest';
import { convertKubeadm, type KubeadmConversion } from '../../../src/config/from-kubeadm/convert.ts';
import { type Document, fieldPaths, fullDocument, leaves, type Version, yamlOf } from './full-documents.ts';

const BASE = { nodeRegistration: { name: 'cp1' }, localAPIEndpoint: { advertiseAddress: '10.0.0.11' } };
const init = (version: Version): Document => ({
  apiVersion: `kubeadm.k8s.io/${version}`,
  kind: 'InitConfiguration',
  ...BASE,
});

/** Expects the value of every field to be in the cluster file, or the field to be reported, directly or with a parent. */
function expectAllNamed(document: Document, { notCarried, text }: KubeadmConversion): void {
  const reported = notCarried.map(({ at }) => at.path);
  for (const [path, value] of leaves(document)) {
    if (/^(apiVersion|kind)$/.test(path)) continue;
    const isReported = reported.some(
      // a list of strings is reported as a whole or item by item
      (place) =>
        place.replace(/^(skipPhases)\[0\]$/, '$1') === path ||
        (/^[.[]/.test(path.slice(place.length)) && path.startsWith(place)),
    );
    if (isReported) continue;
    for (const each of [value].flat()) expect(text, `the value of ${path}`).toContain(String(each));
  }
}

const convert = (...documents: readonly Document[]) =>
  convertKubeadm({ file: 'kubeadm.yaml', text: yamlOf(...documents) });

describe.each<Version>(['v1beta2', 'v1beta3', 'v1beta4'])('the fields of kubeadm %s', (version) => {
  it.each([
    ['local', /^etcd\.external/],
    ['external', /^etcd\.local/],
  ])('every field of ClusterConfiguration with %s etcd is carried over or reported', (_, without) => {
    const document = fullDocument(version, 'ClusterConfiguration', without);
    expect(leaves(document).length).toBeGreaterThan(30);
    expectAllNamed(document, convert(document, init(version)));
  });

  it('every field of InitConfiguration is carried over or reported', () => {
    const document = fullDocument(version, 'InitConfiguration');
    const conversion = convert(document);
    expectAllNamed(document, conversion);
    expect(conversion.text).not.toContain('abcdef');
  });

  it('every field of a control-plane node’s JoinConfiguration is carried over or reported', () => {
    const document = fullDocument(version, 'JoinConfiguration', /^discovery\.file/);
    const third = {
      ...init(version),
      kind: 'JoinConfiguration',
      nodeRegistration: { name: 'cp3' },
      localAPIEndpoint: undefined,
      controlPlane: { localAPIEndpoint: { advertiseAddress: '10.0.0.13' } },
    };
    const endpoint = {
      apiVersion: `kubeadm.k8s.io/${version}`,
      kind: 'ClusterConfiguration',
      controlPlaneEndpoint: 'api:6443',
    };
    const conversion = convert(endpoint, init(version), document, JSON.parse(JSON.stringify(third)) as Document);
    expectAllNamed(document, conversion);
    expect(conversion.text).not.toContain('abcdef');
  });

  it('the table has exactly the fields of the Go types', () => {
    for (const kind of ['ClusterConfiguration', 'InitConfiguration', 'JoinConfiguration']) {
      const conversion = [/^etcd\.external|^discovery/, /^etcd\.local|^discovery/].map((without) =>
        convertOf(version, kind, without),
      );
      const unknown = conversion
        .flatMap(({ notCarried }) => notCarried)
        .filter(({ message }) => /is not (a field|one) of/.test(message));
      // timeAdded of a taint is set by the control plane, never by a user
      expect(unknown.map(({ at }) => at.path)).toEqual(unknown.map(() => 'nodeRegistration.taints[0].timeAdded'));
      expect(fieldPaths(version, kind).length).toBeGreaterThan(15);
    }
  });
});

function convertOf(version: Version, kind: string, without: RegExp): KubeadmConversion {
  const document = fullDocument(version, kind, without);
  if (kind === 'ClusterConfiguration') return convert(document, init(version));
  return kind === 'InitConfiguration'
    ? convert(document)
    : convertKubeadm({
        file: 'k.yaml',
        text: yamlOf(init(version), document),
        endpoint: 'api:6443',
        extraNodes: [{ name: 'cp3', addresses: ['10.0.0.13'] }],
      });
}

describe('documents of other kinds', () => {
  it.each(['ResetConfiguration', 'UpgradeConfiguration'])('%s is reported as a whole', (kind) => {
    const { notCarried } = convert(init('v1beta4'), fullDocument('v1beta4', kind));
    expect(notCarried.map(({ at }) => at.path)).toEqual([kind]);
  });
});
