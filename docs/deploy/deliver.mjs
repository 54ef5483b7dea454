#!/usr/bin/env zx
// An example to read and adapt: see ../guides/deliver-files.md. Unlike `bootstrap apply`, it checks no quorum and rolls nothing back.
const USAGE = `usage: zx deliver.mjs --via COMMAND files NODE... [--dir CLUSTER_DIRECTORY]
       zx deliver.mjs --via COMMAND steps FILE.json [--from NUMBER]
COMMAND runs a program as root on the node {}, such as 'ssh root@{}' or 'incus exec {} --'.
--timeout limits each command (default: 10m). Exit status: 1 after a failure, 2 at a manual step.`;

const options = minimist(process.argv.slice(3), { string: ['_', 'via', 'dir', 'timeout'] });
const { via, dir = '.', from = 1, timeout = '10m', _: [mode, ...operands] } = options;

const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;
const isManifest = (file) => file.startsWith('/etc/kubernetes/manifests/');
const KUBELET_PAIR = '/etc/kubernetes/pki/kubelet/client';
const READ_BY_KUBELET = /^\/(etc\/systemd|var\/lib\/kubelet)\/|^\/etc\/kubernetes\/(kubelet\.conf|pki\/ca-bundle\.crt)$/;

async function run(command, input = '') {
  const { ok, stdout, signal, exitCode } = await $({ input, timeout, nothrow: true })`sh -ec ${command}`;
  if (!ok) throw new Error(`${command}: ${signal ? `not finished after ${timeout}` : `exit status ${exitCode}`}`);
  return stdout;
}

// Standard input keeps keys out of command lines. With the braces, a script that arrives incompletely does nothing.
const runOn = (node, script) => run(`${via.replaceAll('{}', quoted(node))} sh -es`, `{\n${script}\n} </dev/null\n`);

// PATH MODE BASE64. The kubelet ignores dot files, and a rename never shows a process half a file.
const PUT = `umask 022
put() {
  new=$(dirname "$1")/.$(basename "$1").new
  if [ -f "$1" ] && [ "$(base64 -w0 "$1")" = "$3" ]; then
    [ "$(stat -c %a "$1")" = "$2" ] || chmod "$2" "$1"
    return
  fi
  mkdir -p "$(dirname "$1")"
  rm -f "$new"
  (umask 077 && printf %s "$3" | base64 -d >"$new")
  [ ! -e "$1" ] || chown --reference="$1" "$new"
  chmod "$2" "$new"
  sync "$new"
  mv -fT "$new" "$1"
  echo "$1"
}`;

const modeOf = (file) => (fs.statSync(file).mode & 0o777).toString(8);

/** Writes those files that differ on the node, and returns their paths. */
async function copy(node, root, files) {
  // Directories with the default mode, such as /etc, keep the mode that they have on the node.
  const directories = await glob('**', { cwd: root, dot: true, onlyDirectories: true });
  const special = directories.filter((each) => modeOf(`${root}/${each}`) !== '755').sort();
  const script = [
    PUT,
    ...special.map((each) => `install -d -m ${modeOf(`${root}/${each}`)} ${quoted(`/${each}`)}`),
    ...files.map((file) => `put ${quoted(file)} ${modeOf(root + file)} '${fs.readFileSync(root + file, 'base64')}'`),
  ];
  const changed = (await runOn(node, script.join('\n'))).split('\n').filter(Boolean);
  for (const file of changed) echo(`${node}: wrote ${file}`);
  return changed;
}

async function deliverFiles(node) {
  const root = path.join(dir, 'nodes', node);
  const files = (await glob('**', { cwd: root, dot: true })).map((file) => `/${file}`).sort();
  if (!files.length) throw new Error(`${root} has no files: check the node's name and --dir`);
  if (files.includes(`${KUBELET_PAIR}.crt`) && !files.includes(`${KUBELET_PAIR}.key`))
    throw new Error(`${root} lacks its keys: run \`bootstrap pki decrypt\` and \`bootstrap render\``);
  const manifests = files.filter(isManifest);
  const isNew = (await runOn(node, '[ -e /etc/kubernetes/kubelet.conf ] || echo new')).trim() === 'new';

  const changed = await copy(node, root, files.filter((file) => !isManifest(file)));
  // A kubelet that has just started gives replaced pods no time to shut down.
  if (changed.some((file) => READ_BY_KUBELET.test(file)))
    await runOn(node, 'systemctl daemon-reload; systemctl enable kubelet; systemctl restart kubelet; sleep 15');
  await runOn(node, 'systemctl is-active -q kubelet || { echo "the kubelet does not run" >&2; exit 1; }');
  await copy(node, root, manifests);

  // The first node of a new cluster cannot become ready without the others.
  if (isNew || !manifests.includes('/etc/kubernetes/manifests/kube-apiserver.yaml')) return;
  echo(`${node}: waiting until its pods are ready`);
  const pods = `kubectl --kubeconfig ${quoted(path.join(dir, 'super-admin.conf'))} get pods -A --field-selector spec.nodeName=${node.toLowerCase()}`;
  const states = '{range .items[*]}{..bootstrap/manifest-digest}={..conditions[?(@.type=="Ready")].status} {end}';
  // Your own pods, in NAMESPACE_NAME.yaml, may never be ready.
  for (const file of manifests.filter((each) => !each.includes('_'))) {
    const digest = YAML.parse(fs.readFileSync(root + file, 'utf8')).metadata.annotations['bootstrap/manifest-digest'];
    await run(`until ${pods} -o jsonpath='${states}' | grep -q ${digest}=True; do sleep 2; done`);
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
      if (action === 'copy') await copy(node, path.join(directory, node), files);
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
  else for (const node of operands) await deliverFiles(node);
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
