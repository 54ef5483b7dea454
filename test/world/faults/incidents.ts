import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { BOOTSTRAP } from '../../support/cli.ts';
import { seededRandom } from '../../support/random.ts';
import { eventually, type World } from '../world.ts';

/** Problems that `apply` repairs, and what happens to the cluster between its plan and each of its actions. */

/** Gives a command a terminal. */
const SCRIPT = 'script';
const API = 'kube-apiserver';
/** `REPAIRS_WITH=path/bootstrap.cjs` tests another build. */
const PROGRAM = process.env['REPAIRS_WITH'] ?? BOOTSTRAP;
/** Milliseconds without a call of the gate after which everything recovers, so that `apply` does not wait for its timeouts. */
const RECOVERY_MS = 45_000;

const FAULTS = [
  'etcd freezes',
  'etcd is killed',
  'the API server freezes',
  'the API server hangs',
  'the API server is slow',
  'the runtime times out once',
  'the runtime hangs',
  'the Node is deleted',
] as const;

interface Happening {
  readonly what: (typeof FAULTS)[number] | 'everything recovers';
  readonly nodes: readonly number[];
}

export interface Incident {
  readonly first: readonly Happening[];
  /** While the prompt waits, and then during each call of the gate. */
  readonly later: readonly (readonly Happening[])[];
  /** The call of the gate that fails; 0 for none. Undefined without a gate. */
  readonly failingCall: number | undefined;
}

export function incidentOf(seed: number): Incident {
  const random = seededRandom(seed);
  const below = (limit: number) => Math.floor(random() * limit);
  const some = (most: number) => {
    const first = below(3);
    return Array.from({ length: 1 + below(most) }, (_, i) => (first + i) % 3);
  };
  const fault = (most: number): Happening => ({
    what: FAULTS[below(FAULTS.length)] ?? 'etcd freezes',
    nodes: some(most),
  });
  const recovery = (): Happening => ({ what: 'everything recovers', nodes: some(3) });
  const change = () => [[], [recovery()], [fault(1)], [recovery(), fault(1)]][below(4)] ?? [];
  // each round of seeds begins with every fault
  const first = [{ what: FAULTS[seed % FAULTS.length] ?? 'etcd freezes', nodes: some(3) }, fault(1)];
  return { first, later: [change(), change(), change()], failingCall: [undefined, 0, 0, 1, 2][below(5)] };
}

const namesOf = ({ nodes }: Happening) => nodes.map((index) => `cp${index + 1}`);

export function incidentText({ first, later, failingCall }: Incident): string {
  const text = (all: readonly Happening[]) =>
    all.map((each) => `${each.what} on ${namesOf(each).join(', ')}`).join('; ');
  const places = later.map((all, i) => `${i ? `gate ${i}` : 'prompt'}: ${text(all) || 'nothing'}`);
  return [text(first), ...places, failingCall === undefined ? 'no gate' : `failing gate: ${failingCall}`].join('\n');
}

/** Causes faults, and knows which processes do their work. */
function faultsIn(world: World) {
  /** Processes that the test has taken out of service. */
  const out = new Set<number>();
  const podOf = (node: string, name: string) => world.node(node).pods()[name];
  const signal = (pid: number, name: NodeJS.Signals) => existsSync(`/proc/${pid}`) && process.kill(pid, name);
  /** The kubelet restarts a container immediately the first time. */
  async function killAgain(node: string, first: number): Promise<void> {
    for (const end = Date.now() + 2000; Date.now() < end; await delay(5)) {
      const { pid = 0, running = false } = podOf(node, 'etcd') ?? {};
      if (running && pid !== first) return void (out.add(pid) && signal(pid, 'SIGKILL'));
    }
  }
  async function cause(what: Happening['what'], node: string): Promise<void> {
    const { state } = world.node(node);
    const { pid = 0, running = false } = podOf(node, what.startsWith('etcd') ? 'etcd' : API) ?? {};
    if (what === 'everything recovers') {
      for (const file of readdirSync(state).filter((name) => /^(slow|runtime)-/.test(name)))
        rmSync(join(state, file), { force: true });
      for (const pod of Object.values(world.node(node).pods()))
        if (pod.running && signal(pod.pid, 'SIGCONT')) out.delete(pod.pid);
    } else if (what === 'the Node is deleted')
      await world
        .api()
        .request(`/api/v1/nodes/${node}`, { method: 'DELETE', timeoutMs: 2000 })
        .catch(() => {});
    else if (what.includes('runtime'))
      writeFileSync(join(state, what.endsWith('hangs') ? 'runtime-hangs' : 'runtime-busy'), '');
    else if (running) {
      if (!what.endsWith('slow')) out.add(pid);
      if (what.endsWith('slow') || what.endsWith('hangs'))
        writeFileSync(join(state, `slow-${pid}`), what.endsWith('slow') ? '6000' : '1e9');
      else signal(pid, what.endsWith('killed') ? 'SIGKILL' : 'SIGSTOP');
      if (what.endsWith('killed')) await killAgain(node, pid);
    }
  }
  const works = (node: string, name: string) => {
    const pod = podOf(node, name);
    return pod?.running && !out.has(pod.pid) ? pod.pid : undefined;
  };
  return {
    out,
    works,
    happen: async (all: readonly Happening[]) => {
      for (const each of all) for (const node of namesOf(each)) await cause(each.what, node);
    },
  };
}

const ACTION = /^(?:stop|restart) (?:kubelet|containerd)/;

/** Finds what `bootstrap` must never do. */
function watchActions(world: World, { works, out }: ReturnType<typeof faultsIn>, isAllowed: (node: string) => boolean) {
  const found = new Set<string>();
  const actionsOn = (node: string) =>
    world
      .node(node)
      .systemctl()
      .filter((call) => ACTION.test(call));
  const snapshot = () =>
    world.names.map((node) => {
      const etcd = works(node, 'etcd');
      return { node, etcd, api: etcd && works(node, API), actions: actionsOn(node) };
    });
  let before = snapshot();
  const sample = () => {
    const now = snapshot();
    const hasQuorum = before.filter(({ etcd }) => etcd).length > 1;
    for (const [i, { node, etcd, api, actions }] of before.entries()) {
      const others = now.filter((each) => each.node !== node);
      const added = now[i]?.actions.slice(actions.length) ?? [];
      const isStopped = (pid: number | undefined, name: string) => pid && !out.has(pid) && works(node, name) !== pid;
      // with cgroup v1, a restart of containerd can restart etcd
      const stopsMember = isStopped(etcd, 'etcd') || (etcd && added.includes('restart containerd.service'));
      if (stopsMember && hasQuorum && others.filter((each) => each.etcd).length < 2)
        found.add(`it took the quorum away on ${node}`);
      if (hasQuorum && isStopped(api, API) && !others.some((each) => each.api))
        found.add(`it stopped the last API server, on ${node}`);
      if (added.length && !isAllowed(node)) found.add(`it acted on ${node} without the consent of the gate`);
    }
    before = now;
  };
  const timer = setInterval(sample, 20);
  return () => {
    clearInterval(timer);
    sample();
    return [...found];
  };
}

/** Runs `apply` on a terminal during an incident, and lets the cluster recover. @returns the rules that were broken, and the output */
export async function playIncident(world: World, { first, later, failingCall }: Incident) {
  const faults = faultsIn(world);
  const recover = () => faults.happen([{ what: 'everything recovers', nodes: [0, 1, 2] }]);
  const gate = join(mkdtempSync(`${world.dir}-gate`), 'gate');
  const script = `#!/bin/sh\necho "$1" >>"$0.asked"\nanswer=$0.$(wc -l <"$0.asked")\nuntil [ -s "$answer" ]; do sleep 0.05; done\nexit "$(cat "$answer")"\n`;
  writeFileSync(gate, script, { mode: 0o755 });
  writeFileSync(`${gate}.asked`, '');
  await faults.happen(first);

  const allowed = new Set<string>();
  const stopWatching = watchActions(world, faults, (node) => failingCall === undefined || allowed.has(node));
  const command = `stty cols 200; exec ${process.execPath} ${PROGRAM} apply --timeout 20s${failingCall === undefined ? '' : ` --gate ${gate}`}`;
  const child = spawn(SCRIPT, ['-qefc', command, '/dev/null'], {
    cwd: world.dir,
    env: { ...process.env, TERM: 'dumb', NO_COLOR: '1' },
  });
  let output = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text));
  const ended = once(child, 'close');
  for (let [calls, isAnswered, last] = [0, false, Date.now()]; child.exitCode === null; await delay(50)) {
    if (!isAnswered && output.includes('Continue?')) {
      await faults.happen(later[0] ?? []);
      // members find each other again
      await delay(3000);
      [isAnswered, last] = [child.stdin.write('y') || true, Date.now()];
    }
    const node = readFileSync(`${gate}.asked`, 'utf8').split('\n')[calls];
    if (node) {
      calls += 1;
      await faults.happen(later[calls] ?? []);
      if (calls === failingCall) allowed.clear();
      else if (!failingCall || calls < failingCall) allowed.add(node);
      writeFileSync(`${gate}.${calls}`, calls === failingCall ? '1' : '0');
      last = Date.now();
    }
    if (isAnswered && Date.now() - last > RECOVERY_MS) await recover();
  }
  await ended;
  const broken = [...stopWatching(), ...(child.exitCode === 70 ? ['it had an internal error'] : [])];
  await recover();
  await restore(world);
  return { broken, output: output.replace(/[^\r\n]*\r(?!\n)/g, '') };
}

/** Ends all back-offs, makes the Nodes register, and forgets failed repairs. */
async function restore(world: World): Promise<void> {
  const isUp = async (node: string) => {
    const answer = await world
      .api(node)
      .request(`/api/v1/nodes/${node}`, { timeoutMs: 2000 })
      .catch(() => undefined);
    return answer?.status === 200;
  };
  const restart = (node: string) =>
    world.node(node).ssh('rm -f "$BOOTSTRAP_NODE_ROOT/var/lib/bootstrap/repairs"; systemctl restart kubelet');
  // an API server that starts before the quorum is back exits again
  for (let round = 1; ; round++) {
    await Promise.all(world.names.map(restart));
    try {
      for (const node of world.names) await eventually(`${node} serves`, () => isUp(node), 30);
      return;
    } catch (error) {
      const pods = world.names.map((node) => JSON.stringify(world.node(node).pods()));
      if (round === 4) throw new Error(`the cluster does not recover:\n${pods.join('\n')}`, { cause: error });
    }
  }
}
