import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { textAt } from '../../src/util/json.ts';
import { EXAMPLES } from '../support/examples.ts';
import { realApi } from '../support/real-api.ts';
import { withoutProtections } from '../support/without-protections.ts';

/**
 * Runs only with CHARTS, a directory with the archives of docs/guides/common-addons.md, cilium-1.19.4.tgz, traefik-39.0.9.tgz,
 * kube-prometheus-stack-88.5.3.tgz, and the two channels of Gateway API 1.5.1 as gateway-api.yaml and gateway-api-experimental.yaml.
 */
const published = (name: string) => join(process.env['CHARTS'] ?? '', name);

describe('published charts with the real API server and Helm', { timeout: 300_000 }, () => {
  const { dir, write, setSpec, get, send, run, apply, plan, history } = realApi({
    spec: () => ({ podSecurity: 'baseline' }),
    fileOf: (spec) => withoutProtections({ podSecurity: 'baseline', ...spec }),
    flags: { 'admission-control-config-file': 'nodes/cp1/etc/kubernetes/policy/pod-security.yaml' },
  });
  /** For each workload in a namespace, the response of the API server to one of its pods. */
  const admissionsIn = async (namespace: string) => {
    await send('POST', `/api/v1/namespaces/${namespace}/serviceaccounts`, { metadata: { name: 'default' } });
    const responses: string[] = [];
    for (const kind of ['deployments', 'daemonsets', 'statefulsets'])
      for (const { metadata, spec } of (await get(`/apis/apps/v1/namespaces/${namespace}/${kind}`)).items) {
        const pod = { metadata: { ...spec.template.metadata, name: metadata.name }, spec: spec.template.spec };
        const { status, body } = await send('POST', `/api/v1/namespaces/${namespace}/pods?dryRun=All`, pod);
        responses.push(status === 201 ? 'admitted' : textAt(body, 'message'));
      }
    return responses;
  };
  /** Stores an archive as a download does. */
  const store = ({ chart = 'oci://quay.io/cilium/charts/cilium', repository = '', version = '' }) => {
    const name = `${basename(chart)}-${version}.tgz`;
    const content = readFileSync(published(name));
    write(`charts/${name}`, content);
    write(
      `charts/${name}.sha256`,
      `# ${`${repository} ${chart}`.trim()}\n${createHash('sha256').update(content).digest('hex')}  ${name}\n`,
    );
  };
  const template = (...args: readonly string[]) => execFileSync('helm', ['template', ...args], { maxBuffer: 1 << 26 });
  const setCilium = (version: string, more = {}) => {
    store({ version });
    setSpec({ networking: { plugin: 'cilium', cilium: { version } }, ...more });
  };
  const authority = async () => (await get('/api/v1/namespaces/kube-system/secrets/cilium-ca')).data;
  const agent = () => get('/apis/apps/v1/namespaces/kube-system/daemonsets/cilium');

  test('Cilium is taken over from addons/, planned without changes, and upgraded with the same CA', async () => {
    write(
      'addons/10-cilium.yaml',
      template('cilium', published('cilium-1.19.4.tgz'), '--namespace=kube-system', '--set=ipam.mode=kubernetes'),
    );
    await apply();
    const [before, { uid }] = [await authority(), (await agent()).metadata];
    write('addons/10-cilium.yaml', '');
    setCilium('1.19.4');
    expect(await apply(0, '--prune')).toContain('~ DaemonSet kube-system/cilium: moves into the release');
    expect(await plan(0, '--prune')).toContain('nothing to do');
    setCilium('1.19.5');
    const text = await apply(0, '--prune');
    expect(text).toMatch(/version 1.19.4 → 1.19.5 .*~ DaemonSet kube-system\/cilium: .*containers\[0\].image/);
    expect(text).not.toContain('cilium-ca');
    expect([await authority(), (await agent()).metadata.uid]).toEqual([before, uid]);
    expect(history('kube-system', 'cilium')).toEqual(['superseded', 'deployed']);
    expect(await run(0, 'images', 'list')).toContain('quay.io/cilium/cilium:v1.19.5@sha256:');
  });

  test('Cilium is installed from scratch, follows the endpoint, and replaces kube-proxy', async () => {
    execFileSync('helm', ['uninstall', 'cilium', '--namespace=kube-system', '--kubeconfig=super-admin.conf'], {
      cwd: dir,
    });
    // no controller finishes its deletion here
    await send('PUT', '/api/v1/namespaces/cilium-secrets/finalize', { metadata: { name: 'cilium-secrets' } });
    setCilium('1.19.5', { proxy: { disabled: true } });
    expect(await apply()).toContain('+ DaemonSet kube-system/cilium');
    const { data } = await get('/api/v1/namespaces/kube-system/configmaps/cilium-config');
    expect(data).toMatchObject({ ipam: 'kubernetes', 'kube-proxy-replacement': 'true' });
    const { env } = (await agent()).spec.template.spec.containers[0];
    expect(env).toContainEqual({ name: 'KUBERNETES_SERVICE_HOST', value: 'localhost' });
    setCilium('1.19.5', { proxy: { disabled: true }, controlPlaneEndpoint: undefined });
    expect(await plan(2)).toMatch(/~ DaemonSet kube-system\/cilium: .*env\[\d+\].value/);
    setSpec({ networking: { plugin: 'flannel' } });
    expect(await plan(76)).toContain('the cluster runs cilium');
  });

  test.each([...EXAMPLES])(
    'the example "%s" is installed, has pods that PodSecurity admits, and then has no changes',
    async (heading, { spec, files }) => {
      rmSync(join(dir, 'addons'), { recursive: true, force: true });
      for (const [path, text] of files) write(path, text);
      if (heading === 'Calico')
        write('addons/00-calico.yaml', template(published('crd.projectcalico.org.v1-v3.32.1.tgz')));
      if (heading === 'A Gateway') write('addons/00-gateway-api.yaml', readFileSync(published('gateway-api.yaml')));
      for (const chart of spec.charts ?? [spec.networking.cilium]) store(chart);
      setSpec(spec);
      const text = await apply(0, '--timeout=60s');
      expect(text).toMatch(/Helm release \S+ (?:created|changed)/);
      expect(text).not.toContain('PodSecurity');
      expect(new Set(await admissionsIn(spec.charts?.[0].namespace ?? 'kube-system'))).toEqual(new Set(['admitted']));
      expect(await plan(0)).toContain('nothing to do');
    },
  );

  test("PodSecurity rejects MetalLB's speaker without the label of the example", async () => {
    const metadata = { labels: { 'pod-security.kubernetes.io/enforce': null } };
    await send('PATCH', '/api/v1/namespaces/metallb-system', { metadata });
    await expect.poll(() => admissionsIn('metallb-system')).toContainEqual(expect.stringContaining('PodSecurity'));
  });
});

describe('Cilium, Traefik and kube-prometheus-stack with ServiceMonitors', { timeout: 600_000 }, () => {
  const { write, setSpec, get, send, run, apply, plan } = realApi();
  const source = (name: string, version: string, values: object) => {
    const chart = `charts/${name}-${version}.tgz`;
    write(chart, readFileSync(published(basename(chart))));
    return { chart, version, values };
  };
  const use = (traefik: string) => {
    const monitored = { prometheus: { enabled: true, serviceMonitor: { enabled: true } } };
    const values = {
      metrics: { prometheus: { service: { enabled: true }, serviceMonitor: { enabled: true } } },
      ingressRoute: { dashboard: { enabled: true } },
      providers: { kubernetesGateway: { enabled: true } },
    };
    setSpec({
      networking: { plugin: 'cilium', cilium: source('cilium', '1.19.5', { ...monitored, operator: monitored }) },
      charts: [
        { name: '30-traefik', namespace: 'traefik', ...source('traefik', traefik, values) },
        { name: '40-monitoring', namespace: 'monitoring', ...source('kube-prometheus-stack', '88.5.3', {}) },
      ],
    });
  };
  const ROUTES = '/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes';

  test('are listed and installed in one run, and then have no changes', async () => {
    write('addons/00-gateway-api.yaml', readFileSync(published('gateway-api-experimental.yaml')));
    use('41.3.0');
    expect(await run(0, 'images', 'list')).toMatch(/(?=.*cilium\/cilium:)(?=.*traefik:)(?=.*prometheus-operator:)/);
    const text = await apply(0, '--timeout=120s', '--verbose');
    const { items } = await get('/apis/monitoring.coreos.com/v1/servicemonitors');
    const monitors = items.map(({ metadata }: never) => `${metadata['namespace']}/${metadata['name']}`);
    expect(monitors).toEqual(expect.arrayContaining(['kube-system/cilium-agent', 'traefik/traefik']));
    for (const name of monitors) expect(text).toContain(`+ ServiceMonitor ${name} `);
    expect(await get('/apis/traefik.io/v1alpha1/namespaces/traefik/ingressroutes/traefik-dashboard')).toBeDefined();
    expect(await plan(0)).toContain('nothing to do');
  });

  test('keep the experimental fields of routes with a Traefik chart that has the standard channel', async () => {
    const route = { metadata: { name: 'shop' }, spec: { rules: [{ retry: { attempts: 3 } }] } };
    await send('POST', ROUTES, { apiVersion: 'gateway.networking.k8s.io/v1', kind: 'HTTPRoute', ...route });
    use('39.0.9');
    expect(await apply()).toMatch(/takes precedence.*41.3.0 → 39.0.9 \(downgrade\)/);
    expect((await get(`${ROUTES}/shop`)).spec.rules[0].retry).toEqual({ attempts: 3 });
    expect(await plan(0)).toContain('nothing to do');
  });
});
