/** The methods by which users install rendered files on the nodes. Part of the model test: see README.md. */

import { parse } from 'yaml';
import type { Ran } from '../support/cli.ts';
import type { NodeReport } from '../support/delivery.ts';
import { AUTHENTICATION, publishCas } from './api.ts';
import { type Copy, readIn } from './directories.ts';
import type { Purpose } from './invariants.ts';
import { type Machine, reinstall, timeOn } from './machines.ts';
import { claim, reportOf, unpack, update } from './node-script.ts';
import { changeNode, recordingNewest, run, type Team } from './team.ts';

/** A step that `--next-phase -o json` prints. */
interface PrintedStep {
  readonly targets: readonly string[];
  readonly commands: readonly string[];
}

export const JOURNAL = 'pki/rotation.json';

/** The rotation that the user of this copy is working on. */
export function rotationIn(
  copy: Copy,
): { readonly subjects: readonly Purpose[]; readonly isRollback: boolean } | undefined {
  try {
    const { subjects, direction } = JSON.parse(readIn(copy, JOURNAL) ?? '');
    return { subjects, isRollback: direction === 'back' };
  } catch {
    return undefined;
  }
}

const excuseOf = (copy: Copy) => ({ isRollback: rotationIn(copy)?.isRollback === true });

export const DONE: Ran = { status: 0, stdout: '', stderr: '' };

function interrupted(team: Team, copy: Copy): Ran {
  team.story.push(`${copy.name}: the delivery is interrupted`);
  return { ...DONE, status: 130 };
}

/**
 * `apply`, or `certs renew --apply`.
 * @param stopsAfter the number of nodes after which the connection is lost
 */
export function deliverOverSsh(team: Team, copy: Copy, command: string, stopsAfter = Infinity): Promise<Ran> {
  let count = 0;
  let violation: unknown;
  const onNode = (node: string, install: () => void) => {
    if (count++ >= stopsAfter) return false;
    try {
      changeNode(team, node, excuseOf(copy), install);
    } catch (error) {
      // the program would report it as its own error
      violation = error;
    }
    return !violation;
  };

  return recordingNewest(team, copy, async () => {
    const ran = await run(team, copy, `${command} --yes`, { onNode });
    // not the error of the lost connection
    if (violation || count > stopsAfter) team.story.push(`${team.story.pop()?.replace(/ +#.*/, '')}`);
    if (violation) throw violation;
    return count > stopsAfter ? interrupted(team, copy) : ran;
  });
}

/** With encrypted keys, rsync copies from a named directory, and the zx script gets the keys from `bootstrap`. */
async function runScript(
  team: Team,
  copy: Copy,
  nodes: readonly string[],
  tool: 'rsync' | 'zx',
  stopsAfter: () => boolean,
) {
  const needsCopy = tool === 'rsync' && readIn(copy, 'pki/recipients.txt') !== undefined;
  const rendered = needsCopy ? await run(team, copy, 'render --out with-keys') : DONE;
  if (rendered.status) return rendered;

  const options = [...(needsCopy ? ['--from with-keys'] : []), ...nodes.map((node) => `--node ${node}`)].join(' ');
  const command = `plan --kubeconfig super-admin.conf --before-copy -o json ${options}`;
  const reports = new Map<string, NodeReport>();
  for (;;) {
    const ran = await run(team, copy, command, { stdin: reports.size ? '' : 'begin', reports });
    if (ran.status) return ran;

    const { scripts, turn, asked, result } = JSON.parse(ran.stdout);
    for (const { node, files, summary } of turn) {
      if (stopsAfter()) return interrupted(team, copy);
      team.story.push(`${copy.name}: the script for ${tool}: ${node} ${summary}`);
      claim(machineOf(team, node), unpack(scripts[node]));
      changeNode(team, node, excuseOf(copy), () => update(machineOf(team, node), unpack(scripts[node]), files));
    }
    if (result) return DONE;

    reports.clear();
    for (const node of asked)
      reports.set(node, reportOf(node, machineOf(team, node), unpack(scripts[node]), timeOn(team, node)));
  }
}

const machineOf = ({ machines }: Team, node: string): Machine => machines.get(node) ?? new Map();

/** True from the call after this many. */
const after = (calls: number) => () => calls-- <= 0;

/** `deliver.sh` for all nodes. */
export const deliverFiles = (team: Team, copy: Copy, stopsAfter = Infinity): Promise<Ran> =>
  recordingNewest(team, copy, () => runScript(team, copy, [...team.machines.keys()], 'rsync', after(stopsAfter)));

/** `deliver.mjs steps`. An interruption comes before the turn of a node. */
export function deliverSteps(
  team: Team,
  copy: Copy,
  steps: readonly PrintedStep[],
  stopsAfter = Infinity,
): Promise<Ran> {
  const stops = after(stopsAfter);
  return recordingNewest(team, copy, async () => {
    for (const { targets, commands } of steps) {
      if (commands.some((command) => command.includes('apply --objects'))) recordInApi(team, copy);
      if (commands.some((command) => command.includes(`delete configmap ${AUTHENTICATION}`))) deleteConfigMap(team);

      const ran = targets.length ? await runScript(team, copy, targets, 'zx', stops) : DONE;
      if (ran.status) return ran;
    }
    team.deliveredJournal = readIn(copy, JOURNAL);
    return DONE;
  });
}

/** What `apply --objects` does for certificates. It rejects a directory that lacks generations of the API. */
function recordInApi({ api }: Team, copy: Copy): void {
  const generations = readIn(copy, 'pki/generations');
  if (api && generations?.startsWith(api.generations)) api.generations = generations;
}

function deleteConfigMap(team: Team): void {
  if (team.api) team.api.authentication = {};
  publishCas(team);
}

const USER_DATA_FILES = '/etc/bootstrap/files';

/** Replaces the machine of a node with one that boots with new user-data. */
export function replaceMachine(team: Team, copy: Copy, node: string): Promise<Ran> {
  return recordingNewest(team, copy, async () => {
    const ran = await run(team, copy, `user-data --node ${node} --readable --out -`);
    if (ran.status) return ran;

    const written: readonly { path: string; content: string }[] = parse(ran.stdout).write_files;
    const files = written
      .filter(({ path }) => path.startsWith(`${USER_DATA_FILES}/`))
      .map(({ path, content }) => [path.slice(USER_DATA_FILES.length), content] as const);
    team.story.push(`${node} is replaced by a machine with this user-data`);
    changeNode(team, node, { ...excuseOf(copy), isNewMachine: true }, () =>
      reinstall(machineOf(team, node), new Map(files)),
    );
    return ran;
  });
}
