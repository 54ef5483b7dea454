import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { allNodes, type Cluster } from '../../../src/config/cluster.ts';
import { rebootWarnings } from '../../../src/output/user-data/formats/ignition.ts';
import { containerdWarnings } from '../../../src/output/user-data/merge/containerd.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { read } from '../../support/manual.ts';
import { clusterOf, render, specOf } from '../../support/render-fixtures.ts';
import { userDataFor } from '../../support/user-data-machine.ts';
import { effectiveConfig } from './ignition-machine.ts';
import { PLAIN } from './pool.ts';

function warningsFor(body: string, installsPackages = true): readonly string[] {
  const { lines } = readOwn('own.yaml', Buffer.from(`#cloud-config\n${body}`));
  return containerdWarnings(clusterOf(specOf(1)), lines, installsPackages).map(describeDiagnostic);
}

test.each([
  ['packages: [curl, containerd]', 'the first boot then replaces it'],
  ['packages: [[containerd, 1.6.20]]', 'the first boot then replaces it'],
  ['packages: [{apt: [containerd]}]', 'the first boot then replaces it'],
  ['runcmd: [apt-get update && sudo apt-get -y install containerd runc]', 'the first boot then replaces it'],
  ['runcmd: [[dnf, install, -y, containerd.io-1.6.28]]', 'the first boot then replaces it'],
  ['packages: [containerd, docker.io]', 'remove it, so that spec.packages installs containerd'],
])('a merged file with %s causes a warning about containerd', (body, words) => {
  expect(warningsFor(body)).toEqual([expect.stringMatching(`^own.yaml:2:.*too old.*${words}`)]);
  expect(warningsFor(body, false)).toEqual([expect.stringContaining('let spec.packages install it')]);
});

test.each([
  'packages: [containerd.io, docker-ce]',
  'runcmd: [install -m 755 containerd /usr/bin, systemctl restart containerd, pip install docker]',
])('a merged file with %s causes no warning about containerd', (body) => expect(warningsFor(body)).toEqual([]));

test('with Ignition, the automatic reboots of a worker cause a warning until the files of the guide turn them off', () => {
  const nodes = [
    { name: 'cp1', addresses: ['10.0.0.1'] },
    { name: 'w1', role: 'worker', group: 'pool1', addresses: ['10.0.0.2'] },
  ];
  const withWorker = (more = {}) => clusterOf(specOf(1, { nodes, nodeGroups: { pool1: {} }, ...more }));
  const messages = (cluster: Cluster) => rebootWarnings(cluster, allNodes(cluster)).map(({ message }) => message);
  expect(messages(withWorker())).toEqual([expect.stringMatching(/^w1: .*locksmithd.*Zincati.*drain/)]);

  const example = /### Automatic reboots.*?```yaml\n(.*?)```/s.exec(read('docs/guides/user-data.md'))?.[1];
  expect(messages(withWorker(parse(example ?? '').spec))).toEqual([]);
});

test('with Ignition, the machine of an etcd member does not reboot for updates', async () => {
  const spec = specOf(1);
  const cluster = clusterOf(spec);

  // the services start before a download has finished
  const [node] = cluster.controlPlaneNodes;
  const [fileSet] = (await render(spec)).fileSets;
  if (!node || !fileSet) throw new Error('no node');
  const secrets = { kind: 'fetch', url: 'https://127.0.0.1:1/' } as const;
  const { document } = await userDataFor(cluster, node, fileSet, { ...PLAIN, format: 'ignition', secrets });
  expect(effectiveConfig(document.content).storage.files.map(({ path }) => path)).toEqual(
    expect.arrayContaining(['/etc/flatcar/update.conf', '/etc/zincati/config.d/90-off.toml']),
  );
});
