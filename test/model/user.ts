/** How the simulated user runs rotations, and follows the advice of messages. Part of the model test: see README.md. */

import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Ran } from '../support/cli.ts';
import { deliverFiles, deliverOverSsh, deliverSteps, JOURNAL, rotationIn } from './deliveries.ts';
import { backUp, type Copy, heal, injuriesOf, readIn, restore, SOURCES } from './directories.ts';
import { judgeFinished, type Purpose, Violation } from './invariants.ts';
import { STATE } from './machines.ts';
import { errorIn, run, type Team } from './team.ts';

interface PhaseRequest {
  /** What to rotate, unless a rotation is in progress. */
  readonly subjects: readonly Purpose[];
  readonly rollsBack?: boolean;
  readonly killAt?: number | undefined;
  /** The number of nodes that get the new phase. With 0, the user does not start the delivery script. */
  readonly stopsAfter?: number | undefined;
}

const commandFor = (subjects: readonly Purpose[]): string =>
  subjects.includes('service-account') ? 'certs rotate-sa-key --tokens-last 0s' : `certs rotate-ca ${subjects.join()}`;

const outcomeOf = ({ status, stdout }: Ran): string | undefined =>
  status || !stdout ? undefined : JSON.parse(stdout).outcome;

/** Enters the next phase, and delivers it. The user is honest: `--yes` comes only after all steps of the current phase. */
export async function nextPhase(team: Team, copy: Copy, request: PhaseRequest): Promise<Ran> {
  const { subjects, isRollback = false } = rotationIn(copy) ?? { subjects: request.subjects };
  const command = commandFor(subjects);
  const journal = readIn(copy, JOURNAL);
  const beginsRollback = request.rollsBack === true && !isRollback;

  if (journal !== undefined && journal !== team.deliveredJournal && !beginsRollback) {
    const shown = await run(team, copy, `${command} --status -o json`);
    const steps = shown.status ? undefined : JSON.parse(shown.stdout).steps;
    const ran = steps ? await deliverSteps(team, copy, steps) : shown;
    if (ran.status) return ran;
  }

  const wasDelivered = journal !== undefined && journal === team.deliveredJournal;
  const direction = isRollback || beginsRollback ? ' --rollback' : '';
  const ran = await run(team, copy, `${command}${direction} --next-phase --yes -o json`, { killAt: request.killAt });
  const outcome = outcomeOf(ran);
  if (outcome) team.story.push(`${team.story.pop()}   # ${outcome} ${JSON.parse(ran.stdout).rotation?.phase ?? ''}`);

  if (outcome === 'done') judgeFinished(team.history, subjects, false);
  // the last step changes only the directory, which then lists the removed CAs
  if (outcome === 'done' && wasDelivered) team.newest = backUp(copy, SOURCES);
  if (outcome === 'taken-back' && wasDelivered) judgeFinished(team.history, subjects, true);
  if (outcome !== 'deliver' || request.stopsAfter === 0) return ran;
  return deliverSteps(team, copy, JSON.parse(ran.stdout).steps, request.stopsAfter);
}

/** Something that a message tells the user to do. */
interface Advice {
  readonly name: string;
  follow(): Promise<Ran | undefined>;
}

/** The commands that work without a running cluster, and have no placeholder. */
const RUNNABLE = /^(render|apply|certs renew|pki (en|de)crypt)( [a-z0-9 -]+)?$/;

const COPY_SOURCES = 'copies cluster.yaml and pki/ from the copy that was used last';

/** The advice in a message: the lost or damaged files that it names, then the rest in its order. */
function adviceIn(team: Team, copy: Copy, message: string): readonly Advice[] {
  const words = message.split(/[^\w./-]+/).map((word) => word.replace(/(\.age)?\.?$/, ''));
  const isNamed = (path: string) => words.some((word) => `/${word}`.endsWith(`/${path.replace(/\.age$/, '')}`));
  const act = (name: string, action: () => void): Advice => ({
    name,
    follow: async () => {
      team.story.push(`${copy.name}: ${name}, as advised`);
      action();
      return undefined;
    },
  });

  const advice = injuriesOf(copy)
    .filter(({ path }) => isNamed(path))
    .map((injury) => act(`restores ${injury.path}`, () => heal(copy, injury)));
  const [, unused] = /`rm ([^`]+)` removes the keys/.exec(message) ?? [];
  const removeUnused = () => {
    for (const file of unused?.split(' ') ?? []) rmSync(join(copy.dir, file));
  };
  if (unused) advice.push(act('removes the keys that do not match', removeUnused));

  const ofNode = team.machines.get('cp1')?.get(`${STATE}/generations`);
  if (ofNode && message.includes(`copy ${STATE}/generations`))
    advice.push(act('copies the generations of cp1', () => writeFileSync(join(copy.dir, 'pki/generations'), ofNode)));

  const { newest } = team;
  for (const [, command] of message.matchAll(
    /`bootstrap ([^`]+)`|(?:copy|restore) (?:both )?(?:cluster\.yaml and )?pki\//gi,
  )) {
    if (command === undefined && newest) advice.push(act(COPY_SOURCES, () => restore(copy, newest)));
    else if (command && RUNNABLE.test(command))
      advice.push({ name: command, follow: () => runAdvised(team, copy, command, message) });
  }
  return advice;
}

async function runAdvised(team: Team, copy: Copy, command: string, message: string): Promise<Ran> {
  if (/\bapply\b/.test(command)) return deliverOverSsh(team, copy, command.replace(' --yes', ''));

  const ran = await run(team, copy, command);
  return !ran.status && /, deliver the files/.test(message) ? deliverFiles(team, copy) : ran;
}

/** Exit statuses of a command that the model has killed or interrupted. */
const isStopped = ({ status }: Ran): boolean => (status ?? 0) > 128;

/**
 * Follows the first advice of an error that was not tried yet for it, and the advice of the errors that this leads to.
 * @returns whether there was any
 */
async function followAdvice(team: Team, copy: Copy, failure: Ran, tried: Set<string>): Promise<boolean> {
  const message = errorIn(failure);
  // without dates and numbers, which differ each time
  const keyOf = ({ name }: Advice) => `${name}: ${message.replace(/\d/g, '')}`;
  const advice = adviceIn(team, copy, message).find((each) => !tried.has(keyOf(each)));
  if (!advice) return false;

  tried.add(keyOf(advice));
  const ran = await advice.follow();
  // with other files in pki/, `render` is worth another try
  if (!ran) for (const key of tried) if (key.startsWith('render:')) tried.delete(key);
  // the copied pki/ may lack the same file
  if (advice.name === COPY_SOURCES) for (const key of tried) if (key.startsWith('restores ')) tried.delete(key);
  if (ran?.status && (await followAdvice(team, copy, ran, tried))) tried.delete(keyOf(advice));
  return true;
}

/** Tries something, and repeats it after following the advice of each error. Returns its last result. */
export async function persist(team: Team, copy: Copy, attempt: () => Promise<Ran>, rounds: number): Promise<Ran> {
  const tried = new Set<string>();
  for (let round = 0; ; round++) {
    const ran = await attempt();
    if (!ran.status || isStopped(ran) || round === rounds || !(await followAdvice(team, copy, ran, tried))) return ran;
  }
}

const MAX_ADVICE = 10;
/** A rollback, and then a complete rotation. */
const MAX_RUNS = 10;

/** Finishes the rotation of this copy, or a new one. */
export async function finishRotation(team: Team, copy: Copy, subjects: readonly Purpose[]): Promise<void> {
  const stuck = (why: string) => new Violation('the advice leads to a finished rotation', why);
  for (let runs = 0; runs < MAX_RUNS; runs++) {
    const ran = await persist(team, copy, () => nextPhase(team, copy, { subjects }), MAX_ADVICE);
    if (ran.status) throw stuck(errorIn(ran));
    if (outcomeOf(ran) === 'done') return;
  }
  throw stuck(`it is not finished after ${MAX_RUNS} runs`);
}
