#!/usr/bin/env zx
// Delivers the rendered files with zx: see docs/guides/deliver-files.md. Unlike `bootstrap apply`, it checks no quorum and rolls nothing back.
const USAGE = `usage: zx deliver.mjs --via COMMAND files NODE... [--dir CLUSTER_DIRECTORY]
       zx deliver.mjs --via COMMAND steps FILE.json [--from NUMBER]
COMMAND runs a program as root on the node {}, such as 'ssh root@{}' or 'incus exec {} --'.
--timeout limits each command (default: 10m). Exit status: 1 after a failure, 2 at a manual step.`;

const options = minimist(process.argv.slice(3), { string: ['_', 'via', 'dir', 'timeout'] });
const { via, dir = '.', from = 1, timeout = '10m', _: [mode, ...operands] } = options;

const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;
const linesOf = (text) => String(text).split('\n').filter(Boolean);

async function run(command, input = '', what = command) {
  // zx crashes if a command exits before it has got its input
  const script = `trap 'cat >/dev/null' EXIT\n${command}`;
  const { ok, stdout, signal, exitCode } = await $({ input, timeout, nothrow: true })`sh -ec ${input ? script : command}`;
  if (!ok) throw new Error(`${what}: ${signal ? `not finished after ${timeout}` : `exit status ${exitCode}`}`);
  return stdout;
}

// Standard input keeps keys out of command lines. With the braces, a script that arrives incompletely does nothing.
const runOn = (node, script) => run(`${via.replaceAll('{}', quoted(node))} sh -es`, `{\n${script}\n} </dev/null\n`);

/** The rendered files of a cluster directory, and the scripts that come with them. */
async function openFiles(clusterDir) {
  // `bootstrap render` puts a copy of this script next to the files, also with --out
  const lists = path.resolve(fs.existsSync(`${__dirname}/wait.sh`) ? __dirname : `${clusterDir}/nodes/.delivery`);
  const inCluster = (command, ...rest) => run(`cd ${quoted(clusterDir)} && ${command}`, ...rest);

  if (!fs.existsSync(`${lists}/wait.sh`)) throw new Error(`${lists}/wait.sh does not exist: run \`bootstrap render\``);

  // With encrypted keys, nodes/ lacks them. They come through a pipe, and stay in memory.
  const isPiped = !fs.existsSync(`${lists}/control-plane`) && fs.existsSync(`${clusterDir}/pki/recipients.txt`);
  const piped = isPiped && JSON.parse(await inCluster('bootstrap render --out -', '', 'bootstrap render --out -')).files;

  function read(file) {
    const stored = path.join(lists, '..', file);
    if (piped ? file in piped : fs.existsSync(stored)) return piped ? Buffer.from(piped[file], 'base64') : fs.readFileSync(stored);
    throw new Error(`${stored} does not exist: check the names of the nodes, and run \`bootstrap render\``);
  }

  return {
    read,
    list: (name) => linesOf(read(`.delivery/${name}`)),
    /** The script of a node knows the modes and owners, and when to restart the kubelet. */
    scriptOf(node) {
      const script = read(`.delivery/${node}.script`);
      return (verb) => runOn(node, `set -- ${verb}\n${script}`);
    },
    /** Runs check.sh or wait.sh. */
    runHere: (name, args, input, what) => inCluster(`sh ${[`${lists}/${name}`, ...args].map(quoted).join(' ')}`, `${input}\n`, what),
  };
}

// PATH BASE64. The kubelet ignores dot files, and a rename never shows a process half a file.
const PUT = `umask 022
put() {
  new=$(dirname "$1")/.$(basename "$1").new
  [ ! -f "$1" ] || [ "$(base64 -w0 "$1")" != "$2" ] || return 0
  mkdir -p "$(dirname "$1")"
  rm -f "$new"
  (umask 077 && printf %s "$2" | base64 -d >"$new")
  [ ! -e "$1" ] || { chown --reference="$1" "$new" && chmod --reference="$1" "$new"; }
  sync "$new"
  mv -fT "$new" "$1"
  echo "$1"
}`;

/** Writes those files that differ on the node. */
async function copy(source, node, files) {
  const puts = files.map((file) => `put ${quoted(file)} '${source.read(node + file).toString('base64')}'`);
  const changed = await runOn(node, [PUT, ...puts].join('\n'));
  for (const file of linesOf(changed)) echo(`${node}: wrote ${file}`);
}

/** What the nodes have installed, as input for check.sh. */
async function readReports(source, nodes) {
  const reports = new Map();
  const scripts = [...new Set(nodes)].map((node) => [node, source.scriptOf(node)]);
  for (const [node, script] of scripts) reports.set(node, await script('report').catch(() => undefined));
  return {
    text: [...reports].map(([node, report]) => `${report ?? ''}end ${node} ${report === undefined ? 1 : 0}\n`).join(''),
    hasResponded: (node) => reports.get(node) !== undefined,
  };
}

async function awaitPods(source, pods) {
  const nodes = [...new Set(pods.map((line) => line.split(' ')[0]))];
  // --timeout ends the wait
  await source.runHere('wait.sh', ['999999'], pods.join('\n')).catch(() => {
    const advice = '`kubectl get pods -A -o wide` and `journalctl -u kubelet` show why. Correct or undo the change, run `bootstrap render`, and repeat the recipe';
    throw new Error(`${nodes.join(', ')}: a pod is not ready after ${timeout}\n  ${advice}`);
  });
}

async function deliverFiles(nodes) {
  const source = await openFiles(dir);
  const before = await readReports(source, [...source.list('control-plane'), ...nodes]);
  const pods = linesOf(await source.runHere('check.sh', nodes, before.text, 'the check'));

  for (const node of nodes) {
    const script = source.scriptOf(node);
    await script('begin');
    await copy(source, node, source.list(`${node}.files`));
    await script('activate');
    await copy(source, node, source.list(`${node}.manifests`));
    await awaitPods(source, pods.filter((line) => line.startsWith(`${node} `)));
  }

  const after = await readReports(source, nodes);
  await awaitPods(source, linesOf(await source.runHere('check.sh', ['--after', ...nodes], after.text, 'the last check')));
  for (const node of nodes) await source.scriptOf(node)('confirm');
}

/** Checks the nodes that these steps change. A node that is down fails only its own step. */
async function openChecked(clusterDir, steps) {
  const source = await openFiles(clusterDir);
  const nodes = [...new Set(steps.flatMap((step) => step.nodes))];
  const { text, hasResponded } = await readReports(source, [...source.list('control-plane'), ...nodes]);
  if (nodes.some(hasResponded)) await source.runHere('check.sh', nodes.filter(hasResponded), text, 'the check');
  return source;
}

/** The steps of another phase would copy the wrong selection of the current files. A job may have only nodes/, without the journal. */
function rejectOtherPhase(clusterDir, rotation) {
  const journal = fs.readJsonSync(`${clusterDir}/pki/rotation.json`, { throws: false });
  if (!journal?.records?.length) return;

  const nameOf = ({ records, direction }) => `the phase ${records.at(-1).phase}${direction === 'back' ? ' of a rollback' : ''}`;
  if (nameOf(rotation) === nameOf(journal)) return;
  const advice = "the rotation's command with `--status -o json` prints the current steps";
  throw new Error(`these steps are for ${nameOf(rotation)}, but the cluster directory is in ${nameOf(journal)}\n  ${advice}`);
}

async function followSteps({ directory, rotation, steps = [], outcome, why, error }) {
  if (error) throw new Error(`bootstrap has not started a phase: ${error.message}`);
  if (!Number.isInteger(from) || from < 1 || from > steps.length + 1) throw new Error(`--from ${from}: no such step`);
  if (rotation && steps.length) rejectOtherPhase(path.dirname(directory), rotation);

  let source;
  for (let number = from; number <= steps.length; number++) {
    const { action, text, nodes, files, commands } = steps[number - 1];
    echo(`${number}. ${nodes.length ? `${nodes.join(', ')}: ` : ''}${text}`);
    if (action === 'manual') {
      echo(`Do this yourself, then continue with --from ${number + 1}`);
      process.exitCode = 2;
      return;
    }
    for (const node of nodes) {
      source ??= await openChecked(path.dirname(directory), steps.slice(number - 1));
      if (action === 'copy') {
        await copy(source, node, files);
        await source.scriptOf(node)('modes');
      }
      if (action === 'remove') await runOn(node, `rm -f ${files.map(quoted).join(' ')}`);
      for (const command of commands) await runOn(node, command);
    }
    if (!nodes.length) for (const command of commands) await run(command);
  }
  echo(steps.length ? 'The phase is delivered.' : `No steps: ${why ?? outcome ?? 'no phase is in progress'}`);
}

try {
  if (!via?.includes('{}') || !['files', 'steps'].includes(mode) || !operands.length) throw new Error(USAGE);
  if (mode === 'steps') await followSteps(fs.readJsonSync(operands[0]));
  else await deliverFiles(operands);
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
