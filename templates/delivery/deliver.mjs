#!/usr/bin/env zx
// Delivers the rendered files to the nodes, with the safeguards of `bootstrap apply`: see docs/guides/deliver-files.md.
import { openDelivery, quoted, run, runOn } from './connection.mjs';

/** @import { Delivery, Update } from './connection.mjs' */

const USAGE = `usage: zx deliver.mjs --via COMMAND files NODE... [--dir CLUSTER_DIRECTORY]
       zx deliver.mjs --via COMMAND steps FILE.json [--from NUMBER]
COMMAND runs a program as root on the node {}, such as 'ssh root@{}' or 'incus exec {} --'.
--timeout is the time for a node to become healthy (default: 5m). Exit status: 1 after a failure, 2 at a manual step.`;

const options = minimist(process.argv.slice(3), { string: ['_', 'via', 'dir', 'timeout'] });
const { via = '', dir = '.', from = 1, timeout = '', _: words } = options;

/** @type {(nodes: string[], dir: string) => Promise<void>} */
async function deliver(nodes, dir) {
  const delivery = await openDelivery({ via, dir, nodes, timeout });
  /** @type {Map<string, string[]>} The nodes by what has changed on them. */
  const changes = new Map();
  try {
    while (!delivery.result()) {
      // Before each turn, the nodes report their facts and their health. By the rules of `apply`, `bootstrap` then checks the quorum,
      // and decides which nodes are next: one control-plane node at a time, the leader last, and then the workers.
      const turn = await delivery.nextTurn();
      const updates = await Promise.allSettled(turn.map((update) => updateNode(delivery, update)));
      const failures = updates.flatMap((update) => (update.status === 'rejected' ? [update.reason.message] : []));
      if (failures.length) throw new Error(failures.join('\n'));
      for (const { node, summary } of turn) changes.set(summary, [...(changes.get(summary) ?? []), node]);
    }
  } finally {
    await delivery.finish();
  }

  if (changes.size) echo('\nSummary:');
  for (const [summary, names] of changes) echo(`${names.join(', ')}: ${summary}`);
  echo(chalk.green(delivery.result()));
}

/** @type {(delivery: Delivery, update: Update) => Promise<void>} */
async function updateNode({ on }, { node, files, summary }) {
  const began = Date.now();
  echo(`${chalk.bold(node)}: ${summary}`);

  const copies = files.map(({ path, content }) => `receive ${quoted(path)} '${content}'`);
  await on(node, 'stage', copies);
  // If one of the next two steps fails, it rolls the node back. If this script is killed before the commit, the node's timer does.
  await on(node, 'activate');
  await on(node, 'await_health');
  await on(node, 'commit');

  echo(`${chalk.bold(node)}: done in ${Math.round((Date.now() - began) / 1000)} s`);
}

/** @type {(file: string) => Promise<void>} Takes the steps that `--next-phase -o json` has printed. */
async function followSteps(file) {
  const { directory, rotation, steps = [], outcome, why, error } = fs.readJsonSync(file);
  if (error) throw new Error(`bootstrap has not started a phase: ${error.message}`);
  if (!Number.isInteger(from) || from < 1 || from > steps.length + 1) throw new Error(`--from ${from}: no such step`);
  if (!steps.length) return echo(`No steps: ${why ?? outcome ?? 'no phase is in progress'}`);

  // a job may have only nodes/, without the journal
  const journal = fs.readJsonSync(`${directory}/../pki/rotation.json`, { throws: false }) ?? rotation;
  const [wanted, current] = [rotation, journal].map((each) => `${each?.records.at(-1)?.phase} ${each?.direction}`);
  if (wanted !== current || steps.some((/** @type {{ action: string }} */ step) => step.action === 'copy'))
    throw new Error(`${file} is outdated: the rotation's command with \`--status -o json\` prints the current steps`);

  for (let number = from; number <= steps.length; number++) {
    const { action, text, nodes, commands, targets } = steps[number - 1];
    echo(chalk.bold(`${number}. ${nodes.length ? `${nodes.join(', ')}: ` : ''}${text}`));
    if (action === 'manual') {
      process.exitCode = 2;
      return echo(`Do this yourself, then continue with --from ${number + 1}`);
    }

    if (action === 'deliver') await deliver(targets, path.dirname(directory));
    else await runCommands(number, nodes, commands);
  }
  echo('The phase is delivered.');
}

/** @type {(number: number, nodes: string[], commands: string[]) => Promise<void>} Without nodes, they run on this machine. */
async function runCommands(number, nodes, commands) {
  /** @type {(what: string) => Error} */
  const failure = (what) =>
    new Error(`error: step ${number} has failed ${what}\n  correct the cause, then continue with --from ${number}`);

  for (const node of nodes) if (!(await runOn(via, node, commands.join(' &&\n'))).ok) throw failure(`on ${node}`);
  if (nodes.length) return;
  for (const command of commands) if (!(await run(command)).ok) throw failure(`at \`${command}\``);
}

try {
  const [mode, first, ...others] = words;
  if (!via.includes('{}') || !first || (mode !== 'files' && mode !== 'steps')) throw new Error(USAGE);
  await (mode === 'files' ? deliver([first, ...others], dir) : followSteps(first));
} catch (error) {
  const message = error instanceof Error ? error.message : error;
  if (message) console.error(chalk.red(message));
  process.exitCode = 1;
}
