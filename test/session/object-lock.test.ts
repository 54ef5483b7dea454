import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import type { ApiClient, ApiRequest } from '../../src/clients/api-client.ts';
import type { Lease } from '../../src/kubernetes/api/objects.ts';
import { lockedApi, openObjectLock, POOLS } from '../../src/session/object-lock.ts';
import type { BootstrapError } from '../../src/util/errors.ts';
import { thisProcess } from '../../src/util/lock.ts';

const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases';

beforeEach(() => {
  vi.useFakeTimers({
    now: Date.parse('2026-01-01T00:00:00Z'),
    toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'performance', 'Date'],
  });
});
afterEach(() => void vi.useRealTimers());

const pass = (seconds: number) => vi.advanceTimersByTimeAsync(seconds * 1000);

/** The state of a promise, which can be read without waiting for it. */
function track(promise: Promise<unknown>) {
  const tracked = { state: 'waiting' };
  promise.then(
    () => {
      tracked.state = 'done';
    },
    ({ message, hint }: BootstrapError) => {
      tracked.state = `${message}; ${hint}`;
    },
  );
  return tracked;
}

/** An API server that stores one Lease, and rejects writes of an outdated version. */
function fakeServer(lease?: Lease, name = 'bootstrap') {
  const server = {
    lease,
    calls: [] as string[],
    /** Runs before each request, and can return its status. */
    intercept: async (_method: string): Promise<number | undefined> => undefined,
  };

  function handle(method: string, path: string, body: Lease | undefined): number {
    if (path !== (method === 'POST' ? LEASES : `${LEASES}/${name}`)) return 405;
    if (!body) return server.lease ? 200 : 404;

    const version = server.lease?.metadata?.resourceVersion;
    if ((body.metadata?.resourceVersion || undefined) !== version) return 409;
    server.lease = { ...body, metadata: { ...body.metadata, resourceVersion: `${Number(version ?? 0) + 1}` } };
    return 200;
  }

  async function request(method: string, path: string, { body, readAgain }: ApiRequest = {}) {
    server.calls.push(method);
    if (path.startsWith(LEASES) && !readAgain) throw new Error('the Lease must not be read from a cache');
    const status = (await server.intercept(method)) ?? handle(method, path, body as Lease | undefined);
    return { status, text: '', body: status === 200 ? server.lease : {} };
  }

  return Object.assign(server, { api: { what: 'the API', request } as unknown as ApiClient });
}

/** Starts a run that works until `end` is called. */
async function start(lease?: Lease, others: readonly ApiClient[] = []) {
  const server = fakeServer(lease);
  const notes: string[] = [];
  const interruption = new AbortController();
  const run = { who: 'ann', signal: interruption.signal, note: (text: string) => void notes.push(text) };
  const apis = others.map((api) => ({ api: async () => api }));

  const lock = openObjectLock(run, apis);

  async function hold(seconds = 0) {
    const held = track(lock.hold(server.api, seconds));
    await pass(0);
    return held;
  }

  async function end() {
    const result = track(Promise.resolve(lock[Symbol.asyncDispose]()));
    await pass(0);
    return result;
  }

  return { server, notes, interruption, hold, end };
}

const ELSEWHERE = { who: 'bob', pid: process.pid + 1, boot: 'another machine' };
const RUNNING = { ...thisProcess(), who: 'bob', pid: process.ppid, started: '' };
// above the largest process ID of Linux
const EXITED = { ...RUNNING, pid: 2 ** 22 + 1 };
const DONE = { state: 'done' };
const WAITING = { state: 'waiting' };

const leaseOf = (holder: object, resourceVersion = '70'): Lease => ({
  metadata: { resourceVersion, annotations: { 'bootstrap/holder': JSON.stringify(holder) } },
  spec: { holderIdentity: 'other', acquireTime: '2025-12-31T23:00:00.123456Z' },
});

test('a run that does not need the lock sends no request', async () => {
  const other = fakeServer();
  const { end } = await start(undefined, [other.api]);
  await pass(10);
  expect(await end()).toEqual(DONE);
  expect(other.calls).toEqual([]);
});

test('the lock is acquired once, renewed while the run works, and released at its end', async () => {
  const { server, hold, end } = await start();
  expect(await Promise.all([hold(), hold()])).toEqual([DONE, DONE]);
  expect(await hold()).toEqual(DONE);
  expect(server.calls).toEqual(['GET', 'POST']);
  expect(JSON.parse(server.lease?.metadata?.annotations?.['bootstrap/holder'] ?? '')).toMatchObject({
    who: 'ann',
    pid: process.pid,
  });

  await pass(10);
  expect(server.lease?.spec).toMatchObject({
    leaseDurationSeconds: 30,
    acquireTime: '2026-01-01T00:00:00.000000Z',
    renewTime: '2026-01-01T00:00:10.000000Z',
  });

  expect(await end()).toEqual(DONE);
  await pass(10);
  expect(server.lease?.spec).toEqual({});
});

test('the pools have their own Lease, and a second replacement is rejected', async () => {
  const server = fakeServer(leaseOf(RUNNING), 'bootstrap-pools');
  const run = { who: 'ann', signal: new AbortController().signal, note: () => {} };
  await using lock = openObjectLock(run, [], POOLS);
  const result = track(lock.hold(server.api, 0));
  await pass(0);
  expect(result.state).toContain('the pools of this cluster are locked since');
});

test.each<[string, Lease]>([
  ['was released', { ...leaseOf(RUNNING), spec: {} }],
  ['is empty', {}],
  ['belongs to a process that has exited', leaseOf(EXITED)],
])('a Lease that %s is acquired immediately', async (_, lease) => {
  const { hold, notes } = await start(lease);
  expect(await hold()).toEqual(DONE);
  expect(notes).toEqual([]);
});

test('the Lease of a running process is not taken over', async () => {
  const { hold } = await start(leaseOf(RUNNING));
  expect((await hold(60)).state).toMatch(/locked since 2025-12-31T23:00:00Z: bob; wait for it/);
});

test.each<[string, Lease, string]>([
  ['another machine', leaseOf(ELSEWHERE), 'bob'],
  ['this process in a restored snapshot', leaseOf({ ...thisProcess(), who: 'ann' }), 'ann'],
  ['a process with the ID 0', leaseOf({ ...ELSEWHERE, pid: 0 }), 'another command'],
  ['a process whose ID is not a number', leaseOf({ ...ELSEWHERE, pid: '7' }), 'another command'],
  ['another tool', { metadata: {}, spec: { holderIdentity: 'other' } }, 'another command'],
  ['an unknown holder', { spec: { holderIdentity: 'other' } }, 'another command'],
])('the Lease of %s is taken over after 30 seconds without a renewal', async (_, lease, who) => {
  const { hold, notes } = await start(lease);
  await pass(20);
  const held = await hold();
  await pass(29);
  expect(held).toEqual(WAITING);
  await pass(3);
  expect(held).toEqual(DONE);
  expect(notes).toEqual([expect.stringContaining(`${who} has the lock`)]);
});

test('a Lease that is renewed is not taken over', async () => {
  const { server, hold } = await start(leaseOf(ELSEWHERE));
  const held = await hold();
  server.lease = { ...leaseOf(ELSEWHERE, '71'), spec: { holderIdentity: 'other' } };
  await pass(1);
  expect(held.state).toContain('locked since an unknown time: bob');
});

test('a run that loses the race for the Lease does not have the lock', async () => {
  const { server, hold } = await start();
  server.intercept = async (method) => {
    if (method === 'POST') server.lease = leaseOf(RUNNING);
    return undefined;
  };
  const held = await hold();
  await pass(1);
  expect(held.state).toContain('locked since');
});

test('a run whose lock was taken over never uses the Lease again, even if it is free', async () => {
  const { server, hold, end } = await start();
  await hold();
  server.lease = { ...leaseOf(ELSEWHERE), spec: {} };
  await pass(10);
  expect((await hold()).state).toMatch(/was taken over: bob; wait for that command/);
  expect(await end()).toEqual(DONE);
  expect(server.calls).toEqual(['GET', 'POST', 'GET']);
});

test('the lock is valid for 15 seconds without a renewal, even if the clock is set back', async () => {
  const { server, hold, end } = await start();
  await pass(20);
  await hold();
  server.intercept = async () => 500;
  vi.setSystemTime(0);
  await pass(14);
  expect(await hold()).toEqual(DONE);
  await pass(1);
  expect((await hold()).state).toMatch(/GET .* with 500/);
  expect(await end()).toEqual(DONE);
});

test('an interrupted run can still use a valid lock', async () => {
  const { interruption, hold } = await start();
  await hold();
  interruption.abort();
  expect(await hold()).toEqual(DONE);
});

test('the lock is verified after the machine has slept', async () => {
  const { server, hold } = await start();
  await hold();
  server.lease = leaseOf(ELSEWHERE);
  vi.setSystemTime(Date.now() + 60_000);
  expect((await hold()).state).toContain('was taken over');
});

test('rejected requests are repeated for the given time', async () => {
  const { server, hold } = await start();
  server.intercept = async () => 404;
  const held = await hold(10);
  await pass(9);
  expect(held).toEqual(WAITING);
  await pass(3);
  expect(held.state).toMatch(/POST .* with 404/);
});

test('another API server is used if the given one fails', async () => {
  const other = fakeServer();
  const { server, hold } = await start(undefined, [other.api]);
  server.intercept = async () => 503;
  expect(await hold()).toEqual(DONE);
  expect(other.calls).toEqual(['GET', 'POST']);
});

test('the lock is only released after a renewal in progress', async () => {
  const { server, hold, end } = await start();
  await hold();
  server.intercept = () => new Promise((resolve) => setTimeout(() => resolve(undefined), 1000));
  await pass(6.5);
  const result = await end();
  await pass(3);
  expect(result).toEqual(DONE);
  expect(server.lease?.spec).toEqual({});
});

test('a locked API verifies the lock before each change, but not before reads', async () => {
  const { api, calls } = fakeServer();
  const locked = await lockedApi({ hold: async () => void calls.push('hold') }, api);
  await locked.request('GET', '/object');
  await locked.request('DELETE', '/object');
  expect(calls).toEqual(['hold', 'GET', 'hold', 'DELETE']);
});
