import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { clusterObjects } from '../../../src/render/cluster/cluster-objects.ts';
import { objectName } from '../../../src/render/cluster/object.ts';
import { usedImages } from '../../../src/render/images.ts';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import { withUserTemplates } from '../../../src/render/template/user.ts';
import { below, listAt, textAt } from '../../../src/util/json.ts';
import {
  clusterOf,
  containerOf,
  contextFor,
  diagnosticsOf,
  fakePki,
  flagValues,
  render,
  specOf,
} from '../../support/render-fixtures.ts';
import { diagnosticsOf as configFaults, file } from '../../support/spec.ts';

const ON = { monitoring: { serviceAccounts: ['monitoring/prometheus'] } };
const EXTERNAL = {
  endpoints: ['https://10.0.1.1:2379'],
  caFile: '/etc/e/ca',
  certFile: '/etc/e/c',
  keyFile: '/etc/e/k',
};

async function objectsOf(more: object) {
  const cluster = clusterOf(specOf(1, { ...ON, ...more }));
  const { objects, unused = [] } = clusterObjects(cluster, fakePki(cluster), await contextFor(cluster));
  const own = (kind: string) => objects.filter((each) => each.kind === kind && each.name.includes('metrics'));
  return {
    services: own('Service'),
    proxies: own('DaemonSet'),
    unused: unused.map(objectName).filter((name) => !name.endsWith('admins')),
  };
}

const documents = (name: string) =>
  parseAllDocuments(readFileSync(new URL(`../../../docs/monitoring/${name}`, import.meta.url), 'utf8')).map((each) =>
    each.toJS(),
  );

describe('spec.monitoring', () => {
  it('changes no files except the manifests of the controller-manager and the scheduler', async () => {
    const [off, on] = [await render(specOf(3)), await render(specOf(3, ON))];
    const changed = on.fileSets[1]?.files.filter(
      ({ content }, i) => String(content) !== String(off.fileSets[1]?.files[i]?.content),
    );
    expect(changed?.map(({ path }) => path.split('/').at(-1))).toEqual([
      'kube-controller-manager.yaml',
      'kube-scheduler.yaml',
    ]);
    for (const component of ['kube-controller-manager', 'kube-scheduler'] as const) {
      expect(flagValues(on, component, 'bind-address', 1)).toEqual(['10.0.0.12']);
      expect(containerOf(on, component, 1)).toMatchObject({ livenessProbe: { httpGet: { host: '10.0.0.12' } } });
    }
    expect(await diagnosticsOf(specOf(3, ON))).toEqual([]);
  });

  it("keeps the user's own bind-address", async () => {
    const output = await render(specOf(1, { ...ON, scheduler: { extraArgs: { 'bind-address': '127.0.0.1' } } }));
    expect(flagValues(output, 'kube-scheduler', 'bind-address')).toEqual(['127.0.0.1']);
  });

  it('follows custom ports and IPv6', async () => {
    const { services, proxies } = await objectsOf({
      nodes: [{ name: 'cp1', addresses: ['fd00::11'] }],
      networking: { serviceSubnet: 'fd00:96::/112' },
      apiServer: { bindPort: 7443 },
      controllerManager: { extraArgs: { 'secure-port': 11257 } },
      scheduler: { extraArgs: { 'secure-port': 11259 } },
      etcd: { local: { extraArgs: { 'listen-metrics-urls': 'http://[::1]:3381' } } },
      kubelet: { config: { port: 11250 } },
      proxy: { config: { metricsBindAddress: '[::1]:11249' } },
    });
    const ports = services.map(({ data }) => below(data, 'spec', 'ports', 0, 'port'));
    expect(ports).toEqual([2382, 7443, 11257, 11259, 10349, 11250]);
    expect(proxies.map(({ data }) => textAt(data, 'spec', 'template', 'spec', 'containers', 0, 'args', 2))).toEqual([
      '--upstream=http://[::1]:3381/',
      '--upstream=http://[::1]:11249/',
    ]);
  });

  it.each([
    [{}, []],
    [{ proxy: { disabled: true } }, ['Service kube-system/bootstrap-metrics-kube-proxy']],
    [
      { etcd: { external: EXTERNAL } },
      ['Service kube-system/bootstrap-metrics-etcd', 'DaemonSet kube-system/bootstrap-metrics-etcd'],
    ],
  ])('the settings %j omit the objects %j', async (more, expected) => {
    const { services, proxies, unused } = await objectsOf(more);
    expect(unused).toEqual(expected);
    expect(services.length + proxies.length).toBe(8 - expected.length);
  });

  it('never deletes objects with other names that a custom template contains', async () => {
    const text = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: monitoring}\n';
    const own = { name: 'cluster/monitoring.yaml', file: 'templates/cluster/monitoring.yaml.hbs', text };
    const cluster = clusterOf(specOf(1));
    const context = await contextFor(cluster, await withUserTemplates(builtinTemplates(), [own]));
    expect(clusterObjects(cluster, fakePki(cluster), context).unused?.map(objectName)).toEqual([
      'ClusterRoleBinding bootstrap:admins',
    ]);
  });

  it.each([
    [{}, []],
    [ON, ['quay.io/brancz/kube-rbac-proxy']],
    [{ ...ON, imageRepository: 'registry.example.com/k8s' }, ['registry.example.com/k8s/kube-rbac-proxy']],
  ])('the settings %j need the images %j', async (more, expected) => {
    const cluster = clusterOf(specOf(1, more));
    const images = usedImages(cluster, await contextFor(cluster)).map(({ image }) => image.split(':')[0] ?? '');
    expect([...new Set(images.filter((image) => image.includes('rbac')))]).toEqual(expected);
  });

  it('has the Services that the files in docs/monitoring select', async () => {
    const { services } = await objectsOf({});
    const jobs = listAt(documents('scrape.yaml')[0], 'scrape_configs');
    expect(jobs.flatMap((job) => listAt(job, 'dns_sd_configs', 0, 'names')).sort()).toEqual(
      services
        .map(({ name, data }) => `_${textAt(data, 'spec', 'ports', 0, 'name')}._tcp.${name}.kube-system.svc`)
        .sort(),
    );
    const apiServer = services.find(({ name }) => name.endsWith('kube-apiserver'))?.data;
    for (const { spec } of documents('service-monitors.yaml')) {
      expect(below(apiServer, 'metadata', 'labels')).toMatchObject(spec.selector.matchLabels);
      expect(below(apiServer, 'metadata', 'labels', spec.jobLabel)).toBe('kube-apiserver');
      expect(below(apiServer, 'spec', 'ports', 0, 'name')).toBe(spec.endpoints[0].port);
    }
  });

  it.each([
    ['{}', 'serviceAccounts'],
    ['{serviceAccounts: []}', 'spec.monitoring.serviceAccounts'],
    ...['prometheus', 'a/b/c', '/b', 'a/', 'A/b'].map((name) => [
      `{serviceAccounts: ["${name}"]}`,
      `"${name}" is not the namespace and name of a ServiceAccount`,
    ]),
  ])('rejects %s', (value, expected) => {
    const diagnostics = configFaults(file(`nodes: [{name: cp1, addresses: [10.0.0.11]}]\nmonitoring: ${value}`));
    expect(diagnostics).toEqual([expect.stringContaining(expected)]);
  });
});
