import { existsSync, readdirSync, readFileSync, readlinkSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import type { CompleteAgent } from '../../../src/machines/agent.ts';
import type { Holder } from '../../../src/machines/lock-holder.ts';
import { type NodeFiles, nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { countedCalls } from '../../support/call-counter.ts';
import {
  apply,
  type Box,
  copyBox,
  facts,
  file,
  installedTree,
  MANIFESTS,
  makeBox,
  manifest,
  nodeFiles,
  put,
  tree,
} from '../../support/node-box.ts';
import { seededOffset } from '../../support/random.ts';
import { shim } from './shims.ts';
import { stateOf } from './state-of.ts';

// @module-tag slow: 50 s
/** Small bundles that differ in all types of changes. */
const sample = (word: 'one' | 'two'): NodeFiles =>
  nodeFiles(
    [
      file('/etc/kubernetes/pki/ca.crt', `certificate ${word}\n`),
      file('/etc/kubernetes/pki/ca.key', `key ${word}\n`, { mode: 0o600 }),
      manifest('etcd', `etcd ${word}\n`),
      ...(word === 'two' ? [file('/opt/new/file', 'new\n'), manifest('new', 'two\n')] : [manifest('old', 'one\n')]),
    ],
    [
      { path: MANIFESTS, mode: 0o700, owner: 'root:root' },
      { path: '/etc/kubernetes/pki', mode: word === 'one' ? 0o755 : 0o711, owner: 'root:root' },
    ],
  );

const OLD = sample('one');
const NEW = sample('two');
const HOLDER: Holder = { token: 'this-run', isDead: () => true };
const WHO = 'bootstrap apply by ann@desk (process 1)';

/** Verifies that the kubelet can see only complete files. */
function expectWholeManifests(box: Box): void {
  const complete = new Set([...OLD.files, ...NEW.files].map(({ path, content }) => `${path} ${content}`));
  for (const name of readdirSync(box.at(MANIFESTS)).filter((each) => !each.startsWith('.')))
    expect(complete).toContain(`${MANIFESTS}/${name} ${readFileSync(box.at(join(MANIFESTS, name)), 'utf8')}`);
}

/** Verifies that certificate and key match between any two calls. */
function expectFittingPair(box: Box): void {
  const words = ['ca.crt', 'ca.key'].map((name) => box.read(`/etc/kubernetes/pki/${name}`).split(' ')[1]);
  expect(words[0]).toBe(words[1]);
}

function expectClean(box: Box): void {
  const records = readdirSync(box.state('')).filter((name) => !['lock', 'reverted', 'node.sh'].includes(name));
  expect(records.sort()).toEqual(['current', 'last-known-good', 'revisions']);
  expect(readdirSync(box.state('revisions')).filter((name) => !/^[123]$/.test(name))).toEqual([]);
  const hidden = readdirSync(box.root, { recursive: true, encoding: 'utf8' }).filter((path) => path.includes('-new'));
  expect(hidden).toEqual([]);
}

interface Step {
  /** Prepares the node for the step. */
  readonly before: (agent: CompleteAgent, box: Box) => Promise<unknown>;
  readonly step: (agent: CompleteAgent, box: Box) => Promise<unknown>;
  /** Number of calls between two interruptions. */
  readonly stride?: number;
}

const activate = { kubelet: 'reload', confirmSeconds: 1 } as const;
const staged = (agent: CompleteAgent) => agent.stage(NEW, nodeFilesDigest(NEW), 'ann@desk');

const STEPS: Readonly<Record<string, Step>> = {
  lock: { before: (agent) => agent.unlock(), step: (agent) => agent.lock(WHO) },
  stage: { before: async () => undefined, step: staged },
  activate: { before: staged, step: (agent) => agent.activate(2, activate), stride: 11 },
  commit: { before: (agent) => put(agent, NEW, 'reload', 1), step: (agent) => agent.commit(2) },
  revert: { before: (agent) => put(agent, NEW, 'reload', 1), step: (agent) => agent.rollBack('no'), stride: 11 },
};

/** Adjacent calls usually leave the same files. */
const STRIDE = 3;

/**
 * Runs a step on copies of a node, interrupted at about every third call until it completes. The seed selects the first call.
 * @param check verifies an interrupted node; called once for each distinct state, because most calls only read
 * @returns the number of calls and of distinct states
 */
async function atEveryCall(
  { before, step, stride = STRIDE }: Step,
  action: 'kill' | 'fail',
  check: (box: Box, error: Error | undefined) => Promise<void>,
): Promise<{ readonly calls: number; readonly states: number }> {
  const states = new Set<string>();
  const origin = makeBox();
  try {
    const agent = origin.agent({}, HOLDER);
    await apply(agent, OLD);
    await agent.lock(WHO);
    await before(agent, origin);
    let at = 1 + seededOffset(stride) - stride;
    let isOver = false;
    const worker = async () => {
      while (!isOver) {
        at += stride;
        const mine = at;
        const box = makeBox();
        try {
          await copyBox(origin, box);
          const env = shim(box, mine, action);
          const error = await step(box.agent(env, HOLDER), box).then(
            () => undefined,
            (thrown: Error) => thrown,
          );
          if (action === 'kill' ? !error : mine > 200 || !wasReached(box, mine)) isOver = true;
          expectWholeManifests(box);
          expectFittingPair(box);
          if (action === 'fail' && error) expect(error.message).toMatch(/^cp1: ./);
          const state = `${error ? 'broken off' : 'over'}\n${stateOf(box)}`;
          if (states.has(state)) continue;
          states.add(state);
          await check(box, error);
        } catch (error) {
          isOver = true;
          throw new Error(`at call ${mine}: ${error instanceof Error ? error.message : ''}`, { cause: error });
        } finally {
          box.remove();
        }
      }
    };
    await Promise.all([worker(), worker(), worker()]);
    return { calls: at, states: states.size };
  } finally {
    origin.remove();
  }
}

function wasReached(box: Box, at: number): boolean {
  const dir = readdirSync(box.dir).find((name) => name.startsWith('shim-')) ?? '';
  return countedCalls(join(box.dir, dir, 'count')).length >= at;
}

async function expectEitherIs(box: Box): Promise<void> {
  const seen = await facts(box.agent());
  expect(tree(box)).toEqual(installedTree(seen.current === 1 ? OLD : NEW));
  expect(box.mode('/etc/kubernetes/pki')).toBe(seen.current === 1 ? 0o755 : 0o711);
  expect(box.has('/opt/new')).toBe(seen.current !== 1);
}

async function expectGoesOn(box: Box): Promise<void> {
  const agent = box.agent({}, HOLDER);
  await agent.lock(WHO);
  const number = await put(agent, NEW, 'reload', 60);
  await agent.commit(number);
  expectWholeManifests(box);
  await expectEitherIs(box);
  expect((await facts(agent)).current).toBe(number);
  expectClean(box);
}

describe.each(Object.keys(STEPS))('%s, interrupted', (name) => {
  const step = STEPS[name] as Step;

  test('the step can be repeated after a kill at any call, and a reboot finds the old or the new revision', async () => {
    const { calls, states } = await atEveryCall(step, 'kill', async (box) => {
      const again = makeBox();
      try {
        await copyBox(box, again);
        // after a reboot, the activated revision stays until its timeout, because no timer runs here
        expect(await again.own('recover')).toMatchObject({ status: 0, stderr: '' });
        expectWholeManifests(again);
        expectFittingPair(again);
        await new Promise((resolve) => setTimeout(resolve, existsSync(again.state('transaction')) ? 1100 : 0));
        expect(await again.own('expire')).toMatchObject({ status: 0, stderr: '' });
        await expectEitherIs(again);
        expect((await facts(again.agent())).transaction).toBeUndefined();
      } finally {
        again.remove();
      }
      await expectGoesOn(box);
    });
    expect(calls).toBeGreaterThan(5);
    expect(states).toBeGreaterThan(2);
  }, 600_000);

  test('a full disk at any call is reported and leaves the old or the new revision, and the step can be repeated', async () => {
    await atEveryCall(step, 'fail', async (box, error) => {
      const { transaction } = await facts(box.agent());
      if (name === 'activate' && error && transaction?.state !== 'placed') {
        expect(transaction).toBeUndefined();
        await expectEitherIs(box);
      }
      await expectGoesOn(box);
    });
  }, 600_000);
});

test('reading the state of a node reports an error if any call fails, or returns the actual state', async () => {
  const box = makeBox();
  try {
    await apply(box.agent(), OLD);
    box.write(`${MANIFESTS}/etcd.yaml`, '    - --data-dir=/srv/etcd\n');
    box.write('/srv/etcd/member/wal/0.wal', 'x');
    const seen = async (agent: CompleteAgent) => {
      const { etcdData, files, manifests, revisions, current, index, transaction } = await facts(agent);
      return { etcdData, files, manifests, revisions, current, index, transaction };
    };
    const complete = await seen(box.agent());
    for (let at = 1, isOver = false; !isOver; at++) {
      const found = await seen(box.agent(shim(box, at, 'fail'))).catch(() => undefined);
      isOver = !wasReached(box, at);
      if (found) expect(found, `at call ${at}`).toEqual(complete);
      rmSync(join(box.dir, readdirSync(box.dir).find((name) => name.startsWith('shim-')) ?? ''), { recursive: true });
    }
  } finally {
    box.remove();
  }
});

const IDENTITY = '/var/lib/kubelet/pki/kubelet-client-current.pem';

describe("the kubelet's own certificate", () => {
  test('always exists while the file of an earlier version is replaced by a link', async () => {
    const step: Step = {
      before: async (agent, box) => {
        await put(agent, NEW, 'reload', 1);
        box.write(IDENTITY, 'certificate and key\n', 0o600);
      },
      step: (agent) => agent.activate(2, activate),
      stride: 11,
    };
    for (const action of ['kill', 'fail'] as const) {
      await atEveryCall(step, action, async (box) => {
        expect(box.read(IDENTITY)).toBe('certificate and key\n');
        const agent = box.agent({}, HOLDER);
        await agent.lock(WHO);
        await agent.commit(await put(agent, NEW, 'reload', 60));
        expect(readdirSync(box.at(dirname(IDENTITY))).sort()).toEqual([
          'kubelet-client-bootstrap.pem',
          'kubelet-client-current.pem',
        ]);
        expect(readlinkSync(box.at(IDENTITY))).toBe('kubelet-client-bootstrap.pem');
        expect(box.read(IDENTITY)).toBe('certificate and key\n');
        expectClean(box);
      });
    }
  }, 600_000);

  test('is removed completely by repeating the call after a kill, always with a restart of the kubelet', async () => {
    const step: Step = {
      before: async (_, box) => {
        for (const path of ['kubelet.conf', 'pki/kubelet/client.crt', 'pki/kubelet/client.key'])
          box.write(`/etc/kubernetes/${path}`, 'x\n');
        box.write(IDENTITY, 'certificate and key\n', 0o600);
      },
      step: (agent) => agent.renewKubelet(),
    };
    for (const action of ['kill', 'fail'] as const) {
      await atEveryCall(step, action, async (box, error) => {
        if (!error) {
          expect(box.has(IDENTITY)).toBe(false);
          expect(box.systemctl()).toEqual(['restart kubelet.service']);
          return;
        }
        box.systemctl();
        const agent = box.agent({}, HOLDER);
        await agent.lock(WHO);
        await agent.renewKubelet();
        expect(box.has(IDENTITY)).toBe(false);
        expect(box.systemctl()).toEqual(['restart kubelet.service']);
      });
    }
  }, 600_000);
});
