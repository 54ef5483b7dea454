import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { parse } from 'yaml';
import { bootstrap } from '../support/bootstrap.ts';
import { must, reinstallHosts, toggleLogLevel, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, KEEP } from '../support/places.ts';
import { expectPoliciesEnforced } from '../support/policies.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { KINDS, type Kind, nodeArgument } from './kinds.ts';
import { deployWeb, expectTraffic } from './traffic.ts';

const spec = () => parse(readFileSync(join(CLUSTER, 'cluster.yaml'), 'utf8')).spec;
const nodes = (): string[] => spec().nodes.map(({ name }: { name: string }) => name);
const controlPlane = () => nodes().filter((name) => name.startsWith('cp'));
const onControlPlane = (command: string) => Promise.all(controlPlane().map((name) => inHost(name, command)));
const run = async (command: string) => must(await bootstrap(...command.split(' ')));

const servedCertificates = () => onControlPlane('openssl s_client -connect localhost:6443 </dev/null | openssl x509');

async function create(kind: Kind) {
  await rig('down');
  await rig('up', '0');
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  await kind.create();
  await deployWeb();
}

async function addWorker({ families }: Kind) {
  await rig('new', 'w2');
  await rig('start', 'w2');
  await run(`nodes add ${nodeArgument('w2', families)} --role worker --yes`);
  expect(nodes()).toContain('w2');
}

async function changeFlag() {
  const flag = toggleLogLevel('apiServer');
  await run('apply --yes');
  for (const command of await onControlPlane('pgrep -ax kube-apiserver')) expect(command).toContain(flag);
}

async function renew() {
  const before = await servedCertificates();
  await run('certs renew --apply --yes');
  for (const served of await servedCertificates()) expect(before).not.toContain(served);
}

async function rotateCas() {
  const trustedCas = async () => {
    const bundles = await onControlPlane('find /etc/kubernetes/pki -name "*ca-bundle.crt" -exec cat {} +');
    return bundles.join('').match(/-----BEGIN[^-]+-----[^-]+/g) ?? [];
  };
  const before = await trustedCas();
  expect(before).not.toEqual([]);

  await run('certs rotate-ca all --apply --yes --restart-workloads --settle 20s');
  for (const ca of await trustedCas()) expect(before).not.toContain(ca);
}

async function replaceMachine({ prepare }: Kind) {
  await rig('kill', 'cp2');
  const write = ['annotate', 'namespace', 'default', 'lost=cp2', '--overwrite', '--request-timeout=5s'];
  await until('the API accepts a write without cp2', () => kubectl(...write));

  await reinstallHosts('cp2');
  await prepare?.('cp2');
  await run('nodes replace cp2 --yes');
  expect(await kubectl('get', 'namespace', 'default', '-o', 'jsonpath={.metadata.annotations.lost}')).toBe('cp2');
}

async function restore() {
  await kubectl('create', 'secret', 'generic', 'before', '--from-literal=key=value');
  const { file } = JSON.parse((await run('etcd snapshot -o json')).stdout);
  await kubectl('delete', 'secret', 'before');
  await kubectl('create', 'secret', 'generic', 'after');

  await run(`etcd restore ${file} --yes`);
  expect(await kubectl('get', 'secrets', '-o', 'name')).toBe('secret/before\n');
}

async function cutPower({ name, etcdHosts = [] }: Kind) {
  await kubectl('annotate', 'namespace', 'default', 'last=write', '--overwrite');
  await rig('kill', ...nodes(), ...etcdHosts);
  await rig('start', ...nodes(), ...etcdHosts);

  const began = performance.now();
  const read = ['get', 'namespace', 'default', '-o', 'jsonpath={.metadata.annotations.last}', '--request-timeout=5s'];
  expect(await until('the API responds', () => kubectl(...read), 300)).toBe('write');
  figure(name, 'from power-on until the API responds', (performance.now() - began) / 1000, 's');
  await waitUntilHealthy();

  const { loadBalancer, controlPlaneEndpoint } = spec();
  if (!['kube-vip', 'haproxy-keepalived'].includes(loadBalancer?.type)) return;
  const addresses = (await onControlPlane('ip -o address show scope global')).join('').match(/(?<=inet6? )[^/]+/g);
  expect(addresses?.filter((address) => controlPlaneEndpoint.includes(address))).toHaveLength(1);
}

describe.for(KINDS.map((kind) => [kind.name, kind] as const))('%s:', { timeout: 45 * 60_000 }, ([, kind]) => {
  let failedStep: string | undefined;

  function step(title: string, act: (kind: Kind) => Promise<unknown>) {
    test(title, async ({ skip }) => {
      const reason = kind.whySkipped?.();
      if (reason) skip(reason);
      if (failedStep) throw new Error(`not run, because an earlier step failed: ${failedStep}`);
      failedStep = title;
      await act(kind);
      await expectTraffic(nodes(), kind.families);
      await waitUntilHealthy();
      failedStep = undefined;
    });
  }

  beforeAll(() => {
    if (!kind.whySkipped) needNetworkImages();
    if (!kind.whySkipped && kind.enforcesPolicies) needNetworkImages(['kube-router']);
    vi.stubEnv('RIG_NO_CNI', '1');
    vi.stubEnv('RIG_IPV6', kind.ipv6);
  });
  afterAll(async () => {
    kind.stop?.();
    vi.unstubAllEnvs();
    if (!KEEP) await rig('down');
  });

  step('is created', create);
  for (const [title, act] of Object.entries(kind.ownSteps ?? {})) step(title, act);
  step('gets a worker', addWorker);
  step('gets a new flag', changeFlag);
  step('renews its certificates', renew);
  step('rotates all CAs', rotateCas);
  if (kind.enforcesPolicies) step('then enforces NetworkPolicies', () => expectPoliciesEnforced('w2', 'cp1'));
  step('replaces a lost machine', replaceMachine);
  if (!kind.etcdHosts) step('is restored from a snapshot', restore);
  step('starts again after a power failure of all machines', cutPower);
});
