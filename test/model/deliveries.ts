import { join } from 'node:path';
import { parse } from 'yaml';
import type { Ran } from '../support/cli.ts';
import { AUTHENTICATION, publishCas } from './api.ts';
import { type Copy, readIn } from './directories.ts';
import type { Purpose } from './invariants.ts';
import { type Machine, reinstall, timeOn } from './machines.ts';
import { recordGenerations, reportOf } from './node-script.ts';
import { changeNode, recordingNewest, run, type Team } from './team.ts';

/** A step that `--next-phase -o json` prints. */
interface PrintedStep {
  readonly action: string;
  readonly nodes: readonly string[];
  readonly files: readonly string[];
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

/** The files that a recipe copies. */
interface Source {
  /** For the checks. */
  readonly folder: string;
  read(path: string): string | undefined;
}

/** With encrypted keys, rsync and Ansible copy from a named directory, and the zx script reads from a pipe. */
async function openSource(team: Team, copy: Copy, out: 'with-keys' | '-'): Promise<Source | Ran> {
  const inFolder = (folder: string): Source => ({ folder, read: (path) => readIn(copy, join(folder, path)) });
  if (readIn(copy, 'pki/recipients.txt') === undefined) return inFolder('nodes');

  const rendered = await run(team, copy, `render --out ${out}`);
  // the advice of releases without this option
  if (rendered.stderr.includes('unknown option')) {
    const decrypted = await run(team, copy, 'pki decrypt');
    return decrypted.status ? decrypted : inFolder('nodes');
  }
  if (rendered.status) return rendered;
  if (out !== '-') return inFolder(out);

  const { files } = JSON.parse(rendered.stdout);
  return { folder: 'nodes', read: (path) => files[path] && Buffer.from(files[path], 'base64').toString() };
}

/** `check.sh` with the reports of all nodes. */
async function check(team: Team, copy: Copy, { folder, read }: Source, when: string): Promise<Ran> {
  const lines: string[] = [];
  for (const [node, machine] of team.machines) {
    const script = read(`.delivery/${node}.script`);
    if (script === undefined) return failed(team, copy, `${folder}/ lacks its scripts: run \`bootstrap render\``);
    lines.push(...reportOf(machine, script, timeOn(team, node)), `end ${node} 0`);
  }

  const from = folder === 'nodes' ? [] : [`--from ${folder}`];
  const options = [when, ...from, ...[...team.machines.keys()].map((node) => `--node ${node}`)].join(' ');
  return run(team, copy, `plan --kubeconfig super-admin.conf ${options}`, { stdin: `${lines.join('\n')}\n` });
}

/** Runs a recipe if its first check passes. */
function runRecipe(
  team: Team,
  copy: Copy,
  out: 'with-keys' | '-',
  deliver: (source: Source) => Promise<Ran>,
): Promise<Ran> {
  return recordingNewest(team, copy, async () => {
    const source = await openSource(team, copy, out);
    if ('status' in source) return source;

    const checked = await check(team, copy, source, '--before-copy');
    return checked.status ? checked : deliver(source);
  });
}

function failed(team: Team, copy: Copy, stderr: string): Ran {
  team.story.push(`${copy.name}: the recipe fails: ${stderr}`);
  return { status: 1, stdout: '', stderr };
}

/** @returns the error of the recipe if a file is missing */
function copyFiles(team: Team, copy: Copy, source: Source, node: string, paths: readonly string[]): Ran | undefined {
  const missing = paths.find((path) => source.read(node + path) === undefined);
  if (missing) return failed(team, copy, `${node}${missing}: no such file`);

  recordGenerations(machineOf(team, node), source.read(`.delivery/${node}.script`) ?? '');
  changeNode(team, node, excuseOf(copy), () => {
    for (const path of paths) machineOf(team, node).set(path, source.read(node + path) ?? '');
  });
  return undefined;
}

const machineOf = ({ machines }: Team, node: string): Machine => machines.get(node) ?? new Map();

/** A recipe for all nodes, such as `deliver.mjs files`. */
export function deliverFiles(team: Team, copy: Copy, stopsAfter = Infinity): Promise<Ran> {
  return runRecipe(team, copy, 'with-keys', async (source) => {
    for (const [i, node] of [...team.machines.keys()].entries()) {
      if (i >= stopsAfter) return interrupted(team, copy);
      team.story.push(`${copy.name}: the recipe copies the files of ${node}`);
      const lists = ['files', 'manifests'].map((list) => source.read(`.delivery/${node}.${list}`) ?? '');
      const failure = copyFiles(team, copy, source, node, lists.join('').split('\n').filter(Boolean));
      if (failure) return failure;
    }
    const recordsDelivery = source.read('.delivery/check.sh')?.includes('--after-copy');
    return recordsDelivery ? check(team, copy, source, '--after-copy') : DONE;
  });
}

/** `deliver.mjs steps`. An interruption comes before the first step of a node. */
export function deliverSteps(
  team: Team,
  copy: Copy,
  steps: readonly PrintedStep[],
  stopsAfter = Infinity,
): Promise<Ran> {
  return runRecipe(team, copy, '-', async (source) => {
    const begun = new Set<string>();
    for (const { action, nodes, files, commands } of steps) {
      if (commands.some((command) => command.includes('apply --objects'))) recordInApi(team, copy);
      if (commands.some((command) => command.includes(`delete configmap ${AUTHENTICATION}`))) deleteConfigMap(team);

      for (const node of nodes) {
        if (!begun.has(node) && begun.size >= stopsAfter) return interrupted(team, copy);
        if (!begun.has(node)) team.story.push(`${copy.name}: the recipe carries out the steps of ${node}`);
        begun.add(node);

        if (action === 'remove') for (const path of files) machineOf(team, node).delete(path);
        const failure = action === 'copy' && copyFiles(team, copy, source, node, files);
        if (failure) return failure;
      }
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
