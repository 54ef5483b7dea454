import { expect, test } from 'vitest';
import { diagnose } from '../../../src/health/causes/diagnose.ts';
import { componentsOf } from '../../../src/health/checks/status/components.ts';
import {
  rejectedMirrorFinding,
  staticPodFindings,
  staticPodFindingsThroughApi,
  withRejectedMirrors,
} from '../../../src/health/checks/status/static-pods.ts';
import { mirrorPods } from '../../../src/health/pods/mirror-pod.ts';
import type { DeclaredPod, MirrorsSeen } from '../../../src/health/pods/observe.ts';
import type { NodeState } from '../../../src/health/state/node-state.ts';
import { declared, FILE, NEW, node, OLD, POLLS, runtimePod, shown } from '../../support/pods-fixtures.ts';
import { NOW, nodeOf, podsWith, wellCluster } from '../../support/status-fixtures.ts';

const klog = (level: string, file: string, message: string, fields: Record<string, string> = {}) => {
  const pairs = Object.entries(fields).map(([key, value]) => ` ${key}=${JSON.stringify(value)}`);
  return `${level}1124 11:59:59.000000       1 ${file}] "${message}"${pairs.join('')}`;
};

const INVALID = 'invalid pod: [spec.containers[0].name: Invalid value: "node_exporter": a lowercase RFC 1123 label]';
const badFile = (path: string) => klog('E', 'file.go:187', 'Could not process manifest file', { err: INVALID, path });
const badList = (err: string) => klog('I', 'http.go:66', 'Failed to read pods from URL', { err });
const LIST_READ = klog('I', 'http.go:75', 'Successfully read pods from URL');
const noMirror = (pod: string, err: string) =>
  klog('E', 'kubelet.go:3342', 'Failed creating a mirror pod', { err, pod });

const BY_URL = declared({ via: 'http' });
const polling = (pods = [runtimePod({ configSource: 'http', digest: OLD })]) =>
  node({ pods, manifests: [], index: new Map([[POLLS, 'ca']]), files: new Map() });

async function problems(pod: DeclaredPod, state: NodeState, log: readonly string[], mirrors?: MirrorsSeen) {
  const seen = {
    nodes: [{ ...state, logs: new Map([['kubelet', log.join('\n')]]) }],
    mirrors: mirrors ?? ({ kind: 'none' } as const),
    published: new Map([['cp1', new Map(pod.via === 'http' ? [[pod.podName, NEW]] : [])]]),
  };
  const found = diagnose(await staticPodFindings({ declared: [pod], manifests: new Map() }, seen, undefined));
  expect(found.filter(({ mayBeCausedBySettings, action }) => mayBeCausedBySettings || action)).toEqual([]);
  return found.map(({ severity, message, hint }) => `${severity} ${message}; ${hint}`).join('\n');
}

test('a running pod is not reported, even if the kubelet has logged errors for it', async () => {
  expect(await problems(declared(), node(), [badFile(FILE)])).toBe('');
});

test('`status` quotes why the kubelet rejects the file of a pod', async () => {
  expect(await problems(declared(), node({ pods: [] }), [badFile(FILE)])).toMatch(
    /^error static pod default\/static-web: does not run, because the kubelet rejects its manifest: .*node_exporter.*config validate/,
  );
  expect(await problems(declared(), node({ pods: [] }), [badFile('/other.yaml')])).toMatch(/: does not run; /);
});

test('`status` quotes why the kubelet rejects a list, although it has logged success since', async () => {
  const log = [badList(INVALID), LIST_READ];
  expect(await problems(BY_URL, polling([]), log)).toMatch(
    /does not run, .* rejects all pods at its URL.*node_exporter/,
  );
  expect(await problems(BY_URL, polling(), log)).toMatch(/runs an older manifest, .*node_exporter/);
});

test('a pod that runs as declared is no problem if another copy of the directory has published it', async () => {
  expect(await problems({ ...BY_URL, digest: OLD }, polling(), [])).toBe('');
  expect(await problems(BY_URL, polling(), [])).toContain('but should run');
});

test('`status` quotes an error of the connection only while it lasts, and never the response', async () => {
  const refused = badList('dial tcp 127.0.0.1:8443: connect: connection refused');
  expect(await problems(BY_URL, polling([]), [refused])).toMatch(/connection refused.*bootstrap serve/);
  expect(await problems(BY_URL, polling([]), [refused, LIST_READ])).not.toContain('refused');
  const garbled = badList("https://a/b: received 'password', but couldn't parse as single (x) or multiple pods (y)");
  expect(await problems(BY_URL, polling([]), [garbled])).toContain("https://a/b: couldn't parse");
});

test('`status` quotes why the kubelet does not admit a pod', async () => {
  const fields = { pod: 'default/static-web-cp1', reason: 'OutOfmemory', message: "Node didn't have enough" };
  const log = [klog('I', 'kubelet.go:2420', 'Pod admission denied', fields)];
  expect(await problems(declared(), node({ pods: [] }), log)).toContain("OutOfmemory: Node didn't have enough");
});

test('`status` does not quote the error of a list after a later one has arrived', async () => {
  const fields = { pod: 'default/static-web-cp1', reason: 'OutOfmemory' };
  const denied = klog('I', 'allocation_manager.go:619', 'Pod admission denied', fields);
  expect(await problems(BY_URL, polling([]), [badList(INVALID), denied])).toContain('OutOfmemory');
  expect(await problems(BY_URL, polling([]), [denied, badList(INVALID)])).toContain('node_exporter');

  const log = [
    badList(INVALID),
    klog('I', 'kubelet.go:3499', 'Creating a mirror pod for static pod', { pod: 'default/other-cp1' }),
  ];
  const beside = (configSource: 'http' | 'file') => polling([{ ...runtimePod({ configSource }), name: 'other-cp1' }]);
  expect(await problems(BY_URL, beside('http'), log)).toMatch(/does not run; .*bootstrap serve/);
  expect(await problems(BY_URL, beside('file'), log)).toContain('node_exporter');
});

test("`status` quotes why admission rejects the mirror pod of a user's pod", async () => {
  const log = [noMirror('default/static-web-cp1', 'pods "static-web-cp1" is forbidden: failed quota: small')];
  expect(await problems(declared(), node(), log, shown())).toMatch(
    /^warning .* rejects its mirror pod: .*failed quota/,
  );
});

test.each([
  ['pods "kube-scheduler-cp1" is forbidden: maximum cpu usage per Container is 50m', 'ok'],
  ['pods "kube-scheduler-cp1" is forbidden: no PriorityClass with name system-node-critical was found', 'starting'],
  ['dial tcp 127.0.0.1:6443: connect: connection refused', 'starting'],
])('a scheduler whose mirror pod fails with %j is %s', async (error, state) => {
  const machine = { name: 'cp1', agent: { logs: async () => noMirror('kube-system/kube-scheduler-cp1', error) } };
  const before = nodeOf('cp1', { pods: podsWith('kube-scheduler', undefined) });
  const after = await withRejectedMirrors(before, [machine as never]);

  expect(componentsOf(after, wellCluster().etcd, NOW).at(-1)).toMatchObject({ component: 'kube-scheduler', state });
  expect([...(after.rejectedMirrors?.values() ?? [])]).toEqual(state === 'ok' ? [error] : []);
});

test.each([true, false])(
  'a pod that its kubelet lists is reported only without a mirror pod: %s',
  async (isMissing) => {
    const name = 'kube-scheduler-cp1';
    const error = `pods "${name}" is forbidden: minimum cpu usage per Container is 150m, but request is 100m`;
    const machine = { name: 'cp1', agent: { logs: async () => noMirror(`kube-system/${name}`, error) } };
    const pod = { metadata: { name, namespace: 'kube-system', annotations: { 'bootstrap/manifest-digest': NEW } } };
    const mirror = isMissing ? undefined : pod;
    const api = { get: async (path: string) => (path.endsWith('/proxy/pods') ? { items: [pod] } : mirror) };

    const found = await mirrorPods(api as never, [name], { node: 'cp1', pods: [{ name, digest: NEW }] });
    expect(found.has(name)).toBe(true);
    const state = nodeOf('cp1', { pods: podsWith('kube-scheduler', found.get(name)) });
    const { rejectedMirrors } = await withRejectedMirrors(state, [machine as never]);

    expect(rejectedMirrors?.get('kube-scheduler')).toBe(isMissing ? error : undefined);
  },
);

test('the advice names the LimitRange', async () => {
  const api = {
    list: async (path: string) => (path.includes('/kube-system/') ? [{ metadata: { name: 'small' } }] : []),
  };
  const found = await rejectedMirrorFinding(api as never, 'cp1', 'kube-scheduler', 'maximum cpu usage per Container');
  expect(diagnose([found])[0]?.hint).toContain('`kubectl -n kube-system delete limitrange small`');
});

test('without SSH, the mirror pods show which pods do not run', async () => {
  const mirror = (name: string, status: object) => ({
    metadata: { name: `${name}-cp1`, namespace: 'default', annotations: { 'kubernetes.io/config.mirror': 'a' } },
    status,
  });
  const waiting = { containerStatuses: [{ state: { waiting: { reason: 'ErrImagePull', message: 'not found' } } }] };
  const api = { list: async () => [mirror('a', { phase: 'Running' }), mirror('b', waiting)] };
  const pods = [...['a', 'b', 'c'].map((name) => declared({ name })), declared({ name: 'd', isStopped: true })];

  const found = await staticPodFindingsThroughApi(api as never, pods, new AbortController().signal);
  expect(diagnose(found).map(({ message }) => message)).toEqual([
    'static pod default/b: does not run: "ErrImagePull: not found"',
    expect.stringContaining('default/c: has no mirror pod'),
  ]);
});

test.each([
  [1, []],
  [10, ['static pod default/a: does not run: "ContainerCreating"']],
])('without SSH, a pod that has been pending for %i minutes has the problems %j', async (minutes, expected) => {
  const creationTimestamp = new Date(Date.now() - minutes * 60_000).toISOString();
  const annotations = { 'kubernetes.io/config.mirror': 'a' };
  const metadata = { name: 'a-cp1', namespace: 'default', annotations, creationTimestamp };
  const status = { phase: 'Pending', containerStatuses: [{ state: { waiting: { reason: 'ContainerCreating' } } }] };
  const api = { list: async () => [{ metadata, status }] };

  const found = await staticPodFindingsThroughApi(
    api as never,
    [declared({ name: 'a' })],
    new AbortController().signal,
  );
  expect(diagnose(found).map(({ message }) => message)).toEqual(expected);
});
