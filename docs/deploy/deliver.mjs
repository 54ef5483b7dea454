#!/usr/bin/env zx
// An example to read and adapt: see ../guides/deliver-files.md. Unlike `bootstrap apply`, it checks no quorum and rolls nothing back.
const USAGE = `usage: zx deliver.mjs --via COMMAND files NODE... [--dir CLUSTER_DIRECTORY]
       zx deliver.mjs --via COMMAND steps FILE.json [--from NUMBER]
COMMAND runs a program as root on the node {}, such as 'ssh root@{}' or 'incus exec {} --'.
--timeout limits each command (default: 10m). Exit status: 1 after a failure, 2 at a manual step.`;

const options = minimist(process.argv.slice(3), { string: ['_', 'via', 'dir', 'timeout'] });
const { via, dir = '.', from = 1, timeout = '10m', _: [mode, ...operands] } = options;

const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;
const readLines = (file) => fs.readFileSync(file, 'utf8').split('\n').filter(Boolean);

async function run(command, input = '') {
  // zx crashes if a command exits before it has got its input
  const script = `trap 'cat >/dev/null' EXIT\n${command}`;
  const { ok, stdout, signal, exitCode } = await $({ input, timeout, nothrow: true })`sh -ec ${input ? script : command}`;
  if (!ok) throw new Error(`${command}: ${signal ? `not finished after ${timeout}` : `exit status ${exitCode}`}`);
  return stdout;
}

// Standard input keeps keys out of command lines. With the braces, a script that arrives incompletely does nothing.
const runOn = (node, script) => run(`${via.replaceAll('{}', quoted(node))} sh -es`, `{\n${script}\n} </dev/null\n`);

/** The script that `bootstrap render` writes for a node. It knows the modes, and when to restart the kubelet. */
function scriptOf(root, node) {
  const file = `${root}/.delivery/${node}.script`;
  if (!fs.existsSync(file)) throw new Error(`${root}/${node} lacks its keys or its script: run \`bootstrap render\`, with decrypted keys`);
  const script = fs.readFileSync(file, 'utf8');
  return (verb) => runOn(node, `set -- ${verb}\n${script}`);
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
async function copy(root, node, files) {
  const puts = files.map((file) => `put ${quoted(file)} '${fs.readFileSync(path.join(root, node, file), 'base64')}'`);
  const changed = await runOn(node, [PUT, ...puts].join('\n'));
  for (const file of changed.split('\n').filter(Boolean)) echo(`${node}: wrote ${file}`);
}

async function deliverFiles(nodes) {
  const root = path.join(dir, 'nodes');
  const scripts = new Map(nodes.map((node) => [node, scriptOf(root, node)]));
  let reports = '';
  for (const node of new Set([...readLines(`${root}/.delivery/control-plane`), ...nodes]))
    reports += await scriptOf(root, node)('report').then((report) => `${report}end ${node} 0\n`, () => `end ${node} 1\n`);
  // `bootstrap plan --kubeconfig` rejects what copying cannot change, and lists the pods to wait for.
  const awaited = await run(`cd ${quoted(dir)} && sh nodes/.delivery/check.sh ${nodes.map(quoted).join(' ')}`, reports);

  for (const [node, script] of scripts) {
    await script('prepare');
    await copy(root, node, readLines(`${root}/.delivery/${node}.files`));
    await script('activate');
    await copy(root, node, readLines(`${root}/.delivery/${node}.manifests`));
    const pods = `kubectl --kubeconfig ${quoted(path.join(dir, 'super-admin.conf'))} get pods -A --field-selector spec.nodeName=${node.toLowerCase()}`;
    const states = '{range .items[*]}{..bootstrap/manifest-digest}={..conditions[?(@.type=="Ready")].status} {end}';
    for (const [name, digest] of awaited.split('\n').map((line) => line.split(' ')))
      if (name === node) await run(`until ${pods} -o jsonpath='${states}' | grep -q ${digest}=True; do sleep 2; done`);
  }
}

async function followSteps({ directory, steps = [], outcome, why, error }) {
  if (error) throw new Error(`bootstrap has not started a phase: ${error.message}`);
  if (!Number.isInteger(from) || from < 1 || from > steps.length + 1) throw new Error(`--from ${from}: no such step`);
  for (let number = from; number <= steps.length; number++) {
    const { action, text, nodes, files, commands } = steps[number - 1];
    echo(`${number}. ${nodes.length ? `${nodes.join(', ')}: ` : ''}${text}`);
    if (action === 'manual') {
      echo(`Do this yourself, then continue with --from ${number + 1}`);
      process.exitCode = 2;
      return;
    }
    for (const node of nodes) {
      if (action === 'copy') {
        const script = scriptOf(directory, node);
        await copy(directory, node, files);
        await script('modes');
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
