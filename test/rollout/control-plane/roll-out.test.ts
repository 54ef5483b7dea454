import { createHash } from 'node:crypto';
import { expect, onTestFinished, test, vi } from 'vitest';
import { makeNodeFiles, type NodeFile } from '../../../src/node-files/node-files.ts';
import type { ClusterView } from '../../../src/rollout/control-plane/observer.ts';
import { planAll, type RolloutRequest } from '../../../src/rollout/control-plane/plan.ts';
import { rollOutPlan } from '../../../src/rollout/control-plane/roll-out.ts';
import type { BootstrapError } from '../../../src/util/errors.ts';
import { fakeCluster, GOOD } from '../../support/control-plane-fixtures.ts';
import { nodeWith } from '../../support/plan-fixtures.ts';
import { testAuthority } from '../../support/probe-pki.ts';

const NAMES = ['cp1', 'cp2', 'cp3'];

/** Three control-plane nodes on which etcd has run, and a rollout that changes them. */
function site() {
  const cluster = fakeCluster(NAMES);
  for (const { node } of cluster.controlPlane) Object.assign(node, { etcd: { dataDir: '/var/lib/etcd' } });
  let view: ClusterView = cluster.view;
  const observer = { ...cluster.observer, cluster: async () => view };
  const rolloutRequest: RolloutRequest = {
    cluster: 'kubernetes',
    controlPlane: cluster.controlPlane,
    nodes: NAMES,
    hasOwnEtcd: true,
    chosen: new Set(NAMES),
    workers: [],
    served: [],
    networking: undefined,
    retired: new Set(),
    isStored: async () => true,
    api: async () => undefined,
    endpointAnswers: async () => false,
    now: () => 0,
    deliver: async () => 2,
    findRunningApi: async () => undefined,
  };
  const dead: ClusterView = {
    readyApis: new Set(),
    etcd: { ...cluster.view.etcd, answering: new Set(), healthy: new Set(), dead: new Set(NAMES) },
  };
  return {
    ...cluster,
    context: { ...cluster.context, observer },
    observer,
    rolloutRequest,
    dead,
    see: (seen: ClusterView) => {
      view = seen;
    },
  };
}

const failure = (work: Promise<void>): Promise<string> =>
  work.then(
    () => 'done',
    (error: BootstrapError) => `${error.code}: ${error.message}`,
  );

/** Runs a rollout with fake timers. */
async function inNoTime(begin: () => Promise<void>): Promise<string> {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
  onTestFinished(() => void vi.useRealTimers());
  let message: string | undefined;
  const ended = failure(begin()).then((text) => {
    message = text;
  });
  while (message === undefined) await vi.advanceTimersByTimeAsync(1000);
  await ended;
  return message;
}

test('control-plane nodes that were down during planning are restarted together only if they are still down', async () => {
  const { rolloutRequest, observer, context, see, dead, changes } = site();
  see(dead);
  const planned = await planAll(rolloutRequest, observer);
  expect(planned.plan.mode).toBe('cold-start');
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(changes().filter((call) => call.includes('activate'))).toHaveLength(3);
});

test('new machines do not create a second cluster if the cluster runs on others', async () => {
  const { rolloutRequest, observer, see, dead, facts } = site();
  see(dead);
  for (const name of NAMES) facts.set(name, { etcdData: [], current: undefined });
  expect((await planAll(rolloutRequest, observer)).plan.mode).toBe('first-boot');
  const planned = planAll({ ...rolloutRequest, findRunningApi: async () => 'api.example.com:6443' }, observer);
  await expect(planned).rejects.toThrow(
    /^an apiserver of this cluster responds at api.example.com:6443, but etcd has never/,
  );
});

test('control-plane nodes that started during the confirmation prompt are not restarted all at once', async () => {
  const { rolloutRequest, observer, context, see, dead, view, changes } = site();
  see(dead);
  const planned = await planAll(rolloutRequest, observer);
  see(view);
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe(
    'refused: the control plane has started since this was planned, so its nodes must not be restarted all at once',
  );
  expect(changes()).toEqual([]);
});

test('machines that changed during the confirmation prompt must be planned again', async () => {
  const { rolloutRequest, observer, context, see, dead, facts, changes } = site();
  see(dead);
  const planned = await planAll(rolloutRequest, observer);
  facts.set('cp2', { manifests: ['etcd.yaml', 'by-hand.yaml'] });
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe(
    'refused: cp2 changed since this was planned',
  );
  expect(changes()).toEqual([]);
});

test('restored missing files are not removed again if the node does not work immediately', async () => {
  const { rolloutRequest, observer, context, facts, instead, changes, controlPlane } = site();
  const index = (controlPlane[0]?.fileSet.files ?? []).map(({ path, mode, owner }) => ({
    path,
    mode,
    owner,
    sha256: 'a',
  }));
  facts.set('cp1', { index: index as never });
  instead.set('cp1 proofs', async () => ({ ...GOOD, apiServer: 'connection refused' }));
  const request = { ...rolloutRequest, chosen: new Set(['cp1']) };
  const planned = await planAll(request, observer);
  const message = await failure(rollOutPlan({ ...context, readySeconds: 0.1 }, request, planned));
  expect(message).toContain('cp1 was not rolled back, because it has no working revision');
  expect(changes()).toEqual(['cp1 activate 2 0']);
});

test('an unconfirmed revision is rolled back first, and its old pods must be running again', async () => {
  const { rolloutRequest, observer, context, facts, calls, instead, changes } = site();
  facts.set('cp2', { transaction: { state: 'placed', to: 7, digest: 'of another', from: 1 } });
  instead.set('cp2 revert', async () => void facts.delete('cp2'));
  const planned = await planAll(rolloutRequest, observer);
  calls.length = 0;
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(changes()[0]).toBe('cp2 revert');
  const [reverted, proven, begun] = ['cp2 revert', 'cp2 proofs', 'cp1 activate 2 600'].map((call) =>
    calls.indexOf(call),
  );
  expect([reverted, proven, begun].every((index) => index !== undefined && index >= 0)).toBe(true);
  expect([reverted, proven, begun]).toEqual([reverted, proven, begun].sort((a = 0, b = 0) => a - b));
});

test.each([
  [30, true],
  [Infinity, false],
])('a rolled-back node whose Node needs %d s to become ready is reported as healthy: %s', async (seconds, healthy) => {
  const { rolloutRequest, observer, context, facts, instead } = site();
  facts.set('cp2', { transaction: { state: 'placed', to: 7, digest: 'of another', from: 1 } });
  instead.set('cp2 revert', async () => void facts.delete('cp2'));
  const planned = await planAll(rolloutRequest, observer);

  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const readyAt = performance.now() + seconds * 1000;
  const isReady = () => performance.now() >= readyAt;
  const readNode = async () => ({ status: { conditions: [{ type: 'Ready', status: isReady() ? 'True' : 'False' }] } });
  const reports: object[] = [];
  const onEvent: typeof context.onEvent = (event) => {
    if (event.kind === 'rolled-back') reports.push({ healthy: event.healthy, isReady: isReady() });
  };

  const result = failure(rollOutPlan({ ...context, readNode, onEvent }, rolloutRequest, planned));
  await vi.runAllTimersAsync();
  expect(await result).toBe('done');
  expect(reports).toEqual([{ healthy, isReady: healthy }]);
});

test('an unconfirmed revision on one of two etcd members is rolled back before a third one joins', async () => {
  const { rolloutRequest, observer, context, see, view, facts, instead, changes } = site();
  const mayNotLose = (_: string, isRollback = false) =>
    isRollback || !facts.has('cp2') ? [] : ['cp3 is no member yet'];
  see({ ...view, etcd: { ...view.etcd, mayNotLose } });
  facts.set('cp2', { transaction: { state: 'placed', to: 7, digest: 'of another', from: 1 } });
  instead.set('cp2 revert', async () => void facts.delete('cp2'));
  const planned = await planAll(rolloutRequest, observer);
  expect(await inNoTime(() => rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(changes()[0]).toBe('cp2 revert');
});

test('a failed first revision is not rolled back, which would stop etcd, but replaced by the desired one', async () => {
  const { rolloutRequest, observer, context, facts, instead, changes } = site();
  facts.set('cp2', { current: undefined, transaction: { state: 'placed', to: 7, digest: 'of another', from: 0 } });
  instead.set('cp2 proofs', async () => (facts.has('cp2') ? { ...GOOD, apiServer: 'connection refused' } : GOOD));
  instead.set('cp2 commit', async () => void facts.delete('cp2'));
  const planned = await planAll(rolloutRequest, observer);
  expect(await failure(rollOutPlan({ ...context, gateSeconds: 0.1 }, rolloutRequest, planned))).toBe('done');
  expect(changes().filter((call) => /^cp2 (?:revert|commit)/.test(call))).toEqual([
    'cp2 commit 7 unproven',
    'cp2 commit 2',
  ]);
});

test.each(['rolling', 'cold-start'] as const)(
  'a rollback to the desired revision is reported, and the node must be healthy afterwards (%s)',
  async (mode) => {
    const takenBack = async (etcd: string | undefined) => {
      const { rolloutRequest, observer, context, facts, instead, changes, events, controlPlane, see, dead } = site();
      if (mode === 'cold-start') see(dead);
      for (const { name, fileSet } of controlPlane) {
        const { files, index } = nodeWith(fileSet, 1).facts;
        facts.set(name, { files, index });
      }
      const as = facts.get('cp2');
      facts.set('cp2', { ...as, transaction: { state: 'placed', to: 7, digest: 'of another', from: 1 } });
      instead.set('cp2 revert', async () => void facts.set('cp2', as ?? {}));
      instead.set('cp2 proofs', async () => ({ ...GOOD, etcd }));
      const planned = await planAll(rolloutRequest, observer);
      expect(planned.plan.mode).toBe(mode);
      const message = await inNoTime(() => rollOutPlan(context, rolloutRequest, planned));
      expect(changes()).toEqual(['cp2 revert']);
      return { message, events };
    };
    const healthy = await takenBack(undefined);
    expect(healthy.message).toBe('done');
    expect(healthy.events.at(-1)).toMatchObject({ kind: 'committed', node: 'cp2', revision: 1 });
    const unhealthy = await takenBack('it has no leader');
    expect(unhealthy.message).toMatch(/^failed: cp2 was rolled back, but did not become healthy within 120 s/);
    expect(unhealthy.events.some(({ kind }) => kind === 'committed')).toBe(false);
  },
);

test('an etcd member that was rolled back is checked after the others were repaired', async () => {
  const { rolloutRequest, observer, context, facts, instead, changes, controlPlane } = site();
  for (const { name, fileSet } of controlPlane) {
    const { files, index } = nodeWith(fileSet, 1).facts;
    // etcd.yaml of cp2 was held back at boot
    if (name !== 'cp2') facts.set(name, { files, index });
  }
  const as = facts.get('cp1');
  facts.set('cp1', { ...as, transaction: { state: 'placed', to: 7, digest: 'of another', from: 1 } });
  instead.set('cp1 revert', async () => void facts.set('cp1', as ?? {}));
  const isFixedByApply = () => changes().some((call) => call.startsWith('cp2 activate'));
  instead.set('cp1 proofs', async () => ({ ...GOOD, etcd: isFixedByApply() ? undefined : 'it has no leader' }));
  const planned = await planAll(rolloutRequest, observer);
  expect(await inNoTime(() => rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(changes()).toEqual(['cp1 revert', 'cp2 activate 2 600', 'cp2 commit 2']);
});

test('if several etcd members are rolled back one at a time, the first one may become healthy only after the second', async () => {
  const { rolloutRequest, observer, context, facts, instead, changes, controlPlane, events } = site();
  const isBack = () => changes().includes('cp2 revert');
  for (const { name, fileSet } of controlPlane) {
    const { files, index } = nodeWith(fileSet, 1).facts;
    facts.set(name, { files, index, transaction: { state: 'placed', to: 7, digest: 'of another', from: 1 } });
    instead.set(`${name} revert`, async () => void facts.set(name, { files, index }));
    instead.set(`${name} proofs`, async () => ({ ...GOOD, etcd: isBack() ? undefined : 'it has no leader' }));
  }
  const planned = await planAll(rolloutRequest, observer);
  expect(await inNoTime(() => rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(events.flatMap((event) => (event.kind === 'committed' ? [event.node] : []))).toEqual(NAMES);
});

test('an active revision is finished with its existing number', async () => {
  const { rolloutRequest, observer, context, facts, instead, changes } = site();
  const digest =
    (await planAll(rolloutRequest, observer)).nodes.find(({ node }) => node.name === 'cp3')?.node.digest ?? '';
  facts.set('cp3', { transaction: { state: 'placed', to: 7, digest, from: 1 } });
  instead.set('cp3 commit', async () => void facts.delete('cp3'));
  const planned = await planAll(rolloutRequest, observer);
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  // the pods first, then the kubelet, which may not have been restarted yet
  expect(changes().slice(0, 4)).toEqual([
    'cp3 activate 7 600',
    'cp3 activate 7 600',
    'cp3 commit 7',
    'cp1 activate 2 600',
  ]);
});

const SERVER = '/etc/kubernetes/pki/etcd/server.crt';
const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex');

/** The certificate of each etcd member has expired, and a new one is available. */
async function expiredSite() {
  const found = site();
  const ca = await testAuthority();
  const [old, valid] = await Promise.all([ca.issue({ made: -40, validity: 30 }), ca.issue()]);
  const file = (path: string, text: string): NodeFile => ({
    path,
    content: Buffer.from(text),
    mode: 0o644,
    owner: 'root:root',
    sensitive: false,
    effect: { kind: 'none' },
  });
  const files = [file(SERVER, valid.certificate), file('/etc/kubernetes/pki/etcd/ca.crt', ca.ca)];
  const controlPlane = found.controlPlane.map((controlPlaneNode) => ({
    ...controlPlaneNode,
    fileSet: makeNodeFiles(controlPlaneNode.name, [], files),
  }));
  const onNode = (text: string) => {
    const state = (content: string) => ({
      type: 'file' as const,
      sha256: sha256(content),
      mode: 0o644,
      owner: 'root:root',
    });
    return new Map([
      [SERVER, state(text)],
      ['/etc/kubernetes/pki/etcd/ca.crt', state(ca.ca)],
    ]);
  };
  for (const name of NAMES) {
    found.facts.set(name, { clock: Date.now(), files: onNode(old.certificate) });
    found.instead.set(`${name} read`, async () => new Map([[SERVER, Buffer.from(old.certificate)]]));
  }
  const rolloutRequest = { ...found.rolloutRequest, controlPlane, now: Date.now };
  const silent: ClusterView = { ...found.dead, etcd: { ...found.dead.etcd, dead: new Set() } };
  return { ...found, rolloutRequest, silent, ca, old, valid, onNode };
}

test('expired certificates are renewed on all control-plane nodes together and without a rollback, even if members respond by then', async () => {
  const { rolloutRequest, observer, context, see, silent, view, changes } = await expiredSite();
  see(silent);
  const planned = await planAll(rolloutRequest, observer);
  expect(planned.plan.mode).toBe('renewal');
  expect([...planned.plan.expired.keys()]).toEqual(NAMES);
  see(view);
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(changes().slice(0, 3).sort()).toEqual(NAMES.map((name) => `${name} activate 2 0`));
  expect(changes().slice(3).sort()).toEqual(NAMES.map((name) => `${name} commit 2`));
});

test('nothing changes if the desired certificates have expired too', async () => {
  const { rolloutRequest, observer, see, silent, old, ca, changes } = await expiredSite();
  const controlPlane = rolloutRequest.controlPlane.map((controlPlaneNode) => {
    const files = controlPlaneNode.fileSet.files.map((file) =>
      file.path === SERVER ? { ...file, content: Buffer.from(old.certificate) } : file,
    );
    return { ...controlPlaneNode, fileSet: makeNodeFiles(controlPlaneNode.name, [], files) };
  });
  expect(ca.ca).toContain('CERTIFICATE');
  see(silent);
  const refused = await planAll({ ...rolloutRequest, controlPlane }, observer).catch(
    (error: BootstrapError) => error.message,
  );
  expect(refused).toContain('so have those in the cluster directory: cp1 (etcd/server), cp2 (etcd/server)');
  expect(changes()).toEqual([]);
});

test('if one of three nodes fails with its new certificate, it is not rolled back to the expired one', async () => {
  const { rolloutRequest, observer, context, valid, facts, onNode, instead, changes } = await expiredSite();
  for (const name of ['cp1', 'cp2']) {
    facts.set(name, { clock: Date.now(), files: onNode(valid.certificate) });
    instead.delete(`${name} read`);
  }
  const planned = await planAll(rolloutRequest, observer);
  expect(planned.plan.mode).toBe('rolling');
  instead.set('cp3 activate', async () => {
    throw new Error('no space left');
  });
  const steps = { ...planned, nodes: planned.nodes.filter(({ node }) => node.name === 'cp3') };
  expect(await failure(rollOutPlan(context, rolloutRequest, steps))).toContain(
    'cp3 was not rolled back, because it has no working revision',
  );
  expect(changes()).toEqual(['cp3 activate 2 0']);
});

test('an unconfirmed revision is finished instead of rolled back to expired certificates', async () => {
  const { rolloutRequest, observer, context, facts, old, valid, ca, onNode, instead, changes } = await expiredSite();
  for (const name of NAMES) {
    facts.set(name, { clock: Date.now(), files: onNode(valid.certificate) });
    instead.delete(`${name} read`);
  }
  const transaction = { state: 'placed', to: 7, digest: 'of another', from: 1 } as const;
  facts.set('cp2', { ...facts.get('cp2'), transaction });
  instead.set('cp2 commit', async () => void facts.set('cp2', { clock: Date.now(), files: onNode(valid.certificate) }));
  const base = '/var/lib/bootstrap/revisions/1';
  const line = (path: string, text: string) => ['f', sha256(text), '644', 'root:root', 'none', path].join('\t');
  const kept = [
    [`${base}/index`, `${line(SERVER, old.certificate)}\n${line('/etc/kubernetes/pki/etcd/ca.crt', ca.ca)}\n`],
    [`${base}/files${SERVER}`, old.certificate],
    [`${base}/files/etc/kubernetes/pki/etcd/ca.crt`, ca.ca],
  ] as const;
  instead.set('cp2 read', async () => new Map(kept.map(([path, text]) => [path, Buffer.from(text)])));
  const planned = await planAll(rolloutRequest, observer);
  expect(await failure(rollOutPlan(context, rolloutRequest, planned))).toBe('done');
  expect(changes().slice(0, 2)).toEqual(['cp2 activate 7 0', 'cp2 commit 7']);
  expect(changes().some((call) => call.includes('revert'))).toBe(false);
});
