import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/cli.ts';
import { needTool, withSbin } from '../support/tools.ts';

// @module-tag slow: 50 s
const canPlay =
  process.getuid?.() === 0 &&
  needTool('haproxy') &&
  needTool('keepalived') &&
  needTool('ip') &&
  needTool('setpriv') &&
  needTool('unshare');

/** A simulated API server for the load balancer. It returns 500 while the file `broken-NODE` exists. */
const API = `
const { createServer } = require('node:https');
const { existsSync, readFileSync } = require('node:fs');
const [node, dir] = process.argv.slice(2);
const pki = dir + '/nodes/' + node + '/etc/kubernetes/pki/apiserver';
createServer({ key: readFileSync(pki + '.key'), cert: readFileSync(pki + '.crt') }, (_, answer) => {
  answer.writeHead(existsSync(dir + '/broken-' + node) ? 500 : 200);
  answer.end(node + '\\n');
}).listen(6443, '0.0.0.0');
`;

/**
 * Machines in a network with the address 10.0.0.1. Each runs the commands of its static pods, with only the capabilities of these pods. The
 * script executes the lines on its stdin.
 */
const NETWORK = `
cd "$1"
mount -t tmpfs none /run && mkdir /run/netns
ip link set lo up && ip link add net0 type bridge && ip link set net0 up && ip address add 10.0.0.1/24 dev net0
machine() { # node, last part of its address
  ip netns add "$1"
  ip link add "$1" type veth peer name eth0 netns "$1"
  ip link set "$1" master net0 up
  ip -n "$1" link set lo up && ip -n "$1" link set eth0 up && ip -n "$1" address add "10.0.0.$2/24" dev eth0
  for what in api haproxy keepalived; do start "$what" "$1"; done
}
start() { # what, node
  ip netns exec "$2" unshare -m sh run.sh "$1" "$2" "$PWD" >>"$1-$2.log" 2>&1 &
  echo $! >"$1-$2.pid"
}
stop() { kill -9 "$(cat "$1-$2.pid")"; }
holders() { for node in $(ip netns list | cut -d ' ' -f 1 | sort); do ip -n "$node" -o address show | grep -q ' 10.0.0.10/' && printf '%s ' "$node"; done; echo; }
ask() { curl -sf -m 1 --cacert nodes/cp1/etc/kubernetes/pki/ca.crt https://10.0.0.10:8443/; }
while read -r line; do eval "$line"; echo "done"; done
`;

const RUN = `
[ "$1" = api ] && exec node api.cjs "$2" "$3"
pod="nodes/$2/etc/kubernetes/manifests/$1.yaml"
rights=$(sed -n '/ add:/,/ drop:/s/^ *- //p' "$pod" | tr A-Z a-z | sed 's/^/,+/' | tr -d '\\n')
user=$(sed -n 's/^ *runAsUser: //p' "$pod")
program=$(sed -n '/ command:/,/ image:/s/^ *- \\([^:]*\\)$/\\1/p' "$pod" | tr -d '"')
mkdir -p "etc-$1-$2" && cp -r /etc/passwd /etc/group /etc/ssl /etc/ld.so* "nodes/$2/etc/kubernetes" "etc-$1-$2"
mount --bind "etc-$1-$2" /etc
mount -t tmpfs none /run && mkdir /run/keepalived
mount -o remount,bind,ro /
cd /
exec setpriv --reuid "$user" --regid "$user" --clear-groups --bounding-set "-all$rights" --inh-caps -all --no-new-privs $program
`;

describe.runIf(canPlay)('three control-plane nodes with HAProxy and keepalived', () => {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-balancer-'));
  let network: ChildProcess;
  let lines: AsyncIterator<string>;

  /** Runs a shell command in that network and returns its output. */
  const say = async (line: string): Promise<string> => {
    network.stdin?.write(`${line}\n`);
    const said: string[] = [];
    for (;;) {
      const { value, done } = await lines.next();
      if (done) throw new Error(`the network script has exited: ${said.join('\n')}`);
      if (value === 'done') return said.join('\n').trim();
      said.push(value);
    }
  };
  /** Waits until the API responds at its address. Returns the seconds. */
  const answers = async (): Promise<number> => {
    const began = performance.now();
    while (!(await say('ask')))
      if (performance.now() - began > 30_000) throw new Error('no response from 10.0.0.10 within 30 s');
    return (performance.now() - began) / 1000;
  };

  beforeAll(async () => {
    const nodes = [1, 2, 3].flatMap((i) => ['--node', `cp${i}=10.0.0.${10 + i}`]);
    const made = bootstrap(dir, 'init', '--load-balancer', 'haproxy-keepalived', '--endpoint', '10.0.0.10', ...nodes);
    expect(made.stderr).not.toContain('error');
    expect(made.status).toBe(0);
    writeFileSync(join(dir, 'api.cjs'), API);
    writeFileSync(join(dir, 'run.sh'), RUN);
    const own = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc'];
    network = spawn('unshare', [...own, 'sh', '-c', NETWORK, 'sh', dir], {
      env: withSbin(),
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    if (!network.stdout) throw new Error('no output');
    lines = createInterface({ input: network.stdout })[Symbol.asyncIterator]();
    await say('machine cp1 11; machine cp2 12; machine cp3 13');
  }, 60_000);
  afterAll(() => {
    network?.kill('SIGKILL');
    rmSync(dir, { recursive: true, force: true });
  });

  test('one node has the virtual IP address and forwards connections to all API servers', async () => {
    await answers();
    await expect.poll(() => say('holders'), { timeout: 10_000 }).toMatch(/^cp\d$/);
    const seen = new Set<string>();
    await expect.poll(async () => seen.add(await say('ask')).size, { timeout: 10_000 }).toBe(3);
  });

  test('an API server that cannot read from etcd gets no connections', async () => {
    await say('touch broken-cp2; sleep 4');
    const seen = await say('for i in 1 2 3 4 5 6; do ask; done');
    expect(new Set(seen.split('\n'))).toEqual(new Set(['cp1', 'cp3']));
    await say('rm broken-cp2; sleep 3');
  });

  test('the address moves when its machine fails, and stays there when that machine returns', async () => {
    const holder = await say('holders');
    await say(`ip link set ${holder} down`);
    expect(await answers()).toBeLessThan(10);
    const next = await say('holders');
    expect(next).not.toBe(holder);
    await say(`ip link set ${holder} up; sleep 6`);
    expect(await say('holders')).toBe(next);
  });

  test('the address leaves a machine without HAProxy, and is assigned even if no API server responds', async () => {
    const holder = await say('holders');
    await say(`stop haproxy ${holder}`);
    await answers();
    await expect.poll(() => say('holders'), { timeout: 10_000 }).toMatch(/^cp\d$/);
    expect(await say('holders')).not.toBe(holder);
    await say('touch broken-cp1 broken-cp2 broken-cp3; sleep 8');
    expect(await say('holders')).toMatch(/^cp\d$/);
    await say(`rm broken-*; start haproxy ${holder}`);
    await answers();
  });

  test('a new node that the others do not know yet does not take the address', async () => {
    const file = join(dir, 'cluster.yaml');
    const more = [4, 5].map((i) => `    - {name: cp${i}, addresses: [10.0.0.${10 + i}]}\n`).join('');
    writeFileSync(file, `${readFileSync(file, 'utf8').trimEnd()}\n${more}`);
    expect(bootstrap(dir, 'render').status).toBe(0);
    await say('machine cp4 14');
    const began = performance.now();
    const misses: number[] = [];
    while (performance.now() - began < 12_000) if (!(await say('ask'))) misses.push(performance.now() - began);
    expect(misses.length).toBeLessThan(4);
    expect(await say('holders')).toContain('cp');
  });
});
