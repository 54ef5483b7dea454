import { beforeEach, describe, expect, test } from 'vitest';
import { finding } from '../../../src/health/causes/table.ts';
import { failedOutcome } from '../../../src/workflows/smoke-test/steps/steps.ts';
import { observeWorkers } from '../../../src/workflows/status/observe-workers.ts';
import { apply, type ScriptedCluster, scriptCluster, updateMachines } from '../smoke-test/scripted-cluster.ts';

interface Fault {
  /** `pods` shows only on a canary, `network` on other nodes only in the last test, and `health` before any test. */
  readonly kind: 'component' | 'pods' | 'network' | 'health';
  /** It is not caused by the update. */
  readonly isOld?: boolean;
}

let cluster: ScriptedCluster;
/** By node. Delete one to repair it. */
let faults: Map<string, Fault>;

function has(node: string, kind: Fault['kind']): boolean {
  const fault = faults.get(node);
  return fault?.kind === kind && (fault.isOld === true || cluster.updated.has(node));
}

beforeEach(() => {
  cluster = scriptCluster();
  faults = new Map();
  cluster.findings = () =>
    [...faults.keys()]
      .filter((node) => has(node, 'component'))
      .map((node) => finding('error', 'node-not-ready', { message: 'runtime is down' }, { node }));
  cluster.outcomeOf = (node, step) => {
    const fails = (step === 'api-service' && has(node, 'network')) || (step === 'start' && has(node, 'pods'));
    return fails ? failedOutcome('no response') : undefined;
  };
});

function update(options: Parameters<typeof updateMachines>[1] = {}): Promise<string> {
  const unhealthy = [...faults].filter(([, { kind }]) => kind === 'health').map(([node]) => node);
  return updateMachines(cluster, { ...options, unhealthy: [...unhealthy, ...(options.unhealthy ?? [])] });
}

const recorded = () => [...cluster.annotations].filter(([, each]) => Object.keys(each).length).map(([node]) => node);

async function expectCleanFinish() {
  expect(await update()).toBe('');
  expect(cluster.updated.size).toBe(4);
  expect([...cluster.cordoned]).toEqual([]);
  expect(cluster.record).toBeUndefined();
  expect([...cluster.annotations.values()].flatMap(Object.keys)).toEqual([]);
}

describe('w2 and w3 are updated in parallel, and w2 breaks', () => {
  const OF_W2 = ['component', 'network', 'health'] as const;
  const OF_W3: Readonly<Record<string, Fault | undefined>> = {
    'no fault': undefined,
    'an old component fault': { kind: 'component', isOld: true },
    'an old network fault': { kind: 'network', isOld: true },
    'a new component fault': { kind: 'component' },
    'a new network fault': { kind: 'network' },
  };
  const BETWEEN: Readonly<Record<string, () => unknown>> = {
    nothing: () => {},
    'a retry': async () => expect(await update({ atOnce: 2 })).not.toBe(''),
    '`apply`': () => apply(cluster, 'new'),
    '`nodes uncordon`': () => cluster.cordoned.clear(),
    '`nodes update w2`': () => update({ nodes: ['w2'] }),
  };

  const histories = OF_W2.flatMap((ofW2) =>
    Object.keys(OF_W3).flatMap((ofW3) =>
      ['tested', 'not tested'].flatMap((tested) =>
        Object.keys(BETWEEN).map((between) => [ofW2, ofW3, tested, between] as const),
      ),
    ),
  );

  test.each(histories)(
    'its %s fails, w3 has %s and is %s, then %s: only a new fault fails the run after the repair of w2',
    async (ofW2, ofW3, tested, between) => {
      const fault = OF_W3[ofW3];
      faults.set('w2', { kind: ofW2 });
      if (fault) faults.set('w3', fault);
      expect(await update({ atOnce: 2, unhealthy: tested === 'tested' ? [] : ['w3'] })).not.toBe('');

      await BETWEEN[between]?.();
      faults.delete('w2');
      if (fault && !fault.isOld) {
        expect(await update({ atOnce: 2 })).toContain('w3');
        faults.delete('w3');
      }
      await expectCleanFinish();
    },
  );
});

test('the broken network of w2 is still found after w3 has failed, and was repaired', async () => {
  faults.set('w2', { kind: 'network' }).set('w3', { kind: 'component' });
  expect(await update()).toContain('w3 fails its test');

  faults.delete('w3');
  expect(await update()).toContain('w2: the Service of the API');

  faults.clear();
  await expectCleanFinish();
});

test('an update stops at a machine that fails, and does not continue until it works', async () => {
  faults.set('w1', { kind: 'pods' });
  expect(await update()).toContain('w1 fails its test, and stays cordoned');
  expect(await update()).toContain('no further node gets it');
  expect([...cluster.updated]).toEqual(['cp1', 'w1']);

  faults.clear();
  await expectCleanFinish();
});

test('a worker whose failure could not be recorded still fails a later run', async () => {
  faults.set('w2', { kind: 'component' }).set('w3', { kind: 'component' });
  cluster.rejectsRecord = (record) => record?.failures.length === 2;
  expect(await update({ atOnce: 2 })).toContain('w2 fails its test');

  faults.delete('w2');
  expect(await update()).toContain('w3 fails its test');
});

test('a node that has passed, but stays cordoned because an earlier one has failed, keeps its old problems', async () => {
  const notReady = (node: string) => finding('error', 'node-not-ready', { message: 'runtime is down' }, { node });
  cluster.findings = () => (cluster.updated.has('w2') ? ['w1', 'w2'] : ['w2']).map(notReady);
  expect(await update()).toContain('an earlier node has failed, and w2 stays cordoned');

  cluster.findings = () => [notReady('w2')];
  await expectCleanFinish();
});

test.each([
  ['killed before it', { killedAt: 'w2' }],
  ['unable to drain it', { blocked: 'w3' }],
])('a fault that w3 gets after an update was %s is not blamed on the update', async (_, options) => {
  expect(await update(options)).not.toBe('');
  faults.set('w3', { kind: 'component', isOld: true });
  await expectCleanFinish();
});

test('an old problem that was repaired between two runs is new if it returns', async () => {
  faults.set('w2', { kind: 'component', isOld: true });
  await update({ killedAt: 'w2' });

  faults.set('w2', { kind: 'component' });
  cluster.updated.delete('w2');
  await update({ killedAt: 'w2' });
  expect(await update()).toContain('w2 fails its test');
});

test('a node whose state cannot be stored gets no package', async () => {
  cluster.readOnlyNodes.add('w1');
  expect(await update()).toContain('denied by a policy');
  expect([...cluster.updated]).toEqual(['cp1']);
});

describe.each(['network', 'component'] as const)('after a killed update has broken the %s of cp1', (kind) => {
  beforeEach(async () => {
    faults.set('cp1', { kind });
    await update({ killedAt: 'cp1' });
  });

  test('no worker gets the update, and `apply` fails too', async () => {
    expect(await update({ nodes: ['w1', 'w2', 'w3'] })).toMatch(/no further node gets it:\n {2}cp1/);
    expect([...cluster.updated]).toEqual(['cp1']);
    expect((await apply(cluster, 'old')).error).toContain('cp1');
  });

  test('a single worker is updated, because that may be the repair, but the run fails', async () => {
    expect(await update({ nodes: ['w1'] })).toMatch(/the cluster fails its test:\n {2}cp1/);
    expect(cluster.updated.has('w1')).toBe(true);
  });
});

describe('after a drain has evicted the DNS server from w1, and then timed out', () => {
  beforeEach(async () => {
    cluster.outcomeOf = (node, step) =>
      step === 'dns-service' && node !== 'w1' && cluster.cordoned.has('w1') ? failedOutcome('no response') : undefined;
    expect(await update({ nodes: ['cp1', 'w1'], blocked: 'w1' })).toBe('w1 is not drained');
    expect(cluster.warnings).toEqual([expect.stringMatching(/cp1 has not passed its last test:\n.*DNS/)]);
  });

  test.each([
    ['is up to date', () => {}],
    ['has new updates', () => cluster.updated.clear()],
  ])('the next run finishes if cp1 %s', async (_, between) => {
    between();
    await expectCleanFinish();
  });

  test('a run without w1 names its drain, and so does the next one', async () => {
    for (const options of [{ nodes: ['w2', 'w3'] }, {}]) {
      expect(await update(options)).toContain('DNS');
      expect(cluster.hints.at(-1)).toContain('`bootstrap nodes uncordon w1`');
    }
    cluster.cordoned.clear();
    await expectCleanFinish();
  });
});

describe('if a budget blocks the drain of w3', () => {
  test('a later fault of a finished node is not blamed on the update', async () => {
    expect(await update({ blocked: 'w3' })).toBe('w3 is not drained');
    expect(recorded()).toEqual([]);

    cluster.updated.clear();
    faults.set('w1', { kind: 'component', isOld: true });
    await expectCleanFinish();
  });

  test('a node that the update has broken is reported, and fails the next run', async () => {
    faults.set('w2', { kind: 'network' });
    expect(await update({ blocked: 'w3' })).toBe('w3 is not drained');
    expect(cluster.warnings.join()).toContain('w2: the Service of the API');
    expect(await update()).toContain('w2: the Service of the API');
  });
});

test('the record of a worker does not blame cp1 for an older problem of the control plane', async () => {
  await update({ nodes: ['w1'], killedAt: 'w1' });
  cluster.findings = () => [finding('error', 'writes-fail', { resources: ['pods'], message: 'denied' })];
  await expectCleanFinish();
});

test('a failure on a resumed node names the nodes that were not changed', async () => {
  faults.set('w1', { kind: 'component' });
  await update({ killedAt: 'w1' });
  expect(await update()).toContain('not changed: w2, w3');
});

test('--skip-work-checks with nothing to do keeps a failure of `apply`', async () => {
  await expectCleanFinish();
  faults.set('w1', { kind: 'pods' });
  cluster.record = JSON.stringify({ nodes: ['w1'], failures: [{ key: 'w1 start', text: 'w1: no', change: 'new' }] });
  expect(await update({ skipWorkChecks: true })).toBe('');
  expect((await apply(cluster, 'old')).error).toContain('this has failed since an earlier change');
});

describe('after a killed update has broken w2', () => {
  beforeEach(async () => {
    faults.set('w2', { kind: 'network' });
    expect(await update({ killedAt: 'w2' })).toBe('killed');
  });

  test.each([
    ['is still cordoned', () => {}],
    ['was uncordoned', () => cluster.cordoned.clear()],
  ])('the next run stops before w3 if w2 %s', async (_, between) => {
    between();
    expect(await update()).toContain('w2: the Service of the API');
    expect(cluster.updated.has('w3')).toBe(false);
  });

  test('a run for another node succeeds, and names the untested ones', async () => {
    expect(await update({ nodes: ['w3'] })).toBe('');
    expect(cluster.warnings).toEqual(['the update or reboot of w1 and w2 has not passed its last test']);
    expect(await update()).toContain('w2: the Service of the API');
  });

  test.each([1, 2])('w2 is tested before w3 although all have new updates, with %d at once', async (atOnce) => {
    faults.set('w2', { kind: 'network', isOld: true });
    cluster.cordoned.clear();
    cluster.updated.clear();
    expect(await update({ nodes: ['w3', 'w1', 'w2'], atOnce })).toContain('no further node gets it');
    expect([...cluster.updated]).toEqual(['w1', 'w2']);
  });

  test('the advised command tests the other nodes, and neither installs nor restarts anything', async () => {
    await update({ nodes: ['w3'], reboot: 'always' });
    expect(cluster.hints).toEqual([expect.stringContaining('`bootstrap nodes reboot --if-needed w1 w2`')]);

    faults.set('w2', { kind: 'network', isOld: true });
    cluster.updated.clear();
    const advised = { nodes: ['w1', 'w2'], reboot: 'if-needed' } as const;
    expect(await update(advised)).toContain('w2: the Service of the API');
    faults.clear();
    expect(await update(advised)).toBe('');
    expect([recorded(), [...cluster.updated], cluster.rebooted]).toEqual([[], [], ['w3']]);
  });

  test('`status` has a note with that command until the test has passed', async () => {
    const observe = () => {
      const nodes = [...cluster.annotations].map(([name, annotations]) => ({ metadata: { name, annotations } }));
      return observeWorkers({ api: { list: async () => [] }, isReader: true } as never, nodes);
    };
    const text = expect.stringContaining('`bootstrap nodes reboot --if-needed cp1 w1 w2`');
    expect(await observe()).toMatchObject({ findings: [], notes: [{ topic: 'update', text }] });

    faults.clear();
    await expectCleanFinish();
    expect((await observe()).notes).toEqual([]);
  });

  test('a new machine with that name inherits nothing', async () => {
    cluster.annotations.set('w2', {});
    cluster.cordoned.clear();
    await expectCleanFinish();
  });

  test('the failure is found although an earlier release has finished the update', async () => {
    // it ignores the annotations of the Nodes, and so takes the fault for an old one
    cluster.updated.add('w3');
    cluster.cordoned.clear();
    cluster.record = undefined;
    expect(await update()).toContain('w2: the Service of the API');
  });

  test.each([
    ['nodes update', () => update({ skipWorkChecks: true })],
    ['apply', () => apply(cluster, 'old', { skipWorkChecks: true })],
  ])('`%s --skip-work-checks` accepts the reported failure', async (_, accept) => {
    expect(await update()).toContain('w2');
    await accept();
    await expectCleanFinish();
  });

  test('`apply --skip-work-checks` does not accept a failure that was never reported', async () => {
    await apply(cluster, 'old', { skipWorkChecks: true });
    expect(await update()).toContain('w2');
  });
});

describe('the record of an update that an earlier release has left when it was killed', () => {
  const passed = ['cp1 start', 'cp1 api-service', 'w1 start', 'w1 api-service', 'w2 api-service', 'w3 api-service'];
  const killed = { change: 'updates', nodes: ['cp1', 'w1'], broken: ['node,w3,,', 'w3 is down'], passed, failures: [] };
  const unnoticed = [{ key: 'w2 api-service', text: 'w2: no response', change: 'updates' }];

  beforeEach(() => {
    for (const node of ['cp1', 'w1', 'w2']) cluster.updated.add(node);
    cluster.cordoned.add('w2');
    faults.set('w2', { kind: 'network' }).set('w3', { kind: 'component', isOld: true });
  });

  test.each([
    ['once', killed],
    ['twice', { ...killed, failures: unnoticed }],
  ])('%s lets the run resume, and tells new faults from old ones', async (_, record) => {
    cluster.record = JSON.stringify(record);
    const error = await update();
    expect(error).toContain('w2: the Service of the API');
    expect(error).not.toContain('no further node gets it');
    expect(cluster.updated.has('w3')).toBe(false);

    faults.delete('w2');
    await expectCleanFinish();
  });

  test('does not blame a node that it never reached', async () => {
    cluster.record = JSON.stringify({ ...killed, broken: [] });
    faults.delete('w2');
    await expectCleanFinish();
  });

  test('is discarded by --skip-work-checks, even with nothing to do', async () => {
    cluster.record = JSON.stringify(killed);
    expect(await update({ nodes: ['w1'], skipWorkChecks: true })).toBe('');
    await expectCleanFinish();
  });

  test('outlasts a run for another node', async () => {
    cluster.record = JSON.stringify(killed);
    expect(await update({ nodes: ['w1'] })).toBe('');
    expect(await update()).toContain('w2: the Service of the API');
  });
});
