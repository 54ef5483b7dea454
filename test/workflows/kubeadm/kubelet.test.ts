import { expect, onTestFinished, test } from 'vitest';
import { createColors } from '../../../src/cli/io.ts';
import { nodeSections } from '../../../src/cli/output/plan-nodes-text.ts';
import { loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { openAgent } from '../../../src/machines/open-agent.ts';
import { makeNodeFiles } from '../../../src/node-files/node-files.ts';
import { planNode } from '../../../src/rollout/plan/plan-node.ts';
import { kubeletDifferences, readKubelet } from '../../../src/workflows/kubeadm/read-kubelet.ts';
import { makeBox, PACKAGE, program } from '../../support/node-box.ts';
import { clusterOf, file } from '../../support/spec.ts';

const [NODE] = clusterOf(
  file('kubernetesVersion: v1.36.2\nnodes: [{name: cp1, addresses: [10.0.0.11]}]'),
).controlPlaneNodes;
if (!NODE) throw new Error('no node');

const CATALOGUE = await loadCatalogue(36);
const DROP_INS = '/etc/systemd/system/kubelet.service.d';
const DEFAULTS = '/etc/default/kubelet';
const CONFIG = '/var/lib/kubelet/config.yaml';
const CRIO = 'unix:///var/run/crio/crio.sock';
const KUBEADM = {
  '/usr/lib/systemd/system/kubelet.service': '[Service]\nExecStart=/usr/bin/kubelet\n',
  '/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf': `[Service]
Environment="CONFIG_ARGS=--config=${CONFIG} --kubeconfig=/etc/kubernetes/kubelet.conf"
EnvironmentFile=-${DEFAULTS}
ExecStart=
ExecStart=/usr/bin/kubelet $CONFIG_ARGS $KUBELET_EXTRA_ARGS
`,
};
const extra = (text: string) => ({ [DEFAULTS]: `KUBELET_EXTRA_ARGS=${text}\n` });
const dropIn = (text: string, name = '20-a') => ({ [`${DROP_INS}/${name}.conf`]: `[Service]\n${text}\n` });

const taken = (files: Readonly<Record<string, string>>, running?: readonly string[]) =>
  kubeletDifferences({ running, files: new Map(Object.entries({ ...KUBEADM, ...files })) }, NODE, CATALOGUE);
const valuesOf = ({ settings }: ReturnType<typeof taken>) =>
  Object.fromEntries(settings.map(({ path, value }) => [path.at(-1), value]));

type Row = readonly [string, Readonly<Record<string, string>>, object];

test.each<Row>([
  ['nothing', extra('--node-ip=10.0.0.11 --hostname-override=cp1'), {}],
  ['a drop-in', dropIn('Environment="KUBELET_EXTRA_ARGS=--root-dir=/data --v 2"'), { 'root-dir': '/data', v: '2' }],
  ['the last of two places', { ...dropIn('Environment=KUBELET_EXTRA_ARGS=--v=1'), ...extra('--v=2') }, { v: '2' }],
  ['a drop-in that hides another', dropIn('ExecStart=\nExecStart=kubelet \\\n# no\n  --v=3', '10-kubeadm'), { v: '3' }],
  [
    'a variable in a word',
    dropIn('Environment=D=/d\nExecStart=\nExecStart=kubelet --root-dir=${D}/k'),
    { 'root-dir': '/d/k' },
  ],
  ['a continued line', extra('"--v=2 \\\n  --max-pods=50"'), { v: '2', 'max-pods': '50' }],
  ['a continued line without quotes', extra('--v=2 \\\n  --max-pods=50\n#X=--v=9'), { v: '2', 'max-pods': '50' }],
  ['quoted labels', extra(`--node-labels="a=b,c=d" --v='2'`), { 'node-labels': 'a=b,c=d', v: '2' }],
  ['escaped quotes', extra('"--node-labels=\\"a=b\\""'), { 'node-labels': 'a=b' }],
  [
    'repeated flags',
    extra('--node-labels=a=b --node-labels=c=d --v=1 --v=2'),
    { 'node-labels': ['a=b', 'c=d'], v: '2' },
  ],
  ...Object.entries({
    'system-reserved': ['cpu=500m', 'memory=2Gi'],
    'eviction-hard': ['memory.available<500Mi', 'nodefs.available<1Gi'],
    'enforce-node-allocatable': ['pods', 'kube-reserved'],
  }).map(
    ([name, values]) =>
      [`each --${name}`, extra(values.map((value) => `--${name}=${value}`).join(' ')), { [name]: values }] as const,
  ),
  ['-v 4', extra('-v 4'), { v: '4' }],
  ['-v4', extra('-v4'), { v: '4' }],
  ['a negative number', extra('--oom-score-adj -900'), { 'oom-score-adj': '-900' }],
  ['a name with underscores', extra('--max_pods=40'), { 'max-pods': '40' }],
  ['another address', extra('--node-ip=192.168.0.11'), { 'node-ip': '192.168.0.11' }],
  ['the socket of the configuration', { [CONFIG]: `containerRuntimeEndpoint: ${CRIO}` }, { criSocket: CRIO }],
  ['the usual socket', { [CONFIG]: 'containerRuntimeEndpoint: unix:///run/containerd/containerd.sock' }, {}],
  [
    'the socket of a flag',
    { [CONFIG]: 'containerRuntimeEndpoint: unix:///a.sock', ...extra('--container-runtime-endpoint=/b.sock') },
    { criSocket: 'unix:///b.sock' },
  ],
  [
    'the socket of --config-dir',
    { '/etc/k/1.conf': `containerRuntimeEndpoint: ${CRIO}`, ...extra('--config-dir=/etc/k') },
    { 'config-dir': '/etc/k', criSocket: CRIO },
  ],
])('a takeover keeps %s', (_, files, expected) => {
  const found = taken(files);
  expect([valuesOf(found), found.left]).toEqual([expected, []]);
});

test.each([
  [extra('--kubeconfig=/root/k.conf'), DEFAULTS, 'bootstrap installs /etc/kubernetes/kubelet.conf'],
  [extra('--cert-dir=/data/pki'), DEFAULTS, 'in the default directory'],
  [extra('--pod-infra-container-image=pause'), DEFAULTS, 'the pause image'],
  [dropIn('ExecStart=\nExecStart=/opt/bin/kubelet'), `${DROP_INS}/20-a.conf`, 'not /opt/bin/kubelet'],
  [dropIn('ExecStart=\nExecStart=/usr/bin/kubelet', 'override'), `${DROP_INS}/override.conf`, 'it overrides'],
])('what is not carried over is named with its file: %j', (files, path, why) => {
  expect(taken(files).left).toMatchObject([
    { at: { origin: { place: { file: `cp1:${path}` } } }, message: expect.stringContaining(why) },
  ]);
});

test.each([CONFIG, '/etc/kubelet.yaml'])(
  'the process counts, and the first plan shows both command lines without secrets: %s',
  async (config) => {
    const box = makeBox();
    onTestFinished(() => box.remove());
    const command = `/usr/bin/kubelet --config=${config} --kubeconfig=/etc/kubernetes/kubelet.conf --root-dir=/data`;
    const files = {
      ...{ ...KUBEADM, ...extra('--v=4'), [config]: `containerRuntimeEndpoint: ${CRIO}` },
      ...{ '/proc/7/comm': 'start.sh\n', '/proc/7/task/7/children': '8 ', '/proc/8/comm': 'kubelet\n' },
      '/proc/8/cmdline': `${command} --manifest-url-header=a:hush --resolv-conf  `.replaceAll(' ', '\0'),
    };
    for (const [path, text] of Object.entries(files)) box.write(path, text);
    program(`${box.dir}/bin/systemctl`, 'echo ActiveState=active; echo MainPID=7');
    const agent = openAgent(box.transport(), { packageDir: PACKAGE });
    const found = kubeletDifferences(await readKubelet(agent, NODE), NODE, CATALOGUE);
    expect(valuesOf(found)).toEqual({
      'root-dir': '/data',
      'manifest-url-header': 'a:hush',
      'resolv-conf': '',
      criSocket: CRIO,
    });
    expect(found.left.filter(({ at }) => at.path !== 'config')).toMatchObject([
      { at: { path: 'v' }, message: expect.stringContaining('does not have this value') },
    ]);

    const content = Buffer.from('[Service]\nExecStart=\nExecStart=/usr/bin/kubelet \\\n    --root-dir=/data\n');
    const unit = { path: `${DROP_INS}/20-bootstrap.conf`, content, mode: 0o644, owner: 'root:root', sensitive: false };
    const fileSet = makeNodeFiles('cp1', [], [{ ...unit, effect: { kind: 'kubelet-unit' } }]);
    const facts = await agent.facts({ paths: [CONFIG], etcdDataDir: '/var/lib/etcd', manifestsDir: '/m' });
    const plan = planNode({ fileSet, facts, contents: new Map(), now: 0 });
    const [text] = nodeSections([plan], false, {
      color: createColors(false),
      columns: 300,
      verbose: false,
      quiet: false,
    });
    expect(text).toContain(`old command line: ${command} --manifest-url-header=… --resolv-conf`);
    expect(text).toContain('new command line: /usr/bin/kubelet --root-dir=/data');
  },
);
