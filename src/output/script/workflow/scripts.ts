import { join } from 'node:path';
import { readNodeScript } from '../../../machines/node-script.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { stateFilesOf } from '../../../rollout/plan/kubelet-state.ts';
import { comparedPaths, readerOf } from '../../../rules/settings.ts';
import { plainText } from '../../../util/advice.ts';
import { readAsset } from '../../../util/assets.ts';
import { posixQuoted } from '../../../util/posix-quote.ts';
import { listed } from '../../../util/text.ts';
import { FACTOR_VARIABLE, timeoutFactor } from '../../../util/timeouts.ts';
import { etcdDataDirIn, type Probe, reportProbes } from './observe.ts';
import type { NodeReport, Progress } from './reports.ts';

/**
 * Writes the shell code that the delivery script runs on a node in one turn: variables, and a function for each step.
 * templates/delivery/steps.sh uses them. The commands of an update come from update-steps.ts.
 */

/** The commands of each step. A step ends at the first one that fails. `roll_back` follows a failure of `activate` or `await_health`. */
export type Steps = Partial<
  Record<
    'lock' | 'stage' | 'activate' | 'await_health' | 'commit' | 'roll_back' | 'claim_generations',
    readonly string[]
  >
>;

/** A shell command with each word quoted. */
export const command = (...words: readonly (string | number)[]): string => words.map(String).map(posixQuoted).join(' ');

/** Runs a verb of node.sh that needs the lock. */
export const verb = (name: string, ...args: readonly (string | number)[]) =>
  `node ${name} "$TOKEN" ${command(...args)}`;

/** Encodes shell code as one line that decodes and runs it, so that any tool can pass it on without quoting problems. */
const packed = (lines: readonly string[]): string =>
  `eval "$(printf %s ${Buffer.from(plainText(lines.join('\n'))).toString('base64')} | base64 -d)"`;

/** The part of the scripts that all nodes share. */
export const library = (packageDir: string): string =>
  packed([
    `${FACTOR_VARIABLE}=${timeoutFactor()} NODE_SCRIPT=${posixQuoted(String(readNodeScript(packageDir).complete))}`,
    String(readAsset(join(packageDir, 'templates/delivery/steps.sh'))),
  ]);

/** Seconds before the next report, while a node waits for the rest of the cluster. */
const PAUSE_SECONDS = 2;

/**
 * The script of one node for this turn.
 * @param earlier the nodes that were updated in earlier turns
 */
export function scriptOf(
  fileSet: NodeFiles,
  report: NodeReport | undefined,
  progress: Progress,
  steps: Steps,
  earlier: readonly string[],
): string {
  const paths = fileSet.files.map(({ path }) => path);
  const compared = new Set([
    ...comparedPaths(readerOf(fileSet)),
    ...comparedPaths((path) => report?.contents.get(path)),
    ...stateFilesOf(fileSet),
    ...paths.filter((path) => path.endsWith('.crt')),
  ]);
  const variables = {
    NODE: fileSet.node,
    NODE_NAME: fileSet.node.toLowerCase(),
    TOKEN: progress.token,
    PROGRESS: JSON.stringify(progress),
    PAUSE: progress.waitingSince ? PAUSE_SECONDS : 0,
    EARLIER: earlier.length ? `the delivery has stopped; the new files stay on ${listed(earlier, 7)}` : '',
    DATA_DIR: etcdDataDirIn(fileSet),
    PATHS: paths.map((path) => `${path}\n`).join(''),
    COMPARED: [...compared].join('\n'),
    REQUESTS: reportProbes(fileSet, report).map(probeWords).join('\n'),
  };

  const functions = Object.entries(steps).filter(([, commands]) => commands.length);
  return packed([
    ...Object.entries(variables).map(([name, value]) => `${name}=${command(value)}`),
    ...functions.map(([name, commands]) => defineStep(name, commands, 'roll_back' in steps)),
  ]);
}

/**
 * The shell function of a step. Most steps run through `take_step` (steps.sh), which gets the function to call after a failure.
 */
function defineStep(name: string, commands: readonly string[], canRollBack: boolean): string {
  const body = commands.map((each) => `{ ${each}; }`).join(' &&\n');
  if (['lock', 'roll_back', 'claim_generations'].includes(name)) return `${name}() {\n${body}\n}`;

  // only `await-health` prints progress; the output of the other verbs is for programs
  const redirection = name === 'await_health' ? '' : ' >/dev/null';
  const onFailure = canRollBack && (name === 'activate' || name === 'await_health') ? 'roll_back' : 'explain';
  return `${name}_commands() {\n${body}\n}${redirection}\n${name}() { take_step ${name}_commands ${onFailure}; }`;
}

export const probeWords = ({ client, url, body = '' }: Probe): string => `${client} ${url} ${body}`.trimEnd();
