import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import { type ClusterOptions, load } from '../../src/directory/load/load-cluster.ts';
import { groupEntry } from '../../src/output/user-data/worker-group.ts';
import { renderCluster } from '../../src/render/render.ts';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { nodeWith, planned } from '../support/plan-fixtures.ts';
import { fakePki } from '../support/render-fixtures.ts';
import { file } from '../support/spec.ts';

const CP1 = '{name: cp1, addresses: [192.0.2.11]}';
const W1 = '{name: w1, role: worker, group: pool, addresses: [192.0.2.21], values: {password: hush}}';
const W2 = '{name: w2, role: worker, addresses: [192.0.2.22]}';
const HOSTS = '{{#each nodes}}\n{{word address}} {{word name}}\n{{/each}}\n';

let dir = '';
const run = (...args: readonly string[]) => bootstrap(dir, ...args);

function write(path: string, text: string): void {
  mkdirSync(dirname(join(dir, path)), { recursive: true });
  writeFileSync(join(dir, path), text);
}

/** A cluster in which cp1 and the group `pool` get the template `a.hbs`, and a pod mounts it. */
function writeCluster(nodes: readonly string[], path = '/etc/dns/hosts', more = ''): void {
  const files = `[{path: ${path}, source: a.hbs}]`;
  const container = '{name: dns, image: "dns:1", volumeMounts: [{name: a, mountPath: /etc/dns}]}';
  const spec = `{containers: [${container}], volumes: [{name: a, hostPath: {path: /etc/dns}}]}`;
  const pod = `{nodes: [cp1], manifest: {apiVersion: v1, kind: Pod, metadata: {name: dns}, spec: ${spec}}}`;
  const groups = `{pool: {labels: {example.com/zone: a}, files: ${files}}}`;
  write(
    'cluster.yaml',
    file(`nodes: [${nodes}]\nfiles: ${files}\nstaticPods: [${pod}]\nnodeGroups: ${groups}\n${more}`),
  );
}

async function render(options: ClusterOptions = {}) {
  const { cluster, context, warnings } = await loadChecked(workspaceFor({ dir }), options);
  const { fileSets } = renderCluster(cluster, fakePki(cluster), context);
  const filesOf = (node: string) => fileSets.find((each) => each.node === node) ?? expect.unreachable(node);
  const textOf = (node: string, end: string) =>
    String(filesOf(node).files.find(({ path }) => path.endsWith(end))?.content);
  return { filesOf, textOf, warnings };
}

beforeEach(() => {
  dir = emptyDir();
  write('templates/a.hbs', HOSTS);
  writeCluster([W1, CP1]);
});

test('templates know the nodes and the networks, and no value or setting of other nodes', async () => {
  const names = 'controlPlaneEndpoint endpointHost endpointPort podSubnets serviceSubnets dnsDomain nodes'.split(' ');
  write('templates/a.hbs', `{${names.map((name) => `"${name}": {{yaml ${name} }}`).join()} }`);
  writeCluster([W1, CP1], '/etc/dns/a.json', 'networking: {podSubnet: 10.244.0.0/16}');

  const { nodes, ...cluster } = JSON.parse((await render()).textOf('cp1', 'a.json'));
  expect(cluster).toEqual({
    controlPlaneEndpoint: '192.0.2.11:6443',
    endpointHost: '192.0.2.11',
    endpointPort: 6443,
    podSubnets: ['10.244.0.0/16'],
    serviceSubnets: ['10.96.0.0/12'],
    dnsDomain: 'cluster.local',
  });
  expect(nodes[0]).toMatchObject({ name: 'cp1', role: 'control-plane', isControlPlane: true, apiPort: 6443 });
  expect(nodes[1]).toEqual({
    name: 'w1',
    hostname: 'w1',
    role: 'worker',
    isControlPlane: false,
    address: '192.0.2.21',
    addresses: ['192.0.2.21'],
    urlHost: '192.0.2.21',
    apiPort: null,
    group: 'pool',
    providerID: null,
    labels: { 'example.com/zone': 'a' },
    taints: [],
  });
});

test('the example of the manual works for IPv6, where a plain address before a port is rejected', async () => {
  const manual = readFileSync(new URL('../../docs/reference/templates.md', import.meta.url), 'utf8');
  const [, example = ''] = /^```handlebars\n(.*?)^```/ms.exec(manual) ?? [];
  const nodes = [1, 2, 3].map((i) => `{name: cp${i}, addresses: ["2001:db8::${i}"]}`);
  const more = 'controlPlaneEndpoint: api.example.com\nnetworking: {serviceSubnet: "fd00::/108"}\nvalues: {site: eu}';
  writeCluster(nodes, '/etc/dns/a.conf', more);

  write('templates/a.hbs', example);
  const { textOf, warnings } = await render();
  expect(warnings).toEqual([]);
  expect(textOf('cp2', 'a.conf').split(/\n */)).toEqual([
    '# Managed by the platform team',
    'backend api',
    'balance leastconn',
    'server cp1 [2001:db8::1]:6443 check backup',
    'server cp2 [2001:db8::2]:6443 check',
    'server cp3 [2001:db8::3]:6443 check backup',
    '',
  ]);

  write('templates/a.hbs', example.replace('urlHost', 'address'));
  await expect(render()).rejects.toMatchObject({
    diagnostics: [{ message: expect.stringContaining('write urlHost') }],
  });
});

test('the list has no placeholder of a pool, and does not depend on the nodes that are rendered', async () => {
  writeCluster([W1, CP1, W2]);
  const expected = '192.0.2.11 cp1\n192.0.2.21 w1\n192.0.2.22 w2\n';
  const set = [groupEntry(load(workspaceFor({ dir }), {}).cluster, 'pool')];
  expect((await render({ onlyWorkers: ['w1'] })).textOf('w1', 'hosts')).toBe(expected);
  expect((await render({ onlyWorkers: ['pool'], set })).textOf('pool', 'hosts')).toBe(expected);
  expect((await render({ set: [`spec.nodes=[${CP1}, ${W1}, ${W2}]`] })).textOf('w1', 'hosts')).toBe(expected);
});

test('a file that uses the name of its node indirectly is not shared between nodes', async () => {
  write('templates/a.hbs', '{{#*inline "a"}}{{word all.nodeName}}{{/inline}}{{> a all=@root}}');
  writeCluster([CP1, ...[2, 3].map((i) => `{name: w${i}, role: worker, group: pool, addresses: [192.0.2.2${i}]}`)]);
  const { textOf } = await render();
  expect(['w2', 'w3'].map((node) => textOf(node, 'hosts'))).toEqual(['w2', 'w3']);
});

test('a worker that is added or removed restarts the processes that read such a file, and no others', async () => {
  const config = run('templates', 'show', 'kubelet/config.yaml').stdout;
  write('templates/kubelet/config.yaml.hbs', `${config}maxPods: {{#if (eq nodes.length 2)}}100{{else}}90{{/if}}\n`);
  const before = (await render()).filesOf('cp1');
  writeCluster([W1, CP1, W2]);
  const after = (await render()).filesOf('cp1');

  for (const plan of [planned(after, nodeWith(before)), planned(before, nodeWith(after))]) {
    expect(plan.pods.map(({ pod, kind }) => `${pod} ${kind}`)).toEqual([expect.stringMatching(/dns restart$/)]);
    expect(plan.kubelet).toBe('restart');
  }
});

test.each([
  [HOSTS, 'next: bootstrap apply\n'],
  [HOSTS.replace('nodes', 'controlPlaneNodes'), 'next: bootstrap apply --node w2\n'],
])('with %j, the change for a worker is applied by %j', (template, next) => {
  write('templates/a.hbs', template);
  expect(run('nodes', 'add', 'w2=192.0.2.22', '--role', 'worker', '--no-apply').stdout).toContain(next);
  expect(run('nodes', 'replace', 'w2', '--address', '192.0.2.23', '--no-apply').stdout).toContain(next);
});
