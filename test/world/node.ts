import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { type Sshd, spawnSshd, startSshd } from '../support/sshd.ts';
import type { ContainerRecord } from './machine/runtime.ts';
import { type MachineSettings, WITHOUT_PUBLIC_CAS } from './machine/settings.ts';
import { killAll, processesOf } from './processes.ts';

const BIN = fileURLToPath(new URL('./bin', import.meta.url));

/** The unit in the official Kubernetes package (kubernetes/release: cmd/krel/templates/latest/kubelet/kubelet.service). */
const KUBELET_UNIT = `[Unit]
Description=kubelet: The Kubernetes Node Agent
[Service]
ExecStart=/usr/bin/kubelet
Restart=always
RestartSec=10
[Install]
WantedBy=multi-user.target
`;

/** The programs in the etcd image. Debian's etcd is too old for some flags and has no etcdutl: its etcdctl restores snapshots. */
const ETCD_PROGRAMS = {
  etcd: `#!/bin/sh
for a; do shift; case $a in --unsafe-no-fsync) ;; *) set -- "$@" "$a" ;; esac; done
exec etcd "$@"
`,
  etcdctl: '#!/bin/sh\nexec etcdctl "$@"\n',
  etcdutl: `#!/bin/sh
! command -v etcdutl >/dev/null || exec etcdutl "$@"
for a; do shift; case $a in --bump-revision=* | --mark-compacted) ;; *) set -- "$@" "$a" ;; esac; done
exec etcdctl "$@"
`,
};

/** Kernel and installation settings of a machine that passes the preflight checks. */
const READY: Readonly<Record<string, string>> = {
  'proc/meminfo': 'MemTotal:        8000000 kB\n',
  'proc/swaps': 'Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n',
  'proc/net/tcp': '  sl  local_address rem_address   st\n',
  'proc/sys/net/ipv4/ip_forward': '1\n',
  'proc/sys/net/bridge/bridge-nf-call-iptables': '1\n',
  'sys/fs/cgroup/cgroup.controllers': 'cpuset cpu io memory pids\n',
};

/** The algorithms that take the least CPU time. Tests of transports use the defaults. */
const CHEAP_SSH = {
  keyType: 'ecdsa',
  config: ['KexAlgorithms ecdh-sha2-nistp256', 'Ciphers aes128-gcm@openssh.com'],
} as const;

export interface WorldNode {
  readonly name: string;
  /** The root directory of the node. */
  readonly root: string;
  /** The directory of its fakes; see `MachineSettings`. */
  readonly state: string;
  readonly sshd: Sshd;
  /** The content of a file on the node; undefined if it does not exist. */
  read(path: string): string | undefined;
  /** File name → content of all manifests that the kubelet would run. */
  manifests(): Readonly<Record<string, string>>;
  /** Its pods by component name: the running ones, and the number of starts since the world was created. */
  pods(): Readonly<Record<string, ContainerRecord>>;
  /** The arguments of all systemctl calls, oldest first. */
  systemctl(): readonly string[];
  /** The log of its kubelet. */
  kubeletLog(): string;
  /** Breaks exactly these network layers for its pods: `dns`, `api` (its Service), `pods` (on other nodes). */
  breakNetwork(...layers: readonly ('dns' | 'api' | 'pods')[]): void;
  /** Runs a command over ssh. @throws Error if it fails */
  ssh(command: string): Promise<string>;
  /** Simulates a power failure: all processes and /run are gone immediately. */
  kill(): Promise<void>;
  /** Starts the machine again with the same sshd and all enabled units. */
  start(): Promise<void>;
}

export interface NodeOptions
  extends Pick<MachineSettings, 'name' | 'component' | 'shared' | 'kubeletVersion' | 'backOffMs' | 'etcdFlags'> {
  readonly root: string;
  readonly state: string;
  readonly machine: string;
}

/** Creates and starts a machine, and waits for systemd and sshd. */
export async function startNode({ machine, ...options }: NodeOptions): Promise<WorldNode> {
  const { name, root, state } = options;
  const path = `${BIN}:${process.env['PATH'] ?? ''}`;
  const settings: MachineSettings = { ...options, path };
  mkdirSync(state, { recursive: true });
  mkdirSync(join(root, 'usr/lib/systemd/system'), { recursive: true });
  writeFileSync(join(root, 'usr/lib/systemd/system/kubelet.service'), KUBELET_UNIT);
  for (const [file, text] of Object.entries(READY)) {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), text);
  }
  mkdirSync(join(root, 'usr/bin'));
  const kubelet = `#!/bin/sh\necho Kubernetes ${options.kubeletVersion}\n`;
  for (const [program, text] of Object.entries({ ...ETCD_PROGRAMS, kubelet }))
    writeFileSync(join(root, 'usr/bin', program), text, { mode: 0o755 });
  writeFileSync(join(state, 'settings.json'), JSON.stringify(settings));
  let running: ChildProcess[] = [];

  async function boot(): Promise<void> {
    const booted = join(state, 'booted');
    rmSync(booted, { force: true });
    const child = spawn(process.execPath, [machine, join(state, 'settings.json')], {
      // its stdin is closed when the test process exits
      stdio: ['pipe', 'ignore', 'inherit'],
      env: { PATH: path, BOOTSTRAP_NODE_ROOT: root, ...WITHOUT_PUBLIC_CAS },
    });
    running.push(child);
    while (!existsSync(booted)) {
      if (child.exitCode !== null) throw new Error(`the machine ${name} exited immediately`);
      await delay(10);
    }
  }

  const [sshd] = await Promise.all([startSshd({ root, path, env: { WORLD_MACHINE: state }, ...CHEAP_SSH }), boot()]);
  const sshdFolder = dirname(sshd.configFile);
  const at = (file: string) => join(root, file);

  return {
    name,
    root,
    state,
    sshd,
    read: (file) => (existsSync(at(file)) ? readFileSync(at(file), 'utf8') : undefined),
    manifests() {
      const folder = at('/etc/kubernetes/manifests');
      const names = existsSync(folder) ? readdirSync(folder).filter((file) => !file.startsWith('.')) : [];
      return Object.fromEntries(names.sort().map((file) => [file, readFileSync(join(folder, file), 'utf8')]));
    },
    pods() {
      const record = join(state, 'containers.json');
      const records = existsSync(record) ? (JSON.parse(readFileSync(record, 'utf8')) as ContainerRecord[]) : [];
      return Object.fromEntries(records.map((each) => [each.pod.slice(0, -name.length - 1), each]));
    },
    systemctl: () => linesOf(join(state, 'systemctl.log')),
    kubeletLog: () => linesOf(join(state, 'kubelet.log')).join('\n'),
    breakNetwork: (...layers) => writeFileSync(join(state, 'broken'), layers.join(' ')),
    async ssh(command) {
      const child = spawn('ssh', ['-F', sshd.configFile, '-p', String(sshd.port), sshd.host, command], {
        stdio: ['ignore', 'pipe', 'pipe'],
      });
      let [out, error] = ['', ''];
      child.stdout.on('data', (data: Buffer) => {
        out += data.toString('utf8');
      });
      child.stderr.on('data', (data: Buffer) => {
        error += data.toString('utf8');
      });
      const [status] = (await once(child, 'close')) as [number | null];
      if (status !== 0) throw new Error(`ssh ${name} ${command}: exit ${status}: ${error}`);
      return out;
    },
    async kill() {
      const daemon = Number(readFileSync(join(sshdFolder, 'pid'), 'utf8'));
      killAll([daemon, ...processesOf(root)]);
      await Promise.all(running.map((child) => child.exitCode ?? child.signalCode ?? once(child, 'exit')));
      running = [];
      // processes can start while the others are killed
      for (let left = processesOf(root); left.length; left = processesOf(root)) {
        killAll(left);
        await delay(10);
      }
      rmSync(at('/run'), { recursive: true, force: true });
      // not at the next start: sshd may accept a command first, whose request would be lost
      for (const file of readdirSync(join(state, 'requests'))) rmSync(join(state, 'requests', file), { force: true });
    },
    async start() {
      const listen = () => {
        // a connection of another test may have its port for a moment
        const daemon = spawnSshd(sshdFolder).on('exit', (status) => {
          if (status === 255 && existsSync(sshdFolder)) setTimeout(listen, 200).unref();
        });
        running.push(daemon);
      };
      listen();
      await boot();
    },
  };
}

function linesOf(path: string): readonly string[] {
  return existsSync(path) ? readFileSync(path, 'utf8').split('\n').slice(0, -1) : [];
}
