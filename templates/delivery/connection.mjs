// How deliver.mjs talks to `bootstrap` and to the nodes.

/** @typedef {{ node: string, summary: string, files: { path: string, content: string }[] }} Update */
/** @typedef {{ library: string, scripts: Record<string, string>, turn: Update[], asked: string[], result: string }} Decision */
/** @typedef {Awaited<ReturnType<typeof openDelivery>>} Delivery */

/** A jump host may reject more at once. */
const CONNECTIONS = 8;

/** @type {(text: string) => string} */
export const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/** @type {(command: string, input?: string, what?: string) => Promise<string>} Its error output is shown. */
export async function run(command, input = '', what = command) {
  // zx crashes if a command exits before it has got its input
  const script = input ? `trap 'cat >/dev/null' EXIT\n${command}` : command;
  const { ok, stdout, signal, exitCode } = await $({ input, timeout: '60m', nothrow: true })`sh -ec ${script}`;
  if (!ok) throw new Error(`${what} has failed (${signal ?? `exit status ${exitCode}`})`);
  return stdout;
}

/**
 * Standard input keeps keys out of command lines. With the braces, a script that arrives incompletely does nothing.
 * @type {(via: string, node: string, script: string, what: string) => Promise<string>}
 */
export const runOn = (via, node, script, what) =>
  run(`${via.replaceAll('{}', quoted(node))} sh -s`, `{\n${script}\n} </dev/null\n`, `${node}: ${what}`);

/** @param {{ via: string, dir: string, nodes: string[], timeout: string }} options */
export async function openDelivery({ via, dir, nodes, timeout }) {
  // `bootstrap render` puts this script next to the files, also with --out
  const from = path.basename(__dirname) === '.delivery' ? ['--from', path.resolve(__dirname, '..')] : [];
  const options = [...from, ...nodes.flatMap((node) => ['--node', node])].map(quoted).join(' ');
  const command = `cd ${quoted(dir)} && bootstrap plan --kubeconfig super-admin.conf --before-copy -o json ${options}`;
  /** @type {(input: string) => Promise<Decision>} */
  const decide = async (input) => JSON.parse(await run(command, `${input}\n`, 'the check'));
  let decision = await decide(`begin ${process.pid} ${timeout}`);

  /** @type {(node: string, step: string, before?: string[]) => Promise<string>} Runs a step of steps.sh. */
  const on = (node, step, before = []) =>
    runOn(via, node, [decision.library, decision.scripts[node], ...before, step].join('\n'), `the step ${step}`);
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
