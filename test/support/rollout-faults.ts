import { connect } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import type { World } from '../world/world.ts';
import { type Running, running } from './running.ts';
import { needTool } from './tools.ts';

export const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');

/** Long enough for a machine with ten times the work that it can do; nothing here waits for it. */
export const TIMEOUT_MS = 300_000;

/** How often what is tried at random moments is tried; BOOTSTRAP_FAULTS=20 makes a long run of it. */
export const ROUNDS = Number(process.env['BOOTSTRAP_FAULTS'] ?? 0);

/** Waits until the command has exited with status 0, and returns its output. */
export async function done(run: Running): Promise<string> {
  const { status, signal } = await run.ended;
  expect([status, signal], run.said()).toEqual([0, null]);
  return run.said();
}

/** `apply`, with these flags for the apiservers. */
export function apply(world: World, flags: Readonly<Record<string, string>> = {}, ...more: readonly string[]): Running {
  return running(world.dir, 'apply', '--yes', ...setFlags(flags), ...more);
}

export function setFlags(flags: Readonly<Record<string, string>>): readonly string[] {
  return Object.entries(flags).flatMap(([name, value]) => ['--set', `spec.${name}=${value}`]);
}

/** How often each pod was started; `cp1 etcd` → times. */
export function starts(world: World): Readonly<Record<string, number>> {
  return Object.fromEntries(
    world.names.flatMap((name) =>
      Object.entries(world.node(name).pods()).map(([pod, { starts }]) => [`${name} ${pod}`, starts]),
    ),
  );
}

/** The pods that were started since, and how often. */
export function startsSince(world: World, before: Readonly<Record<string, number>>): Readonly<Record<string, number>> {
  return Object.fromEntries(
    Object.entries(starts(world)).flatMap(([pod, count]) => {
      const times = count - (before[pod] ?? 0);
      return times ? [[pod, times]] : [];
    }),
  );
}

/** Looks several times a second at which control-plane nodes lack their etcd or their apiserver. */
export function watchMasters(world: World) {
  const moments = new Set<string>();
  let over = false;
  const check = async (): Promise<void> => {
    const apis = await Promise.all(world.names.map((name) => accepts(world.ports(name).apiServer)));
    const down = {
      etcd: world.names.filter((name) => world.node(name).pods()['etcd']?.running === false),
      'kube-apiserver': world.names.filter((_, i) => !apis[i]),
    };
    for (const [pod, names] of Object.entries(down))
      if (names.length > 1) moments.add(`${pod} of ${names.join(' and ')}`);
  };
  const watching = (async () => {
    while (!over) {
      await check();
      await delay(100);
    }
  })();
  return {
    /** Ends it; when more than one was without, in words. */
    async stop(): Promise<readonly string[]> {
      over = true;
      await watching;
      return [...moments];
    },
  };
}

const accepts = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const socket = connect(port, '127.0.0.1');
    const end = (good: boolean) => {
      socket.destroy();
      resolve(good);
    };
    socket.once('connect', () => end(true));
    socket.once('error', () => end(false));
  });
