import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeEach, describe, expect, test, vi } from 'vitest';
import { beginJournal, type Journal } from '../../../src/pki/rotation/journal.ts';
import type { Subject } from '../../../src/pki/rotation/phases.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { startRun } from '../../../src/session/run.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import type { RotationRun } from '../../../src/workflows/rotation/context.ts';
import { rollBackRotation, rotate } from '../../../src/workflows/rotation/rotate.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';
import { printed } from '../../support/printed.ts';

/** The recorded actions and unreachable nodes; this test uses no machines. */
const seen = vi.hoisted(() => {
  // other files of this worker may have loaded the modules that are mocked here (`isolate: false`)
  vi.resetModules();
  return { done: [] as string[], away: new Set<string>(), dies: '', rejects: false };
});
afterAll(() => void vi.resetModules());

vi.mock(import('../../../src/directory/cluster-directory.ts'), () => ({
  renderClusterDirectory: async () => ({ fileSets: [], warnings: [], identities: { nodes: new Map() } }) as never,
  renderIfPossible: async () => ({}) as never,
}));
vi.mock(import('../../../src/directory/phase-changes.ts'), async (original) => ({
  ...(await original()),
  explainPhase: () => ({ manifests: [] }) as never,
}));
vi.mock(import('../../../src/workflows/rotation/phase-files.ts'), () => ({
  settingsDigest: () => '',
  hasSettingsDigest: () => false,
  withPhaseFiles: async (connections) => connections,
  rejectOtherPhase: async () => void seen.done.push('compared with the phase'),
}));
vi.mock(import('../../../src/health/state/generations.ts'), async (original) => ({
  ...(await original()),
  readGenerationRecords: async () => ({ records: new Map() }) as never,
  findOutdatedDirectory: () => undefined,
}));
vi.mock(import('../../../src/session/connections.ts'), () => ({
  apisOf: () => [],
  refreshAll: async () => {},
  openConnections: async (_run, { machines = new Set() }) => {
    const workers = [...machines].filter((name) => name.startsWith('w'));
    const unreachable = new Map(
      workers
        .filter((name) => seen.away.has(name))
        .map((name) => [name, new BootstrapError('unreachable', 'no route')]),
    );
    const there = workers.filter((name) => !seen.away.has(name)).map((name) => ({ name }));
    return {
      names: machines,
      controlPlane: [],
      workers: there,
      nodeClients: new Map(),
      observer: {},
      unreachable,
      lastEntry: { markFailed: async () => {} },
      [Symbol.asyncDispose]: async () => {},
    } as never;
  },
}));
vi.mock(import('../../../src/workflows/desired/kubelet-certificates.ts'), () => ({
  withoutEarlyChecks: async (_loaded, desired) => desired,
}));
vi.mock(import('../../../src/workflows/apply/run-tasks.ts'), () => ({
  runTasks: async (_run, { chosen }) => {
    const who = [...chosen].join(' ');
    if (seen.rejects) throw new BootstrapError('refused', 'the control plane is down');
    if (seen.dies === `${seen.done.length}`) throw new Error('killed');
    seen.done.push(`brought to ${who}`);
    return { unreached: new Map() } as never;
  },
}));
vi.mock(import('../../../src/workflows/rotation/pools.ts'), () => ({ warnOfOutdatedPools: async () => {} }));
vi.mock(import('../../../src/workflows/rotation/phases.ts'), () => ({
  stepsOf: (_journal, phase) => ({ phase, verify: [async () => void seen.done.push(`${phase} proven`)] }),
}));

beforeEach(() => {
  Object.assign(seen, { done: [], away: new Set(), dies: '', rejects: false });
});

function started(subjects: readonly Subject[]) {
  const dir = temporaryDirectory();
  const warnings: string[] = [];
  const { signal } = new AbortController();
  const run = {
    ...startRun('bootstrap certs rotate', {
      signal,
      onEvent: (event) => void (event.kind === 'warning' && warnings.push(`${event.message}; ${event.hint}`)),
    }),
    config: {
      cluster: {
        version: {},
        etcd: { kind: 'external' },
        controlPlaneNodes: [{ name: 'cp1', staticPods: [] }],
        workers: [
          { name: 'w1', staticPods: [] },
          { name: 'w2', staticPods: [] },
        ],
      },
    },
    store: openPlainStore(dir),
    settings: { subjects },
    warnOnce: () => undefined,
  } as unknown as RotationRun;
  const file = join(dir, 'pki/rotation.json');
  const now = () => (existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Journal) : undefined);
  return { run, warnings, now, from: beginJournal(subjects, new Date()) };
}

describe('a rotation', () => {
  test('applies and checks each phase on the control-plane nodes, and then on the workers', async () => {
    const { run, from, now } = started(['kubernetes', 'etcd']);
    expect(await rotate(run, from)).toMatchObject({ pause: undefined });
    expect(seen.done).toEqual(
      ['trust', 'issue', 'distrust'].flatMap((phase) => ['brought to cp1', `${phase} proven`, 'brought to w1 w2']),
    );
    expect(now()).toBeUndefined();
  });

  test('does not change workers that do not use the rotated CA', async () => {
    const { run, from } = started(['etcd']);
    await rotate(run, from);
    expect(seen.done.filter((what) => what.includes('w1'))).toEqual([]);
  });

  test('reports an unreachable worker and how to update it later', async () => {
    const { run, from, warnings } = started(['kubernetes']);
    seen.away.add('w2');
    await rotate(run, from);
    expect(seen.done).toContain('brought to w1');
    expect(warnings[0]).toBe('w2 was not updated: no route; the same command updates it once it is reachable');
    expect(printed(warnings.at(-1))).toContain('`bootstrap apply` updates it');
  });

  test('updates the workers and finishes if it was interrupted before the last phase reached them', async () => {
    const { run, from, now } = started(['kubernetes']);
    seen.dies = '8';
    await expect(rotate(run, from)).rejects.toThrow('killed');
    const left = now();
    expect(left?.records.at(-1)).toMatchObject({ phase: 'distrust', proven: expect.any(String) });
    seen.dies = '';
    if (left) await rotate(run, left);
    expect(seen.done.slice(8)).toEqual(['compared with the phase', 'brought to w1 w2']);
    expect(now()).toBeUndefined();
  });
});

describe('a rollback', () => {
  async function paused() {
    const { run, from, now } = started(['front-proxy']);
    const { journal } = await rotate({ ...run, settings: { ...run.settings, pauseBefore: 'distrust' } }, from);
    return { run, journal, now };
  }

  test('a rejected rollback is not recorded, so the rotation can continue', async () => {
    const { run, journal, now } = await paused();
    seen.rejects = true;
    await expect(rollBackRotation(run, journal)).rejects.toThrow('the control plane is down');
    expect(now()).toEqual(journal);
    seen.rejects = false;
    expect(await rotate(run, journal)).toMatchObject({ journal: { direction: 'forward' }, pause: undefined });
  });

  test('an interrupted rollback is recorded and resumed', async () => {
    const { run, journal, now } = await paused();
    seen.dies = `${seen.done.length}`;
    await expect(rollBackRotation(run, journal)).rejects.toThrow('killed');
    const left = now();
    expect(left?.direction).toBe('back');
    seen.dies = '';
    if (left) await rollBackRotation(run, left);
    expect(now()).toBeUndefined();
  });
});
