import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { chartArchive, definition, deployment, shopChart } from '../support/charts.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { running } from '../support/running.ts';
import { BROKEN, ENDLESS } from '../support/workload-status.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 90 s
describe.runIf(hasChartTools())('with the real API server and Helm', { timeout: 300_000 }, () => {
  const { dir, write, setSpec, get, send, run, apply, plan, history } = realApi();
  const shop = (version: string, more = {}) => ({
    name: '20-shop',
    chart: `shop-${version}.tgz`,
    version,
    namespace: 'shop',
    ...more,
  });
  const setShop = (values = {}, more = {}) => setSpec({ charts: [shop('2.0.0', { values, ...more })] });
  const imageOf = async (path: string) => (await get(path))?.spec.template.spec.containers[0].image;
  const SHOP = '/apis/apps/v1/namespaces/shop/deployments/shop';
  const HOOK = '/apis/batch/v1/namespaces/shop/jobs/migrate';
  const GATES = '/apis/apiextensions.k8s.io/v1/customresourcedefinitions/gates.example.com';
  afterAll(() => vi.unstubAllEnvs());

  test('a chart whose first installation fails is kept, and is installed when it is fixed', async () => {
    for (const version of ['1.0.0', '2.0.0']) write(`shop-${version}.tgz`, await shopChart(version));
    setSpec({ charts: [shop('1.0.0', { values: { hook: BROKEN } })] });
    expect(await plan(2)).toMatch(
      /\+ Helm release shop\/shop .*\+ Deployment shop\/shop .*\+ Job shop\/migrate \(hook\)/,
    );
    expect(await apply(1)).toMatch(/Helm release shop\/shop: failed pre-install/);
    expect(history('shop', 'shop')).toEqual(['failed']);
    setSpec({ charts: [shop('1.0.0')] });
    await apply();
    expect(history('shop', 'shop')).toEqual(['deployed']);
    expect(await plan(0)).toContain('nothing to do');
  });

  test('an upgrade is planned by fields, runs its hook, and updates the CustomResourceDefinitions', async () => {
    setShop();
    const text = await plan(2);
    expect(text).toContain('~ Helm release shop/shop: version 1.0.0 → 2.0.0');
    expect(text).toContain('~ Deployment shop/shop: spec.template.spec.containers[0].image');
    await apply();
    expect([await imageOf(SHOP), await imageOf(HOOK)]).toEqual(['example.com/shop:2.0.0', 'example.com/migrate:2.0.0']);
    expect((await get(GATES)).metadata.labels.version).toBe('2.0.0');
  });

  test('an upgrade that does not become ready is rolled back, with the events of its pods', async () => {
    const involvedObject = { kind: 'Pod', namespace: 'shop', name: 'shop-abc' };
    const event = {
      metadata: { name: 'shop-abc.1' },
      involvedObject,
      type: 'Warning',
      message: 'Failed to pull image',
    };
    await send('POST', '/api/v1/namespaces/shop/events', event);
    setShop({ image: BROKEN });
    const text = await apply(1, '--timeout=10s');
    expect(text).toMatch(/is not ready: .*Pod shop-abc: Failed to pull image .*was rolled back to revision 2 /);
    expect(await imageOf(SHOP)).toBe('example.com/shop:2.0.0');
    const revisions = history('shop', 'shop');
    expect(await plan(2)).toMatch(/shop\/shop has failed before, so the rollout will stop at it.*--retry/);
    expect(await apply(76)).toContain('the same upgrade of Helm release shop/shop has failed before');
    expect(history('shop', 'shop')).toEqual(revisions);
    expect(await apply(1, '--retry', '--timeout=3s')).toContain('was rolled back');
    setShop();
    expect(await plan(0)).toContain('nothing to do');
  });

  test('a release that a killed run has left pending is repaired', async () => {
    setShop({ hook: ENDLESS });
    const killed = running(dir, 'apply', '--objects', '--yes');
    await eventually('the hook runs', async () => (await imageOf(HOOK)) === ENDLESS, 120);
    await killed.kill();
    expect(history('shop', 'shop').at(-1)).toBe('pending-upgrade');
    const status = () => run(2, 'status', '--kubeconfig', 'super-admin.conf');
    expect(await status()).toContain('Helm did not finish');
    setSpec({});
    expect(await status()).not.toContain('Helm did not finish');
    const { uid } = (await get(SHOP)).metadata;
    setShop({ image: 'example.com/shop:3' });
    expect(await apply()).toMatch(/chart or values \(resumed; rolled back to revision \d+ if it fails/);
    expect(history('shop', 'shop').at(-1)).toBe('deployed');
    expect([await imageOf(SHOP), (await get(SHOP)).metadata.uid]).toEqual(['example.com/shop:3', uid]);
  });

  test('the next run waits for a file that never became ready, and CustomResourceDefinitions are applied first', async () => {
    write(
      'addons/10-door.yaml',
      'apiVersion: example.com/v1\nkind: Door\nmetadata: {name: front, namespace: default}\n',
    );
    write(
      'addons/30-web.yaml',
      `${deployment('web', BROKEN, 'default')}---\n${definition('1').replace(/gate/g, 'door').replace('Gate', 'Door')}`,
    );
    for (const expected of ['+ Deployment default/web', '~ addons/30-web.yaml: is awaited']) {
      const text = await apply(1, '--timeout=5s');
      expect(text).toContain(expected);
      expect(text).toContain('addons/30-web.yaml was applied, but is not ready');
    }
    expect(await get('/apis/example.com/v1/namespaces/default/doors/front')).toBeDefined();
    write('addons/30-web.yaml', deployment('web', 'example.com/web:1', 'default'));
    await apply();
  });

  test('objects move from a file into a release without being deleted, but not those of others', async () => {
    const WEB = '/apis/apps/v1/namespaces/default/deployments/web';
    const { uid } = (await get(WEB)).metadata;
    const map = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: theirs}\n';
    write(
      'web.tgz',
      await chartArchive('web', '1.0.0', {
        'templates/all.yaml': `${deployment('web', 'example.com/web:2')}---\n${map}`,
      }),
    );
    setSpec({ charts: [{ name: 'web', chart: 'web.tgz', version: '1.0.0', namespace: 'default' }] });
    expect(await plan(65)).toContain(
      'addons/30-web.yaml and Helm release default/web both contain Deployment default/web',
    );
    rmSync(join(dir, 'addons/30-web.yaml'));
    await send('POST', '/api/v1/namespaces/default/configmaps', { metadata: { name: 'theirs' } });
    expect(await plan(76)).toContain('would overwrite objects of others: ConfigMap default/theirs');
    await send('DELETE', '/api/v1/namespaces/default/configmaps/theirs');
    const text = await apply();
    expect(text).toContain('~ Deployment default/web: moves into the release');
    expect(text).toContain('Helm release shop/shop is kept');
    expect([await imageOf(WEB), (await get(WEB)).metadata.uid]).toEqual(['example.com/web:2', uid]);
  });

  test('only --prune uninstalls a release, and never a network plugin', async () => {
    write(
      'cilium.tgz',
      await chartArchive('cilium', '1.19.5', {
        'templates/all.yaml': deployment('cilium', '{{ .Values.k8sServiceHost }}'),
      }),
    );
    setSpec({ networking: { plugin: 'cilium', cilium: { chart: 'cilium.tgz', version: '1.19.5' } } });
    expect(await apply(0, '--prune')).toMatch(
      /- Helm release default\/web - ConfigMap default\/theirs - Deployment default\/web/,
    );
    expect([history('default', 'web'), history('shop', 'shop'), await get(SHOP)]).toEqual([[], [], undefined]);
    expect(await get(GATES)).toBeDefined();
    setSpec({});
    expect(await apply(0, '--prune')).toContain('it is the network plugin');
    expect(await imageOf('/apis/apps/v1/namespaces/kube-system/deployments/cilium')).toBe('localhost');
  });

  test('an archive is downloaded once, and must keep its digest', async () => {
    let served = await shopChart('3.0.0');
    const index =
      'apiVersion: v1\nentries: {shop: [{apiVersion: v2, name: shop, version: 3.0.0, urls: [shop-3.0.0.tgz]}]}';
    const server = createServer(({ url }, answer) => answer.end(url === '/index.yaml' ? index : served));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close());
    const repository = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    setSpec({ charts: [shop('3.0.0', { chart: 'shop', repository })] });
    expect(await plan(76, '--frozen')).toContain('charts/shop-3.0.0.tgz must be downloaded first');
    await run(0, 'render');
    expect(
      execFileSync('sha256sum', ['-c', 'shop-3.0.0.tgz.sha256'], { cwd: join(dir, 'charts') }).toString(),
    ).toContain('OK');
    served = await shopChart('6.6.6');
    expect(await run(0, 'images', 'list')).toMatch(/example.com\/migrate:3.0.0 example.com\/shop:3.0.0/);
    write('charts/shop-3.0.0.tgz', served);
    expect(await plan(76)).toContain('charts/shop-3.0.0.tgz does not match');
    rmSync(join(dir, 'charts/shop-3.0.0.tgz'));
    expect(await plan(76)).toContain('its publisher has changed it');
  });

  test('encrypted values and manifests are applied, and appear in no output', async () => {
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
    await run(0, 'pki', 'encrypt');
    write('charts/secret.yaml', 'password: hunter2-of-shop\n');
    write(
      'addons/05-token.yaml',
      'apiVersion: v1\nkind: Secret\nmetadata: {name: token, namespace: default}\nstringData: {a: hunter2}\n',
    );
    await run(0, 'pki', 'encrypt', 'charts/secret.yaml', 'addons/05-token.yaml');
    setShop({ reject: true }, { valuesFiles: ['charts/secret.yaml.age'] });
    expect(await apply(1)).toContain('rejected [secret]');
    setShop({}, { valuesFiles: ['charts/secret.yaml.age'] });
    expect(await apply(0, '--verbose')).not.toContain('hunter2');
    expect(atob((await get('/api/v1/namespaces/shop/secrets/shop')).data.password)).toBe('hunter2-of-shop');
    expect(atob((await get('/api/v1/namespaces/default/secrets/token')).data.a)).toBe('hunter2');
  });

  test('a chart that is left to another tool is not changed, not installed again, and not uninstalled', async () => {
    setShop({ image: 'example.com/shop:9' }, { updates: 'never' });
    expect(await apply()).toContain('~ Helm release shop/shop: updates');
    await send('DELETE', '/api/v1/namespaces/shop/secrets/sh.helm.release.v1.shop.v1');
    expect(await plan(0)).toContain('nothing to do');
    setSpec({});
    expect(await apply(0, '--prune')).not.toContain('shop');
    expect(await imageOf(SHOP)).toBe('example.com/shop:2.0.0');
  });
});
