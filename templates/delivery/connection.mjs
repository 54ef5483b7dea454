// How deliver.mjs talks to `bootstrap` and to the nodes.

/** @typedef {{ node: string, summary: string, files: { path: string, content: string }[] }} Update */
/** @typedef {{ library: string, scripts: Record<string, string>, turn: Update[], asked: string[], result: string }} Decision */
/** @typedef {Awaited<ReturnType<typeof openDelivery>>} Delivery */

/** A jump host may reject more at once. */
const CONNECTIONS = 8;

/** @type {(text: string) => string} */
export const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/** @type {(command: string, options?: { input?: string, cwd?: string }) => ProcessPromise} Its error output is shown. */
export function run(command, { input = '', cwd = '.' } = {}) {
  // zx crashes if a command exits before it has got its input
  const script = input ? `trap 'cat >/dev/null' EXIT\n${command}` : command;
  // not bash, zx's default: it may run the user's startup files, whose output would be taken for that of the command
  return $({ input, cwd, shell: 'sh', prefix: '', quote: quoted, timeout: '60m', nothrow: true })`sh -ec ${script}`;
}

/**
 * Standard input keeps keys out of command lines. With the braces, a script that arrives incompletely does nothing.
 * @type {(via: string, node: string, script: string) => ProcessPromise}
 */
export function runOn(via, node, script) {
  // such a name needs no quotes, so {} can be inside or outside of the user's quotes
  if (!/^\w[\w.-]*$/.test(node)) throw new Error(`error: ${JSON.stringify(node)} is not a valid node name`);
  return run(`${via.replaceAll('{}', node)} sh -s`, { input: `{\n${script}\n} </dev/null\n` });
}

/** @type {(node: string) => string} */
const interrupted = (node) => `error: the update was interrupted, because the connection to ${node} has failed
  deliver again; otherwise ${node} automatically rolls back a revision that is not confirmed`;

/** @param {{ via: string, dir: string, nodes: string[], timeout: string }} options */
export async function openDelivery({ via, dir, nodes, timeout }) {
  if (!fs.existsSync(dir)) throw new Error(`error: the cluster directory ${dir} does not exist`);

  // `bootstrap render` puts this script next to the files, also with --out
  const from = path.basename(__dirname) === '.delivery' ? ['--from', path.resolve(__dirname, '..')] : [];
  const options = [...from, ...nodes.flatMap((node) => ['--node', node])].map(quoted).join(' ');
  const command = `bootstrap plan --kubeconfig super-admin.conf --before-copy -o json ${options}`;
  /** @type {(input: string) => Promise<Decision>} */
  async function decide(input) {
    const { ok, stdout, exitCode } = await run(command, { input: `${input}\n`, cwd: dir });
    if (ok) return JSON.parse(stdout);
    if (exitCode === 127) throw new Error('error: this script needs `bootstrap` in PATH');
    // unless it was killed, `bootstrap` has printed what is wrong and what to do
    const wasKilled = exitCode === null || exitCode > 128;
    throw new Error(wasKilled ? 'error: `bootstrap plan` was interrupted\n  deliver again' : '');
  }
  let decision = await decide(`begin ${process.pid} ${timeout}`);

  /** @type {(node: string, step: string, before?: string[]) => Promise<string>} Runs a step of steps.sh. */
  async function on(node, step, before = []) {
    const { ok, stdout } = await runOn(
      via,
      node,
      [decision.library, decision.scripts[node], ...before, step].join('\n'),
    );
    if (ok) return stdout;
    throw new Error(/^error: .*/ms.exec(stdout)?.[0].trimEnd() ?? interrupted(node));
  }
  /** @type {(nodes: string[], step: string) => Promise<string[]>} `bootstrap` decides whether a node that is down matters. */
  async function onAll(nodes, step) {
    const outputs = [];
    for (let i = 0; i < nodes.length; i += CONNECTIONS)
      outputs.push(
        ...(await Promise.all(nodes.slice(i, i + CONNECTIONS).map((node) => on(node, step).catch(() => '')))),
      );
    return outputs;
  }
  const finish = () => onAll(Object.keys(decision.scripts), 'finish');
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void finish().then(() => process.exit(130)));

  return {
    on,
    finish,
    /** The last line of the output; '' until all nodes have their files. */
    result: () => decision.result,
    async nextTurn() {
      decision = await decide((await onAll(decision.asked, 'report')).join('\n'));
      return decision.turn;
    },
  };
}
