import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, type Ran } from '../../support/cli.ts';
import { newClusterText, profileText, repository, THREE_NODES } from '../../support/repository.ts';

// @module-tag slow: 15 s
const WORKER = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'] };
const CP4 = { name: 'cp4', addresses: ['10.0.0.14'] };
const WEB = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'web' },
  spec: { containers: [{ name: 'a', image: 'a:1' }] },
};
const [CP1, CP2, CP3] = THREE_NODES;

const flat = ({ stdout }: Ran) => stdout.replace(/\s+/g, ' ');
const summaryOf = (ran: Ran) => flat({ ...ran, stdout: ran.stdout.split('\n\n').at(-1) ?? '' });

describe('the commits of an upgrade in a profile', () => {
  const OLD = { kubernetesVersion: 'v1.35.3' };
  const NEW = { kubernetesVersion: 'v1.36.2' };
  const FINISHED = { ...NEW, upgrade: { finished: 'v1.36.2' } };

  /** The last settings are in the working tree. */
  function history(...specs: readonly object[]) {
    const repo = repository({});
    const cluster = newClusterText({ profiles: ['./acme.yaml'], packages: {}, nodes: [...THREE_NODES, WORKER] });
    for (const spec of specs) {
      repo.commit();
      repo.write({ 'cluster.yaml': cluster, 'acme.yaml': profileText(spec) });
    }
    return repo;
  }

  test('the first one keeps the kubelets, and names the next step', () => {
    const repo = history(OLD, NEW);
    expect(JSON.parse(repo.plan('-o', 'json').stdout)).toMatchObject({ packages: [], leaves: null });
    expect(flat(repo.plan())).toMatch(/finished: v1.36.2.* acme.yaml.*kubelets keep their version/);
  });

  test('the second one cannot be undone, and drains every node', () => {
    const repo = history(OLD, NEW, FINISHED);
    expect(summaryOf(repo.plan())).toMatch(
      /^cannot be undone: finishes the upgrade from v1.35.3; drains cp1, cp2, cp3 and w1; installs kubelet 1.36.2;.* etcd(?!.*nothing else)/,
    );
    expect(JSON.parse(repo.plan('-o', 'json').stdout).packages[3]).toMatchObject({
      ...{ node: 'w1', drains: true },
      programs: [{ program: 'kubelet', from: '1.35.3', to: '1.36.2' }],
    });
  });

  test('a shallow clone also shows the end of the upgrade', () => {
    const repo = history(OLD, NEW, NEW);
    const clone = repo.clone('--depth=1');
    writeFileSync(join(clone, 'acme.yaml'), profileText(FINISHED));
    expect(summaryOf(bootstrap(clone, 'plan', '--base', 'HEAD'))).toMatch(/^cannot be undone/);
  });

  test('a patch release updates the kubelets without a drain', () => {
    expect(summaryOf(history(OLD, { kubernetesVersion: 'v1.35.4' }).plan())).toMatch(/^installs kubelet 1.35.4; /);
  });

  test.each<[string, readonly object[], number]>([
    ['a revert of the first one', [OLD, NEW, OLD], 2],
    ['a revert after the second one', [OLD, NEW, FINISHED, OLD], 76],
    ['a downgrade of a cluster that was never upgraded', [NEW, OLD], 76],
    ['both in one commit', [OLD, FINISHED], 76],
  ])('%s has the exit status that `apply` would cause', (_, specs, status) => {
    expect(history(...specs).plan().status).toBe(status);
  });
});

describe('the row of a cluster begins with its most dangerous effect', () => {
  const cpuPolicy = { kubelet: { config: { cpuManagerPolicy: 'static', reservedSystemCPUs: '0' } } };
  const tainted = { ...WORKER, taints: [{ key: 'a', effect: 'NoExecute' }] };

  test.each<[string, object, string]>([
    [
      'a swapped node',
      { nodes: [CP1, CP2, CP4, WORKER] },
      'removes the etcd member of cp3; removes cp3; drains cp3; adds an etcd member on cp4',
    ],
    ['a removed worker', { nodes: THREE_NODES }, 'removes w1; drains w1'],
    ['a policy of the kubelet', cpuPolicy, 'drains cp1, cp2, cp3 and w1; restarts kubelet'],
    ['a taint', { nodes: [...THREE_NODES, tainted] }, 'evicts pods from Node w1'],
    [
      'a new address',
      { nodes: [CP1, CP2, { ...CP3, addresses: ['10.0.0.33'] }, WORKER] },
      'moves the etcd member of cp3; restarts etcd',
    ],
    [
      'two settings',
      { scheduler: { extraArgs: { v: 4 } }, kubelet: { config: { maxPods: 9 } } },
      'restarts kubelet and kube-scheduler',
    ],
  ])('%s', (_, edit, beginning) => {
    const nodes = [...THREE_NODES, WORKER];
    const repo = repository({ 'clusters/a/cluster.yaml': newClusterText({ nodes }) });
    repo.write({ 'clusters/a/cluster.yaml': newClusterText({ nodes, ...edit }) });
    expect(flat(repo.plan('--dir', 'clusters/*'))).toContain(`RESULT clusters/a ${beginning}`);
  });
});

describe('several clusters', () => {
  const site = (name: string, net: number, endpoint = `${name}.example.com`) => ({
    [`clusters/${name}/cluster.yaml`]: newClusterText({
      profiles: ['../../acme.yaml'],
      controlPlaneEndpoint: endpoint,
      nodes: [1, 2, 3].map((i) => ({ name: `${name}${i}`, addresses: [`10.${net}.0.${i}`] })),
    }),
  });

  test('share a diff although their nodes have other names', () => {
    const repo = repository({ ...site('eu', 1), ...site('us', 2), 'acme.yaml': profileText({}) });
    repo.write({
      'acme.yaml': profileText({ scheduler: { extraArgs: { v: 4 } }, proxy: { config: { mode: 'nftables' } } }),
    });
    const { stdout } = repo.plan('--dir', 'clusters/*');
    expect(stdout.match(/\+ +- --v=4/g)).toHaveLength(1);
    expect(stdout.match(/\+ .*mode: nftables/g)).toHaveLength(1);
    expect(stdout).toMatch(/== clusters\/us\n.*as on eu1 of clusters\/eu/s);
  });

  test('get a warning only if they have both the same endpoint and the same addresses', () => {
    const repo = repository({ ...site('eu', 1), ...site('us', 1), 'acme.yaml': profileText({}) });
    expect(repo.plan('--dir', 'clusters/*').stderr).toBe('');

    repo.write(site('copy', 1, 'eu.example.com:6443'));
    expect(repo.plan('--dir', 'clusters/*')).toMatchObject({
      status: 2,
      stderr: expect.stringMatching(/^warning: clusters\/copy and clusters\/eu have the same endpoint.*10\.1\.0\.1/s),
    });
  });
});

describe('prerequisites', () => {
  const commandsOf = (ran: Ran) =>
    JSON.parse(ran.stdout).prerequisites.map(({ command }: { command: string }) => command);

  function withKeys() {
    const repo = repository({ 'eu/cluster.yaml': newClusterText() });
    expect(bootstrap(repo.root, 'init', '--dir', 'eu').status).toBe(0);
    repo.git('add', '--force', 'eu/pki');
    repo.commit();
    return { ...repo, commands: () => commandsOf(repo.plan('--dir', 'eu', '-o', 'json')) };
  }

  test.each<[string, object]>([
    ['a new worker', { nodes: [...THREE_NODES, WORKER] }],
    ['removed control-plane nodes', { nodes: [CP1] }],
    [
      'static pods by URL',
      { serve: { endpoint: 'pods.example.com:8443' }, staticPods: [{ via: 'http', manifest: WEB }] },
    ],
  ])('%s: `render` is named until it has run', (_, edit) => {
    const repo = withKeys();
    repo.write({ 'eu/cluster.yaml': newClusterText(edit) });
    expect(repo.commands()).toEqual(['bootstrap render --dir eu']);
    const ran = repo.plan('--dir', 'eu');
    expect([ran.status, flat(ran)]).toEqual([2, expect.stringContaining('must run `bootstrap render --dir eu`')]);

    // a later pull request must not pass either
    repo.commit();
    expect(repo.plan('--dir', 'eu')).toMatchObject({ status: 0, stdout: expect.stringContaining('first needs') });

    expect(bootstrap(repo.root, 'render', '--dir', 'eu').status).toBe(0);
    expect(repo.commands()).toEqual([]);
  });

  test.each<[string, object, readonly string[]]>([
    [
      'reissued certificates need nothing',
      { apiServer: { certSANs: ['a.example.com'] }, kubelet: { serverCertificates: true } },
      [],
    ],
    [
      'a registry needs its login',
      { registries: { 'docker.io': { credentials: 'hub' } } },
      ['bootstrap images login hub --username USER --dir eu'],
    ],
    [
      'a chart needs its archive',
      { charts: [{ name: 'a', namespace: 'a', chart: 'oci://127.0.0.1:1/a', version: '1.0.0' }] },
      ['bootstrap render --dir eu'],
    ],
    ['required encryption needs encrypted keys', { pki: { encryption: 'age' } }, ['bootstrap pki encrypt --dir eu']],
  ])('%s', (_, edit, commands) => {
    const repo = withKeys();
    repo.write({ 'eu/cluster.yaml': newClusterText(edit) });
    expect(repo.commands()).toEqual(commands);
  });

  test('a new name needs a signing request if the CA is external', () => {
    const repo = withKeys();
    for (const path of ['pki/ca.key', 'nodes']) rmSync(join(repo.root, 'eu', path), { recursive: true });
    expect(bootstrap(repo.root, 'render', '--dir', 'eu', '--accept-losses').status).toBe(0);
    repo.commit();
    expect(repo.commands()).toEqual([]);

    repo.write({ 'eu/cluster.yaml': newClusterText({ apiServer: { certSANs: ['a.example.com'] } }) });
    expect(repo.commands()).toEqual(['bootstrap certs csr --dir eu']);
  });

  test('a new cluster needs its keys, and a new worker does if git has none', () => {
    const repo = repository({ 'eu/cluster.yaml': newClusterText() });
    repo.write({
      'eu/cluster.yaml': newClusterText({ nodes: [...THREE_NODES, WORKER] }),
      'us/cluster.yaml': newClusterText({ pki: { encryption: 'age' } }),
    });
    expect(['eu', 'us'].map((dir) => commandsOf(repo.plan('--dir', dir, '-o', 'json')))).toEqual([
      ['bootstrap render --dir eu'],
      ['bootstrap pki encrypt --dir us', 'bootstrap init --dir us'],
    ]);
  });
});

test('members of a GitLab project can download the snapshots of its pipeline', () => {
  const { apply } = parse(readFileSync(new URL('../../../docs/deploy/gitlab.yml', import.meta.url), 'utf8'));
  expect(apply.artifacts.access).toBe('developer');
});
