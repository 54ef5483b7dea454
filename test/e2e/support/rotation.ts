import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { type Running, startBootstrap } from './bootstrap.ts';
import { figure } from './figures.ts';
import { CLUSTER } from './places.ts';
import type { CheckResult } from './test-clients.ts';

/** `pki/rotation.json`. */
interface Journal {
  readonly direction: 'forward' | 'back';
  readonly records: readonly {
    readonly phase: string;
    readonly begun: string;
    readonly placed?: string;
    readonly proven?: string;
  }[];
}

export function journal(): Journal | undefined {
  const file = join(CLUSTER, 'pki/rotation.json');
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : undefined;
}

/**
 * Progress of a phase: its files are being installed on the control-plane nodes, the nodes are being checked, or the phase is complete
 * and the command waits before the next one.
 */
export type Moment = 'placing' | 'proving' | 'waiting';

function momentOf(phase: string): Moment | undefined {
  const now = journal()?.records.at(-1);
  if (now?.phase !== phase) return undefined;
  if (now.placed === undefined) return 'placing';
  return now.proven === undefined ? 'proving' : 'waiting';
}

/**
 * Starts a command and kills it during a phase.
 * @param after milliseconds to wait in that moment of the phase
 * @throws Error if the command exits before that
 */
export async function killInPhase(phase: string, moment: Moment, after: number, command: readonly string[]) {
  const running = startBootstrap(...command);
  await waitForMoment(running, phase, moment);
  await new Promise((resolve) => setTimeout(resolve, after));
  if (running.isOver()) throw new Error(`the command exited before it was killed: ${(await running.ended).stderr}`);
  const still = momentOf(phase);
  running.kill();
  const ran = await running.ended;
  figure(
    `${command[1]}`,
    `killed in ${phase}, ${after / 1000} s after the start of ${moment}; state when killed`,
    still ?? 'a different phase',
  );
  expect(ran.status).toBe(null);
  return ran;
}

async function waitForMoment(running: Running, phase: string, moment: Moment): Promise<void> {
  while (momentOf(phase) !== moment) {
    if (running.isOver())
      throw new Error(`the command exited before ${moment} in ${phase}: ${(await running.ended).stderr}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

/** Records what the test clients observed, and checks that no write was lost and etcd always had a quorum. */
export function expectNoClientErrors(scenario: string, { written, followed, watched }: CheckResult<unknown>): void {
  figure(scenario, 'writes: sent, retried once, failed', `${written.writes}, ${written.retried}, ${written.failed}`);
  figure(scenario, 'longest gap between two writes that succeeded', written.longestGap, 'ms');
  figure(
    scenario,
    'watch: events, skipped, interruptions',
    `${followed.events}, ${followed.skipped}, ${followed.ends.length}`,
  );
  figure(scenario, 'reads: sent, retried once, failed', `${followed.polls}, ${followed.retried}, ${followed.failed}`);
  figure(scenario, 'fewest healthy etcd members at any time', watched.fewestMembers);
  figure(scenario, 'fewest ready API servers at any time', watched.fewestApis);
  figure(scenario, 'checks (every 250 ms): all, without an etcd leader', `${watched.looks}, ${watched.leaderless}`);
  expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, kept: written.acknowledged });
  // the watch cannot report writes that failed
  expect(followed.skipped, followed.ends.join('\n')).toBeLessThanOrEqual(written.failed);
  expect(followed.last).toBeGreaterThanOrEqual(written.acknowledged);
  expect(watched.fewestMembers, JSON.stringify(watched.changes)).toBeGreaterThanOrEqual(2);
  expect(watched.mostBroken, JSON.stringify(watched.changes)).toBeLessThanOrEqual(1);
}
