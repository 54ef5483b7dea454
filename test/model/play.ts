/** Plays one sequence of steps against the real commands. Part of the model test: see README.md. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { vi } from 'vitest';
import type { Ran } from '../support/cli.ts';
import { madeAuthority } from '../workflows/rotation/authorities.ts';
import { restoreSnapshot, revertMachine, type Snapshot, takeSnapshot } from './accidents.ts';
import { DONE, deliverFiles, deliverOverSsh, replaceMachine } from './deliveries.ts';
import {
  type Backup,
  backUp,
  type Copy,
  entriesOf,
  heal,
  injure,
  injuriesOf,
  restore,
  SOURCES,
} from './directories.ts';
import { judgeStaging } from './git.ts';
import { type Purpose, Violation } from './invariants.ts';
import { cacheKeys } from './key-cache.ts';
import { WORKSTATIONS } from './machines.ts';
import type { Sequence, Step } from './sequence.ts';
import {
  clone,
  correctClocks,
  errorIn,
  found,
  mustSucceed,
  newTeam,
  passTime,
  pull,
  push,
  run,
  setSkew,
  type Team,
} from './team.ts';
import { passDays, runTimers } from './timers.ts';
import { finishRotation, nextPhase, persist } from './user.ts';

const START = '2027-01-04T09:00:00Z';
const SERVING_CERTIFICATE = '/etc/kubernetes/pki/apiserver.crt';
const HOUR = 3600 * 1000;

/** After these steps, git has nothing new to stage. */
const KEEP_DIRECTORY: readonly Step['kind'][] = ['job', 'months', 'back up', 'clock', 'correct clocks', 'snapshot'];

interface Failure {
  readonly violation: Violation;
  readonly story: readonly string[];
}

/** Plays a sequence until it violates an invariant. */
export async function play(sequence: Sequence): Promise<Failure | undefined> {
  const root = mkdtempSync(join(tmpdir(), 'bootstrap-model-'));
  const team = newTeam(root, sequence.setup, (await madeAuthority('front-proxy')).certificate);
  vi.useFakeTimers({ toFake: ['Date'], now: new Date(START) });
  const endCache = cacheKeys();
  try {
    await playWith(team, sequence);
    return undefined;
  } catch (error) {
    if (error instanceof Violation) return { violation: error, story: team.story };
    throw new Error(`the model has failed after:\n${team.story.join('\n')}`, { cause: error });
  } finally {
    if (process.env['SHOW']) console.log(team.story.join('\n'));
    vi.useRealTimers();
    endCache();
    team.shell.close();
    rmSync(root, { recursive: true, force: true });
  }
}

async function playWith(team: Team, sequence: Sequence): Promise<void> {
  const { setup, installation, subjects, steps, finisher, afterwards } = sequence;
  const ann = await found(team, 'ann', setup);
  mustSucceed(await (installation === 'ssh' ? deliverOverSsh(team, ann, 'apply') : deliverFiles(team, ann)));
  const bob = await clone(team, 'bob');
  mustSucceed(await run(team, bob, 'render'));

  const copies = { ann, bob };
  const backups = new Map([ann, bob].map((copy) => [copy, backUp(copy, entriesOf(copy))]));
  const snapshots = [takeSnapshot(team)];
  const perform = async (step: Step) => {
    const copy = copies[step.who];
    await persist(
      team,
      copy,
      async () => (await take(step, { team, copy, subjects, backups, snapshots })) ?? DONE,
      step.persists ? 2 : 0,
    );
    runTimers(team);
    if (!KEEP_DIRECTORY.includes(step.kind)) await judgeStaging(team, copy);
  };
  for (const step of steps) await perform(step);

  // a CA from a clock that was ahead must become valid first
  correctClocks(team);
  passTime(3 * HOUR);
  team.story.push(`${finisher} sets out to finish a rotation`);
  await finishRotation(team, copies[finisher], subjects);
  await judgeStaging(team, copies[finisher]);
  for (const step of afterwards) await perform(step);
  if (team.usesGitCrypt) await renewInClone(team, copies[finisher], installation);
}

/** With nothing but what git has, a new clone renews the certificates, and the nodes accept them. */
async function renewInClone(team: Team, copy: Copy, installation: Sequence['installation']): Promise<void> {
  for (const injury of injuriesOf(copy)) heal(copy, injury);
  await team.shell.run(copy.dir, 'git push -q --force origin main');
  await push(team, copy);

  const fresh = await clone(team, 'carl');
  const before = team.machines.get('cp1')?.get(SERVING_CERTIFICATE);
  const renew = async () => {
    if (installation === 'ssh') return deliverOverSsh(team, fresh, 'certs renew --apply');
    const renewed = await run(team, fresh, 'certs renew');
    return renewed.status ? renewed : deliverFiles(team, fresh);
  };
  const ran = await renew();
  if (ran.status) throw new Violation('a clone has all keys', errorIn(ran));
  if (team.machines.get('cp1')?.get(SERVING_CERTIFICATE) === before)
    throw new Violation('a clone has all keys', 'its renewal has not replaced the certificate of the API server');
}

interface Scene {
  readonly team: Team;
  readonly copy: Copy;
  readonly subjects: readonly Purpose[];
  /** Of the complete directories. */
  readonly backups: Map<Copy, Backup>;
  /** Of the cluster, the latest first. */
  readonly snapshots: Snapshot[];
}

const at = <T>(items: readonly T[], place: number): T | undefined => items[Math.floor(place * items.length)];

/** @returns the result of the step's last command, if the user can react to it */
async function take(step: Step, { team, copy, subjects, backups, snapshots }: Scene): Promise<Ran | undefined> {
  const [snapshot = takeSnapshot(team)] = snapshots;
  const nodeAt = (place: number) => at([...team.machines.keys()], place) ?? '';
  const tell = (text: string): undefined => void team.story.push(text);
  switch (step.kind) {
    case 'local':
      return run(team, copy, step.command, step);
    case 'ssh':
      return deliverOverSsh(team, copy, step.command, step.stopsAfter);
    case 'script':
      return deliverFiles(team, copy, step.stopsAfter);
    case 'phase':
      return nextPhase(team, copy, { ...step, subjects });
    case 'job':
      return runJob(team, step);
    case 'replace':
      return replace(team, copy, nodeAt(step.place));
    case 'push':
      return push(team, copy);
    case 'pull':
      return pull(team, copy);
    case 'git restore':
      await team.shell.run(copy.dir, 'git restore .');
      return tell(`${copy.name}$ git restore .`);
    case 'back up':
      backups.set(copy, backUp(copy, entriesOf(copy)));
      return tell(`${copy.name}: backs up the directory`);
    case 'restore backup': {
      const backup = backups.get(copy);
      if (backup) restore(copy, { ...backup, entries: entriesOf(copy) });
      return tell(`${copy.name}: restores the last backup of the directory`);
    }
    case 'injure': {
      const paths = [...backUp(copy, SOURCES).files.keys()].filter((path) => !path.includes('/.'));
      const path = at(
        paths.filter((each) => step.among.test(each)),
        step.place,
      );
      if (path) injure(copy, path, step.harm);
      return tell(`${copy.name}: ${step.harm} ${path}`);
    }
    case 'months':
      tell(`${step.count} months pass`);
      return void passDays(team, step.count * 30);
    case 'clock': {
      const clock = step.place === undefined ? WORKSTATIONS : nodeAt(step.place);
      setSkew(team, clock, step.hours * HOUR);
      return tell(`the clock of ${clock} jumps by ${step.hours} hours`);
    }
    case 'correct clocks':
      return void correctClocks(team);
    case 'snapshot':
      snapshots.unshift(takeSnapshot(team));
      return tell('snapshots of etcd and of the machines are taken');
    case 'restore snapshot':
      return restoreSnapshot(team, copy, snapshot);
    case 'revert':
      return revertMachine(team, copy, { ...step, node: nodeAt(step.place), snapshot });
  }
}

/** A job has a fresh checkout, commits nothing, and follows no advice. */
async function runJob(team: Team, { command, thenRunsScript }: Extract<Step, { kind: 'job' }>): Promise<undefined> {
  const job = await clone(team, 'job');
  const ran = await (thenRunsScript ? run(team, job, command) : deliverOverSsh(team, job, command));
  if (thenRunsScript && !ran.status) await deliverFiles(team, job);
  await judgeStaging(team, job);
}

/** `user-data` connects to nothing, so it cannot notice an outdated copy. Its user takes the sources that were used last. */
function replace(team: Team, copy: Copy, node: string): Promise<Ran> {
  if (team.newest) restore(copy, team.newest);
  team.story.push(`${copy.name}: copies cluster.yaml and pki/ from the copy that was used last`);
  return replaceMachine(team, copy, node);
}

/** Leaves out each step that is not needed to violate the same invariant. */
export async function shorten(sequence: Sequence, failure: Failure): Promise<Failure> {
  let { steps } = sequence;
  let shortest = failure;
  for (const step of sequence.steps.toReversed()) {
    const fewer = steps.filter((each) => each !== step);
    const result = await play({ ...sequence, steps: fewer });
    if (result?.violation.invariant !== failure.violation.invariant) continue;
    steps = fewer;
    shortest = result;
  }
  return shortest;
}
