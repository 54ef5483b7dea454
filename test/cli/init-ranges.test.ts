import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapHere, emptyDir } from '../support/cli.ts';
import { withoutProtections } from '../support/without-protections.ts';

// @module-tag slow: 5 s

const IPV4 = ['10.96.0.0/12', '10.244.0.0/16'];
const IPV6 = ['fd00:96::/112', 'fd00:10:244::/56'];
const DUAL_NODE = '--node cp1=10.0.0.11,fd00::11';

/** The Service and pod ranges that kube-controller-manager gets. */
async function rangesAfterInit(dir: string, options = '') {
  const ran = await bootstrapHere(dir, 'init', ...options.split(' ').filter(Boolean));
  expect(ran.status, ran.stderr).toBe(0);
  const manifest = readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/kube-controller-manager.yaml'), 'utf8');
  return ['service-cluster-ip-range', 'cluster-cidr'].map(
    (flag) => new RegExp(`--${flag}=([^"\\s]+)`).exec(manifest)?.[1],
  );
}

test.each([
  ['--node cp1=10.0.0.11', IPV4],
  ['--node cp1=fd00::11', IPV6],
  [DUAL_NODE, ['10.96.0.0/12,fd00:96::/112', '10.244.0.0/16,fd00:10:244::/56']],
  ['--node cp1=fd00::11,10.0.0.11', ['fd00:96::/112,10.96.0.0/12', 'fd00:10:244::/56,10.244.0.0/16']],
  [`${DUAL_NODE} --worker w1=10.0.0.21`, IPV4],
  [`${DUAL_NODE} --service-cidr 10.96.0.0/12`, IPV4],
  [`${DUAL_NODE} --pod-network-cidr 10.244.0.0/16`, IPV4],
  [`${DUAL_NODE} --set spec.controllerManager.extraArgs.node-cidr-mask-size=25`, IPV4],
  ['--node cp1=10.100.0.11 --worker w1=10.244.3.4', ['172.30.0.0/16', '172.28.0.0/16']],
  ['--node cp1=172.30.0.11 --endpoint 10.96.0.5', ['10.43.0.0/16', '10.244.0.0/16']],
  ['--node cp1=fd00:96::11', ['fd01:96::/112', 'fd00:10:244::/56']],
  ['--node cp1=10.0.0.11 --service-cidr 10.244.0.0/20', ['10.244.0.0/20', '172.28.0.0/16']],
  ['--node cp1=10.0.0.11 --set spec.nodes[0].addresses=[10.244.0.11]', ['10.96.0.0/12', '172.28.0.0/16']],
])('init %s uses the ranges %j', async (options, ranges) => {
  expect(await rangesAfterInit(emptyDir(), options)).toEqual(ranges);
});

test('a range that another setting repeats is not changed, so a node in it is rejected', async () => {
  const options = ['--node', 'cp1=10.100.0.11', '--set', 'spec.kubelet.config.clusterDNS=[10.96.0.10]'];
  const { status, stderr } = await bootstrapHere(emptyDir(), 'init', ...options);
  expect([status, stderr]).toEqual([65, expect.stringContaining('is in the service subnet 10.96.0.0/12')]);
});

test('the nodes of an inventory count, a range of a profile is kept, and the command can be repeated', async () => {
  const dir = emptyDir();
  mkdirSync(join(dir, 'profiles'));
  const profile = 'apiVersion: bootstrap/v1alpha1\nkind: Profile\nspec: {networking: {podSubnet: 172.30.0.0/16}}\n';
  writeFileSync(join(dir, 'profiles/site.yaml'), profile);
  writeFileSync(join(dir, 'hosts.csv'), 'name,address,role\ncp1,10.100.0.11,control-plane\n');
  const options = `--profile site --nodes ${join(dir, 'hosts.csv')}`;

  expect(await rangesAfterInit(dir, options)).toEqual(['10.43.0.0/16', '172.30.0.0/16']);
  expect(await rangesAfterInit(dir, options)).toEqual(['10.43.0.0/16', '172.30.0.0/16']);
});

test.each([
  ['10.100.0.11,fd00::11', IPV4],
  ['fd00::11', IPV6],
])('an existing cluster at %s has the default ranges, also after its file was lost', async (addresses, ranges) => {
  const dir = emptyDir();
  const spec = { networking: { plugin: 'flannel' }, nodes: [{ name: 'cp1', addresses: addresses.split(',') }] };
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(withoutProtections(spec)));
  const running = emptyDir();
  await rangesAfterInit(running, '--node cp1=10.0.0.11');
  expect(await rangesAfterInit(dir, `--pki ${join(running, 'pki')}`)).toEqual(ranges);

  rmSync(join(dir, 'cluster.yaml'));
  expect(await rangesAfterInit(dir, `--node cp1=${addresses}`)).toEqual(ranges);
});
