import { describe, expect, test } from 'vitest';
import {
  comparisonOf,
  container,
  declared,
  digest,
  FILE,
  JUST_NOW,
  KEPT,
  manifest,
  mirror,
  NEW,
  node,
  OLD,
  POLLS,
  runtimePod,
  shown,
  truth,
} from '../../support/pods-fixtures.ts';
import { printed } from '../../support/printed.ts';

const CALLED = 'default/static-web-cp1';

describe('a static pod from a file', () => {
  test('has no problems if it is installed, runs and has a mirror pod', () => {
    expect(comparisonOf({})).toEqual({ rows: ['default/static-web in place/running/none'], problems: [] });
    expect(comparisonOf({ mirrors: shown([CALLED, mirror()]) })).toEqual({
      rows: ['default/static-web in place/running/seen'],
      problems: [],
    });
  });

  test('is shown only as declared if it was never applied', () => {
    const withoutNodeName = node({ index: new Map(), files: new Map(), manifests: [], pods: [] });
    const { rows, problems } = truth({ nodes: [withoutNodeName] });
    expect(rows).toMatchObject([{ source: 'not applied', run: { state: 'absent' } }]);
    expect(printed(problems)).toEqual([
      {
        code: 'not-applied',
        node: 'cp1',
        component: 'default/static-web',
        message: 'is declared, but not applied yet',
        hint: '`bootstrap apply --node cp1`',
      },
    ]);
  });

  test('is reported once as running the old manifest if it has changed in the cluster file', () => {
    const files = new Map([[FILE, 'old']]);
    const older = node({
      index: files,
      files,
      manifests: [manifest({ digest: OLD })],
      pods: [runtimePod({ digest: OLD })],
    });
    expect(comparisonOf({ nodes: [older] })).toEqual({
      rows: ['default/static-web older/running/none'],
      problems: ['not-applied: has an older manifest; the current one is not applied yet'],
    });
  });

  test('a manual change or removal is distinguished from a change that was not applied', () => {
    const edited = node({ files: new Map([[FILE, 'mine']]), manifests: [manifest({ digest: NEW })] });
    expect(comparisonOf({ nodes: [edited] }).problems).toEqual([`edited: its file on the node was changed manually`]);
    const moved = node({ files: new Map(), manifests: [], pods: [] });
    expect(comparisonOf({ nodes: [moved] })).toEqual({
      rows: ['default/static-web missing/absent/none'],
      problems: ['edited: its file on the node was removed manually'],
    });
  });

  test('is reported as a kubelet problem if it runs an older manifest than its file', () => {
    const pods = [runtimePod({ digest: OLD })];
    expect(comparisonOf({ nodes: [node({ pods })] }).problems).toEqual([
      'older: runs revision bbbbbbbb, but should run aaaaaaaa',
    ]);
    expect(comparisonOf({ nodes: [node({ pods, kubelet: 'inactive' })] }).problems).toEqual([
      'older: runs revision bbbbbbbb, but should run aaaaaaaa: the kubelet is inactive',
    ]);
    // one that is not of ours, from before
    expect(comparisonOf({ nodes: [node({ pods: [runtimePod({ digest: '' })] })] }).problems).toHaveLength(1);
    // the old one has yet to end
    const both = [runtimePod({ digest: OLD, uid: 'e'.repeat(32), createdAt: JUST_NOW }), runtimePod()];
    expect(comparisonOf({ nodes: [node({ pods: both })] }).problems).toEqual([]);
  });

  test('a pod that does not run is reported with the reason, if the reason is known', () => {
    const absent = (more: Parameters<typeof node>[0]) =>
      comparisonOf({ nodes: [node({ pods: [], ...more })] }).problems;
    expect(absent({ kubelet: 'failed' })).toEqual(['not-running: does not run: the kubelet is failed']);
    expect(absent({ kubeletSays: new Map([['default/static-web', 'no port left']]) })).toEqual([
      'not-running: does not run: "no port left"',
    ]);
    expect(absent({})).toEqual(['not-running: does not run']);
    const run = (pod: Parameters<typeof runtimePod>[0], more: Parameters<typeof node>[0] = {}) =>
      comparisonOf({ nodes: [node({ pods: [runtimePod(pod)], ...more })] });
    const exited = [container({ state: 'exited', restarts: 3 })];
    expect(run({ containers: exited }, { podSays: new Map([['default/static-web', 'no such file']]) })).toEqual({
      rows: ['default/static-web in place/exited/none'],
      problems: ['not-running: its container web has exited (3 restarts): "no such file"'],
    });
    const unpulled = { kubeletSays: new Map([['default/static-web', 'ErrImagePull: nginx']]) };
    expect(run({ containers: [] }, unpulled)).toEqual({
      rows: ['default/static-web in place/waiting/none'],
      problems: ['not-running: these containers have not started: web: "ErrImagePull: nginx"'],
    });
    expect(run({ ready: false })).toEqual({
      rows: ['default/static-web in place/down/none'],
      problems: ['not-running: its sandbox is not ready'],
    });
  });

  test('is not reported while it may still be starting', () => {
    const pods = [runtimePod({ containers: [], createdAt: JUST_NOW })];
    expect(comparisonOf({ nodes: [node({ pods })], mirrors: shown() })).toEqual({
      rows: ['default/static-web in place/starting/missing'],
      problems: [],
    });
  });

  test('may have completed init containers, but not a failing one', () => {
    const done = container({ name: 'init', state: 'exited' });
    expect(
      comparisonOf({ nodes: [node({ pods: [runtimePod({ containers: [done, container()] })] })] }).problems,
    ).toEqual([]);
    const failing = container({ name: 'init', state: 'exited', restarts: 4 });
    expect(comparisonOf({ nodes: [node({ pods: [runtimePod({ containers: [failing] })] })] }).problems).toEqual([
      'not-running: its container init has exited (4 restarts)',
    ]);
  });

  test('is reported if a second file or a URL declares it too', () => {
    const stray = manifest({ path: `${FILE}.bak`, digest: undefined });
    expect(comparisonOf({ nodes: [node({ manifests: [manifest(), stray] })] }).problems).toEqual([
      `two-sources: another file declares it too: ${FILE}.bak`,
    ]);
    const pods = [runtimePod(), runtimePod({ uid: 'e'.repeat(32), configSource: 'http' })];
    expect(comparisonOf({ nodes: [node({ pods })] }).problems).toEqual([
      'two-sources: runs twice, from a file and from the URL',
    ]);
  });

  test('is checked with cgroups if crictl is not installed', () => {
    const pods = [
      {
        ...runtimePod({ digest: '', configSource: undefined }),
        containers: [container({ image: '', startedAt: undefined as never })],
      },
    ];
    const dim = node({ runtime: { source: 'cgroup', pods } });
    expect(comparisonOf({ nodes: [dim] })).toEqual({
      rows: ['default/static-web in place/running/none'],
      problems: [],
    });
    expect(truth({ nodes: [dim] }).notes).toEqual([
      'running pods of cp1 are known by their cgroups only: crictl is not installed',
    ]);
    const blind = node({ runtime: { source: 'none', pods: [], problem: 'no such socket' } });
    expect(comparisonOf({ nodes: [blind] })).toEqual({
      rows: ['default/static-web in place/unknown/none'],
      problems: [],
    });
    expect(truth({ nodes: [blind] }).notes).toEqual([
      'running pods of cp1 are unknown: crictl reports "no such socket"',
    ]);
  });
});

describe('the mirror pod of a static pod', () => {
  const problems = (given: Parameters<typeof comparisonOf>[0]) => comparisonOf(given).problems;

  test('may be missing because the API rejects it or does not respond', () => {
    expect(problems({ mirrors: shown() })).toEqual(['no-mirror: runs, but has no mirror pod']);
    const withKubeletError = node({
      kubeletSays: new Map([['default/static-web', 'Failed creating a mirror pod: forbidden']]),
    });
    expect(problems({ nodes: [withKubeletError], mirrors: shown() })).toEqual([
      'no-mirror: runs, but has no mirror pod: "Failed creating a mirror pod: forbidden"',
    ]);
    expect(truth({ mirrors: { kind: 'silent', why: 'no apiserver is ready' } })).toMatchObject({
      problems: [],
      notes: ['mirror pods are unknown: no apiserver is ready'],
    });
  });

  test('is outdated if the pod does not run', () => {
    const old = mirror({ configHash: 'e'.repeat(32) });
    expect(comparisonOf({ mirrors: shown([CALLED, old]) })).toEqual({
      rows: ['default/static-web in place/running/stale'],
      problems: ['stale-mirror: its mirror pod has an older manifest'],
    });
    const stopped = declared({ isStopped: true });
    const kept = new Map([[KEPT, 'new']]);
    const at = node({ index: kept, files: kept, manifests: [], pods: [] });
    expect(problems({ pods: [stopped], nodes: [at], mirrors: shown([CALLED, mirror()]) })).toEqual([
      'stale-mirror: has a mirror pod, but does not run',
    ]);
  });

  test('a mirror pod that is not Ready is reported once, unless the cause is already reported', () => {
    const unready = shown([CALLED, mirror({ ready: false })]);
    expect(problems({ mirrors: unready })).toEqual([
      'not-ready: is not Ready: its containers run, but a readiness probe fails',
    ]);
    const pods = [runtimePod({ containers: [container({ state: 'exited', restarts: 1 })] })];
    expect(problems({ nodes: [node({ pods })], mirrors: unready })).toHaveLength(1);
    const blind = node({ runtime: { source: 'none', pods: [] } });
    const pulling = mirror({
      ready: false,
      phase: 'Pending',
      waitingReason: 'ErrImagePull',
      waitingMessage: 'no nginx',
    });
    expect(problems({ nodes: [blind], mirrors: shown([CALLED, pulling]) })).toEqual([
      'not-ready: is not Ready: ErrImagePull: no nginx',
    ]);
  });
});

describe('a stopped pod', () => {
  const pods = [declared({ isStopped: true })];
  const kept = new Map([[KEPT, 'new']]);

  test('has its file outside of the manifests directory and does not run', () => {
    const at = node({ index: kept, files: kept, manifests: [], pods: [] });
    expect(comparisonOf({ pods, nodes: [at] })).toEqual({
      rows: ['default/static-web stopped/absent/none'],
      problems: [],
    });
  });

  test('still runs if the stop was not applied, if it is terminating, or if its file was restored manually', () => {
    expect(comparisonOf({ pods })).toEqual({
      rows: ['default/static-web left/running/none'],
      problems: ['not-applied: is stopped in the cluster file, but that is not applied yet'],
    });
    const ending = { index: kept, files: kept, manifests: [] };
    expect(comparisonOf({ pods, nodes: [node(ending)] }).problems).toEqual(['still-running: still runs']);
    expect(comparisonOf({ pods, nodes: [node({ ...ending, kubelet: 'inactive' })] }).problems).toEqual([
      'still-running: still runs: the kubelet is inactive',
    ]);
    const back = node({ index: kept, files: new Map([...kept, [FILE, 'new']]) });
    expect(comparisonOf({ pods, nodes: [back] })).toEqual({
      rows: ['default/static-web edited/running/none'],
      problems: [`edited: its file on the node was changed manually`],
    });
  });

  test('may be listed for a while after it has terminated', () => {
    const at = node({ index: kept, files: kept, manifests: [], pods: [runtimePod({ ready: false })] });
    expect(comparisonOf({ pods, nodes: [at] })).toEqual({
      rows: ['default/static-web stopped/absent/none'],
      problems: [],
    });
    const before = runtimePod({ ready: false, digest: OLD, uid: 'e'.repeat(32) });
    expect(comparisonOf({ nodes: [node({ pods: [before] })] }).problems).toEqual(['not-running: does not run']);
  });

  test('continues to run while its kubelet cannot connect to the API', () => {
    const ending = node({ index: kept, files: kept, manifests: [] });
    const { problems } = truth({ pods, nodes: [ending], mirrors: { kind: 'silent', why: 'no route' } });
    expect(problems).toMatchObject([
      { hint: 'a kubelet removes pods only after it has connected to the API once; restore that first' },
    ]);
  });

  test('is started by apply if it should run again', () => {
    const at = node({ index: kept, files: kept, manifests: [], pods: [] });
    expect(comparisonOf({ nodes: [at] })).toEqual({
      rows: ['default/static-web stopped/absent/none'],
      problems: ['not-applied: is started in the cluster file, but that is not applied yet'],
    });
  });

  test('may have lost its file', () => {
    const bare = { index: new Map(), files: new Map(), manifests: [], pods: [] };
    expect(comparisonOf({ pods, nodes: [node(bare)] }).problems).toEqual([
      'not-applied: is declared, but not applied yet',
    ]);
    expect(comparisonOf({ pods, nodes: [node({ ...bare, index: kept })] }).problems).toEqual([
      'edited: its file on the node was removed manually',
    ]);
  });
});

describe('a static pod from a URL', () => {
  const pods = [declared({ via: 'http' })];
  const byUrl = runtimePod({ configSource: 'http' });
  const polling = (more: Parameters<typeof node>[0] = {}) =>
    node({ index: new Map([[POLLS, 'x']]), files: new Map([[POLLS, 'x']]), manifests: [], pods: [byUrl], ...more });
  const published = { 'default/static-web': NEW };

  test('has no problems if it is published, polled and running', () => {
    expect(comparisonOf({ pods, nodes: [polling()], published })).toEqual({
      rows: ['default/static-web by URL/running/none'],
      problems: [],
    });
  });

  test('must be published, and the kubelet must poll the URL', () => {
    expect(comparisonOf({ pods, nodes: [polling({ pods: [] })] }).problems).toEqual([
      'not-applied: is declared, but not applied yet',
    ]);
    const unaware = polling({ index: new Map(), pods: [] });
    expect(comparisonOf({ pods, nodes: [unaware], published }).problems).toEqual([
      'not-applied: is declared, but not applied yet',
    ]);
    const older = { 'default/static-web': OLD };
    const old = polling({ pods: [{ ...byUrl, ...runtimePod({ digest: OLD, configSource: 'http' }) }] });
    expect(comparisonOf({ pods, nodes: [old], published: older }).problems).toEqual([
      'not-applied: has an older manifest; the current one is not applied yet',
    ]);
    const moving = node({});
    expect(comparisonOf({ pods, nodes: [moving], published }).problems).toEqual([
      'not-applied: has an older manifest; the current one is not applied yet',
    ]);
  });

  test('is compared with the published manifest', () => {
    const old = polling({ pods: [runtimePod({ digest: OLD, configSource: 'http' })] });
    expect(comparisonOf({ pods, nodes: [old], published }).problems).toEqual([
      'older: runs revision bbbbbbbb, but should run aaaaaaaa',
    ]);
    expect(comparisonOf({ pods, nodes: [polling({ pods: [] })], published }).problems).toEqual([
      'not-running: does not run',
    ]);
  });

  test('is not served while it is stopped', () => {
    const stopped = [declared({ via: 'http', isStopped: true })];
    expect(comparisonOf({ pods: stopped, nodes: [polling({ pods: [] })], published: {} })).toEqual({
      rows: ['default/static-web stopped/absent/none'],
      problems: [],
    });
    expect(comparisonOf({ pods: stopped, nodes: [polling()], published })).toEqual({
      rows: ['default/static-web left/running/none'],
      problems: ['not-applied: is stopped in the cluster file, but that is not applied yet'],
    });
    expect(comparisonOf({ pods: stopped, nodes: [polling()], published: {} }).problems).toEqual([
      'still-running: still runs',
    ]);
  });

  test('is reported if a file declares it too', () => {
    const file = manifest({ path: '/etc/kubernetes/manifests/mine.yaml' });
    const at = polling({ manifests: [file] });
    expect(comparisonOf({ pods, nodes: [at], published }).problems).toEqual([
      'two-sources: another file declares it too: /etc/kubernetes/manifests/mine.yaml',
    ]);
  });
});

describe('an undeclared pod', () => {
  const stray = manifest({ path: '/etc/kubernetes/manifests/mine.yaml', digest: undefined });

  test('has an unmanaged file, or one of an earlier cluster file', () => {
    const at = node({ index: new Map(), files: new Map(), manifests: [stray], pods: [runtimePod({ digest: '' })] });
    expect(comparisonOf({ pods: [], nodes: [at] })).toEqual({
      rows: ['default/static-web stray/running/none'],
      problems: ['undeclared: is not in the cluster file: unmanaged file /etc/kubernetes/manifests/mine.yaml'],
    });
    expect(comparisonOf({ pods: [] })).toEqual({
      rows: ['default/static-web left/running/none'],
      problems: ['not-applied: is no longer in the cluster file, but that is not applied yet'],
    });
    const kept = new Map([[KEPT, 'x']]);
    expect(
      comparisonOf({ pods: [], nodes: [node({ index: kept, files: kept, manifests: [], pods: [] })] }).problems,
    ).toEqual(['not-applied: is no longer in the cluster file, but that is not applied yet']);
  });

  test('may be an invalid file, or a second control-plane pod', () => {
    const odd = manifest({ path: '/etc/kubernetes/manifests/notes.txt', pod: undefined });
    const etcd = manifest({ path: '/etc/kubernetes/manifests/etcd.yaml.bak', pod: 'etcd' });
    const at = node({ index: new Map(), manifests: [etcd, odd], pods: [] });
    expect(comparisonOf({ pods: [], nodes: [at], others: ['etcd'] })).toEqual({
      rows: [],
      problems: [
        'two-sources: another file declares it too: /etc/kubernetes/manifests/etcd.yaml.bak',
        'undeclared (node): /etc/kubernetes/manifests/notes.txt is not a valid pod; the kubelet tries to run every file in /etc/kubernetes/manifests',
      ],
    });
  });

  test('may come from another URL, or run without a file', () => {
    const at = (configSource: 'file' | 'http' | 'api', index = new Map<string, string>()) =>
      node({ index, files: new Map(), manifests: [], pods: [runtimePod({ configSource })] });
    expect(comparisonOf({ pods: [], nodes: [at('http')] })).toEqual({
      rows: ['default/static-web stray/running/none'],
      problems: ['undeclared: runs from a URL, but is not in the cluster file'],
    });
    expect(
      comparisonOf({
        pods: [],
        nodes: [at('http', new Map([[POLLS, 'x']]))],
        published: { 'default/static-web': NEW },
      }),
    ).toEqual({
      rows: ['default/static-web left/running/none'],
      problems: ['not-applied: is no longer in the cluster file, but that is not applied yet'],
    });
    expect(comparisonOf({ pods: [], nodes: [at('file')] }).problems).toEqual(['still-running: still runs']);
    expect(comparisonOf({ pods: [], nodes: [at('api')] })).toEqual({ rows: [], problems: [] });
  });

  test('is distinguished from pods of the API by its UID, if only cgroups are available', () => {
    const pods = [
      runtimePod({ configSource: undefined, digest: '' }),
      runtimePod({ configSource: undefined, digest: '', name: 'other-cp1', uid: '1f2e-3d' }),
    ];
    const at = node({ index: new Map(), files: new Map(), manifests: [], runtime: { source: 'cgroup', pods } });
    expect(comparisonOf({ pods: [], nodes: [at] }).rows).toEqual(['default/static-web missing/running/none']);
  });
});

describe('a node', () => {
  test('an unreachable node shows only what the API reports', () => {
    const { rows, problems } = truth({
      nodes: [node({ unreachable: 'no route to host' })],
      mirrors: shown([CALLED, mirror()]),
    });
    expect(rows).toMatchObject([{ source: 'unknown', run: { state: 'unknown' }, mirror: { kind: 'seen' } }]);
    expect(problems).toMatchObject([
      { code: 'unreachable', component: undefined, message: 'cannot connect: no route to host' },
    ]);
  });

  test('a change in progress on a node is reported', () => {
    expect(truth({ nodes: [node({ isChanging: true })] }).notes).toEqual([
      'cp1: a revision is being installed, or is not confirmed yet',
    ]);
  });

  test('pods with the same name are checked separately on each node', () => {
    const pods = [declared(), declared({ node: 'Node01' })];
    const other = node({ node: 'Node01', pods: [runtimePod({ name: 'static-web-node01', digest: digest('c') })] });
    expect(truth({ pods, nodes: [node(), other] }).problems).toMatchObject([{ node: 'Node01', code: 'older' }]);
  });
});
