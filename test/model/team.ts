/** The simulated team, with its repository and its cluster. Part of the model test: see README.md. */

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { vi } from 'vitest';
import type { Ran } from '../support/cli.ts';
import { withoutProtections } from '../support/without-protections.ts';
import { publishCas } from './api.ts';
import { type Backup, backUp, type Copy, restore, SOURCES } from './directories.ts';
import { openShell, type Shell } from './git.ts';
import { type Excuse, type History, judgeNodes, judgeValidity, newHistory } from './invariants.ts';
import { type Cluster, timeOn, WORKSTATIONS } from './machines.ts';
import { type Conditions, runCommand } from './simulation.ts';

export interface Setup {
  readonly controlPlaneNodes: 1 | 3;
  readonly isEncrypted: boolean;
  readonly hasApi: boolean;
  /** spec.pki.extendOnNodes */
  readonly extendsOnNodes?: boolean;
  /** The team commits `pki/` with git-crypt, which it sets up at this time. */
  readonly gitCrypt?: 'before init' | 'after init';
}

/** The people, their repository and their cluster. */
export interface Team extends Cluster {
  readonly root: string;
  readonly shell: Shell;
  readonly usesGitCrypt: boolean;
  readonly history: History;
  /** The commands and events so far, for the report of a failure. */
  readonly story: string[];
  /** The sources at the last push. Without encrypted keys, pki/ is passed on beside git. */
  shared?: Backup;
  /** The sources of the copy that has changed the cluster last. */
  newest?: Backup;
  /** The journal of the phase whose steps were carried out, as long as no other delivery has changed a node. */
  deliveredJournal?: string | undefined;
  /** A reverted node that has not got its files yet. No invariant holds for it. */
  reverted?: string | undefined;
  /** A CA with the name of the front-proxy CA, which a user has added in the API. */
  readonly caOfUser: string;
}

export function newTeam(root: string, { controlPlaneNodes, hasApi, gitCrypt }: Setup, caOfUser: string): Team {
  const names = controlPlaneNodes === 1 ? ['cp1', 'w1'] : ['cp1', 'cp2', 'cp3'];
  const machines = new Map(names.map((name) => [name, new Map<string, string>()]));
  return {
    root,
    shell: openShell(),
    usesGitCrypt: gitCrypt !== undefined,
    machines,
    api: hasApi ? { generations: '', authentication: { 'requestheader-client-ca-file': caOfUser } } : undefined,
    caOfUser,
    skews: new Map(),
    history: newHistory(),
    story: [],
  };
}

/** Creates the cluster directory in the first clone. */
export async function found(team: Team, name: string, { isEncrypted, gitCrypt, extendsOnNodes }: Setup): Promise<Copy> {
  const copy = { name, dir: join(team.root, name), injuries: [] };
  mkdirSync(copy.dir);
  await team.shell.run(
    copy.dir,
    'git init -q --bare -b main ../origin && git init -q -b main && git remote add origin ../origin',
  );

  const nodes = [...team.machines.keys()].map((node, i) => ({
    name: node,
    addresses: [`192.0.2.1${i}`],
    ...(node.startsWith('w') && { role: 'worker' }),
  }));
  const spec = {
    controlPlaneEndpoint: 'api.example.com:6443',
    nodes,
    ...(extendsOnNodes && { pki: { extendOnNodes: true } }),
  };
  writeFileSync(join(copy.dir, 'cluster.yaml'), JSON.stringify(withoutProtections(spec)));

  if (isEncrypted) mustSucceed(await run(team, copy, 'pki encrypt'));
  if (gitCrypt === 'before init') await team.shell.run(copy.dir, SET_UP_GIT_CRYPT);
  mustSucceed(await run(team, copy, 'init'));
  if (gitCrypt === 'after init') await team.shell.run(copy.dir, `${SET_UP_GIT_CRYPT} && echo '!/pki/' >>.gitignore`);
  await push(team, copy);
  return copy;
}

const SET_UP_GIT_CRYPT = [
  'git-crypt init',
  'git-crypt export-key ../git-crypt.key',
  "echo 'pki/** filter=git-crypt diff=git-crypt' >.gitattributes",
].join(' && ');

export function mustSucceed({ status, stderr }: Ran): void {
  if (status !== 0) throw new Error(`the setup has failed: ${stderr}`);
}

const MINUTE = 60_000;

export function passTime(milliseconds: number): void {
  vi.setSystemTime(Date.now() + milliseconds);
}

/** @param clock of a node, or of `WORKSTATIONS` */
export function setSkew({ skews }: Team, clock: string, milliseconds: number): void {
  if (clock === WORKSTATIONS) passTime(milliseconds - (skews.get(clock) ?? 0));
  skews.set(clock, milliseconds);
}

export function correctClocks(team: Team): void {
  for (const clock of team.skews.keys()) setSkew(team, clock, 0);
  if (team.skews.size) team.story.push('the clocks are corrected');
  team.skews.clear();
}

/** Runs `bootstrap` some minutes after the previous command. */
export async function run(team: Team, copy: Copy, command: string, conditions: Conditions = {}): Promise<Ran> {
  passTime(10 * MINUTE);
  const line = team.story.push(`${copy.name}$ bootstrap ${command}`) - 1;
  const ran = await runCommand(team, copy, command.split(' '), conditions);

  if (ran.status === 137) team.story[line] += `   # killed before its change number ${conditions.killAt} on disk`;
  else if (ran.status) team.story[line] += `   # ${ran.status}: ${errorIn(ran)}`;
  return ran;
}

/** The error with its advice, in one line. If it is about several files, their lines come before it. */
export const errorIn = ({ stderr }: Ran): string =>
  stderr
    .slice(Math.max(0, stderr.search(/^(?:error:|\S*pki\/\S+: )/m)))
    .replace(/^ *Log of all actions.*/m, '')
    .replace(/\s+/g, ' ')
    .trim();

/** Changes a machine with the files of a copy, and judges the result. */
export function changeNode(team: Team, node: string, excuse: Excuse, change: () => void): void {
  const machine = team.machines.get(node) ?? new Map<string, string>();
  const before = new Map(machine);
  change();
  const isReverted = team.reverted === node;
  if (isReverted) team.reverted = undefined;
  const paths = [...before.keys(), ...machine.keys()].filter((path) => path.startsWith('/etc/'));
  if (!isReverted && paths.every((path) => machine.get(path) === before.get(path))) return;

  team.deliveredJournal = undefined;
  publishCas(team);
  // `user-data` cannot know the clock of a new machine
  if (!excuse.isNewMachine) judgeValidity(team.history, node, before, machine, timeOn(team, node));
  const machines = new Map([...team.machines].filter(([name]) => name !== team.reverted));
  judgeNodes(team.history, { ...team, machines }, { ...excuse, ...(isReverted && { isNewMachine: true }) });
}

/** Runs a delivery, and remembers the sources of its copy if it has changed the cluster. */
export async function recordingNewest(team: Team, copy: Copy, deliver: () => Promise<Ran>): Promise<Ran> {
  const state = () => JSON.stringify([[...team.machines.values()].map((machine) => [...machine].sort()), team.api]);
  const before = state();
  const ran = await deliver();
  if (state() === before) return ran;

  // what a job has issued is lost with its checkout
  if (copy.name === 'job' && team.shared) team.newest = team.shared;
  else team.newest = backUp(copy, SOURCES);
  return ran;
}

const isPkiInGit = ({ shared, usesGitCrypt }: Team): boolean =>
  usesGitCrypt || shared?.files.has('pki/recipients.txt') === true;

export async function push(team: Team, copy: Copy): Promise<undefined> {
  const commands = 'git add -A && git commit -q --allow-empty -m change && git push -q origin main';
  const isRejected = (await team.shell.run(copy.dir, `${commands} || echo rejected`)).endsWith('rejected\n');
  team.story.push(`${copy.name}$ git add -A && git commit && git push${isRejected ? '   # rejected' : ''}`);
  if (!isRejected) team.shared = backUp(copy, SOURCES);
}

/** Discards the copy's own changes, as a user does when they conflict. Files that git ignores stay. */
export async function pull(team: Team, copy: Copy): Promise<undefined> {
  await team.shell.run(copy.dir, 'git fetch -q && git reset -q --hard origin/main && git clean -qfd');
  team.story.push(`${copy.name}$ git fetch && git reset --hard origin/main && git clean -fd`);
  receiveSources(team, copy);
}

export async function clone(team: Team, name: string): Promise<Copy> {
  const copy = { name, dir: join(team.root, name), injuries: [] };
  await team.shell.run(team.root, `rm -rf ${name} && git clone -q origin ${name}`);
  if (team.usesGitCrypt) await team.shell.run(copy.dir, 'git-crypt unlock ../git-crypt.key');
  team.story.push(`${name}$ git clone`);
  receiveSources(team, copy);
  return copy;
}

function receiveSources(team: Team, copy: Copy): void {
  if (!team.shared) return;
  if (isPkiInGit(team)) return void copy.injuries.push(...team.shared.injuries);

  restore(copy, team.shared);
  team.story.push(`${copy.name}: copies cluster.yaml and pki/ of the last push`);
}
