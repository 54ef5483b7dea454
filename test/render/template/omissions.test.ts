import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import { checkUserTemplates } from '../../../src/render/template/check.ts';
import { TEMPLATE_NAMES } from '../../../src/render/template/template.ts';
import { withUserTemplates } from '../../../src/render/template/user.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { clusterOf, contextFor, specOf } from '../../support/render-fixtures.ts';

const API_SERVER = 'manifests/kube-apiserver.yaml';
const DROP_IN = 'kubelet/20-bootstrap.conf';
const KUBE_VIP = { controlPlaneEndpoint: '10.0.0.100', loadBalancer: { type: 'kube-vip' } };

const builtin = (name: string) => readFileSync(new URL(`../../../templates/${name}.hbs`, import.meta.url), 'utf8');

/** A built-in template without this block, like a copy from an earlier version. */
const without = (name: string, block: string) =>
  builtin(name).replace(new RegExp(`\\{\\{#if ${block}\\}\\}\\n[\\s\\S]*?\\{\\{/if\\}\\}\\n`), '');

async function warnings(spec: object, templates: Readonly<Record<string, string>>): Promise<readonly string[]> {
  const cluster = clusterOf(spec);
  const own = Object.entries(templates).map(([name, text]) => ({ name, file: `templates/${name}.hbs`, text }));
  const context = await contextFor(cluster, await withUserTemplates(builtinTemplates(), own));
  return checkUserTemplates(cluster, context).map(describeDiagnostic);
}

test('an old copy of the API server template is reported if the cluster needs the shutdown delay', async () => {
  const old = without(API_SERVER, 'shutdownDelay');
  expect(await warnings(specOf(3), { [API_SERVER]: old })).toEqual([
    expect.stringMatching(/^templates\/manifests\/kube-apiserver.yaml.hbs:1:1: lacks .*--shutdown-delay-duration=30s/),
  ]);
  expect(await warnings(specOf(3, { loadBalancer: { shutdownDelay: '0s' } }), { [API_SERVER]: old })).toEqual([]);
  expect(await warnings(specOf(3), { [API_SERVER]: `{{! without shutdownDelay }}\n${old}` })).toEqual([]);
});

test('an old copy of the kubelet drop-in is reported if kube-vip needs the file that it writes', async () => {
  const old = { [DROP_IN]: without(DROP_IN, 'balancerAddress') };
  expect(await warnings(specOf(3, KUBE_VIP), old)).toEqual([expect.stringContaining('/run/kube-vip.yaml')]);
  expect(await warnings(specOf(3), old)).toEqual([]);
});

test('an old copy of the configuration of HAProxy is reported if it lacks the check of etcd', async () => {
  const name = 'load-balancer/haproxy.cfg';
  const spec = specOf(3, { controlPlaneEndpoint: '10.0.0.100:8443', loadBalancer: { type: 'haproxy-keepalived' } });
  const old = without(name, 'checksEtcd');
  expect(await warnings(spec, { [name]: old })).toEqual([expect.stringContaining('uri /livez')]);
  const withCheck = builtin(name).replace(/\{\{#if checksEtcd\}\}\n(.*?)\{\{\/if\}\}\n/s, '$1');
  expect(await warnings(spec, { [name]: withCheck })).toEqual([]);
});

test('old copies of the kube-vip templates are reported if they disable the load balancer for Services', async () => {
  const [pod, rights] = ['manifests/kube-vip.yaml', 'cluster/kube-vip.yaml'];
  const old = {
    [pod]: builtin(pod).replace('{{yaml services}}', '"false"'),
    [rights]: builtin(rights).replace(/\{\{#if services\}\}.*?\{\{\/if\}\}\n/gs, ''),
  };
  const loadBalancer = { type: 'kube-vip', interface: 'eth0', services: true };
  expect([...(await warnings(specOf(3, { ...KUBE_VIP, loadBalancer }), old))].sort()).toEqual([
    expect.stringMatching(/cluster\/kube-vip.*plndr-svcs-lock/),
    expect.stringMatching(/manifests\/kube-vip.*: `svc_enable: "true"`;/),
  ]);
  expect(await warnings(specOf(3, KUBE_VIP), old)).toEqual([]);
});

test('a missing flag is reported, but not one with a different value', async () => {
  const changed = (to: string) => ({
    [API_SERVER]: builtin(API_SERVER).replace('    - --allow-privileged=true\n', to),
  });
  expect(await warnings(specOf(1), changed(''))).toEqual([expect.stringContaining('without allow-privileged')]);
  expect(await warnings(specOf(1), changed('    - --allow-privileged=false\n'))).toEqual([]);
});

test('copies of the current templates are not reported as outdated', async () => {
  const all = Object.fromEntries(TEMPLATE_NAMES.map((name) => [name, builtin(name)]));
  const found = await warnings(specOf(3, KUBE_VIP), all);
  expect(found.filter((line) => !line.includes('is not used'))).toEqual([]);
});
