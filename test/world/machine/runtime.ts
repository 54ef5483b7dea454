import { type ChildProcess, spawn } from 'node:child_process';
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { isMap, listAt, textAt } from '../json.ts';
import { commandOf } from './command.ts';
import { criTexts } from './cri.ts';
import type { StaticPod } from './manifests.ts';
import { environment, type MachineSettings, onNode } from './settings.ts';

export interface Container {
  readonly pod: StaticPod;
  readonly name: string;
  /** Number of restarts. */
  readonly attempt: number;
  readonly pid: number;
  readonly startedAt: string;
  readonly exited: Exit | undefined;
}

export interface Exit {
  readonly code: number;
  readonly at: number;
}

/** The state of a container, which is also available after a power failure. */
export interface ContainerRecord {
  readonly pod: string;
  readonly uid: string;
  readonly pid: number;
  readonly running: boolean;
  /** Starts of all pods with this name since the world was created. */
  readonly starts: number;
}

export type Runtime = ReturnType<typeof createRuntime>;

/**
 * Reduces CPU usage. By default, etcd sends a heartbeat ten times a second; its shortest election timeout is four times that. With two
 * processors, Go would wake the second one for each message without any work for it.
 */
const CALM = {
  ETCD_HEARTBEAT_INTERVAL: '250',
  ETCD_ELECTION_TIMEOUT: '1250',
  // uncommitted data is still in the log
  ETCD_BACKEND_BATCH_INTERVAL: '1s',
  GOMAXPROCS: '1',
  GOGC: '400',
} as const;

/**
 * A fake containerd: runs the container of each static pod as a process. It is separate from the kubelet, so pods keep running while the
 * kubelet is stopped, and a new kubelet finds them (restarting the kubelet does not restart static
 * pods).
 */
export function createRuntime(settings: MachineSettings) {
  const containers = new Map<string, { container: Container; child: ChildProcess }>();
  const record = join(settings.state, 'containers.json');
  const starts = new Map<string, number>();
  if (existsSync(record)) {
    for (const each of JSON.parse(readFileSync(record, 'utf8')) as ContainerRecord[]) starts.set(each.pod, each.starts);
  }

  function save(): void {
    const records: ContainerRecord[] = [...starts].map(([pod, count]) => {
      const container = containers.get(pod)?.container;
      return {
        pod,
        uid: container?.pod.uid ?? '',
        pid: container?.pid ?? 0,
        running: container !== undefined && !container.exited,
        starts: count,
      };
    });
    write(record, JSON.stringify(records));
    tellCrictl();
  }

  function tellCrictl(): void {
    const texts = criTexts([...containers.values()].map(({ container }) => container));
    write(join(settings.state, 'crictl-pods.json'), texts.pods);
    write(join(settings.state, 'crictl-ps.json'), texts.containers);
  }
  tellCrictl();
  for (const name of readdirSync(onNode(settings, '/proc')).filter(Number))
    rmSync(onNode(settings, `/proc/${name}`), { recursive: true, force: true });

  /** Sends SIGTERM, then SIGKILL after the grace period; waits until it has exited. */
  async function terminate(pod: string, graceSeconds: number): Promise<void> {
    const entry = containers.get(pod);
    if (!entry || entry.container.exited) return;
    const { child } = entry;
    const closed = new Promise((resolve) => child.once('close', resolve));
    const timer = setTimeout(() => child.kill('SIGKILL'), graceSeconds * 1000);
    child.kill('SIGTERM');
    await closed;
    clearTimeout(timer);
  }

  return {
    terminate,
    list: (): readonly Container[] => [...containers.values()].map(({ container }) => container),
    get: (pod: string): Container | undefined => containers.get(pod)?.container,

    start(pod: StaticPod, attempt: number): void {
      const { program, args, env, name } = commandOf(settings, pod);
      const log = openLog(settings, pod, name, attempt);
      const child = spawn(program, args, {
        cwd: settings.root,
        env: { ...environment(settings), ...CALM, ...env },
        stdio: ['ignore', 'pipe', 'pipe'],
      });
      const container = {
        pod,
        name,
        attempt,
        pid: child.pid ?? 0,
        startedAt: new Date().toISOString(),
        exited: undefined,
      };
      const entry = { container: container as Container, child };
      containers.set(pod.name, entry);
      const proc = showInProc(settings, container);
      starts.set(pod.name, (starts.get(pod.name) ?? 0) + 1);
      child.stdout?.on('data', (data: Buffer) => log.write('stdout', data));
      child.stderr?.on('data', (data: Buffer) => log.write('stderr', data));
      child.on('error', (error) => log.write('stderr', Buffer.from(`${error.message}\n`)));
      child.on('close', (code) => {
        log.close();
        rmSync(proc, { recursive: true, force: true });
        entry.container = { ...container, exited: { code: code ?? 137, at: Date.now() } };
        save();
      });
      save();
    },

    /** Terminates and removes a pod, by default with its own grace period. */
    async stop(pod: string, graceSeconds?: number): Promise<void> {
      const entry = containers.get(pod);
      if (!entry) return;
      await terminate(pod, graceSeconds ?? Number(mapGrace(entry.container.pod) ?? 30));
      containers.delete(pod);
      save();
    },

    /** Kills all containers, like a power failure. */
    killAll(): void {
      for (const { child } of containers.values()) child.kill('SIGKILL');
    },
  };
}

/** Adds the process to /proc of its machine, with the name and cgroup that it has on a real node. Its state is the real one. */
function showInProc(settings: MachineSettings, { pid, name, pod }: Container): string {
  const dir = onNode(settings, `/proc/${pid}`);
  rmSync(dir, { recursive: true, force: true });
  mkdirSync(dir);
  writeFileSync(join(dir, 'cgroup'), `0::/kubepods.slice/kubepods-pod${pod.uid}.slice/cri-containerd-${pid}.scope\n`);
  symlinkSync(`/proc/${pid}/stat`, join(dir, 'stat'));
  writeFileSync(join(dir, 'comm'), `${name.slice(0, 15)}\n`);
  return dir;
}

function write(path: string, text: string): void {
  writeFileSync(`${path}.new`, text);
  renameSync(`${path}.new`, path);
}

function mapGrace(pod: StaticPod): unknown {
  const spec = pod.manifest['spec'];
  return isMap(spec) ? spec['terminationGracePeriodSeconds'] : undefined;
}

/** Opens a log at the path that the kubelet uses (pkg/kubelet/kuberuntime: BuildContainerLogsDirectory), in CRI format. */
function openLog(settings: MachineSettings, pod: StaticPod, container: string, attempt: number) {
  const path = `/var/log/pods/${pod.namespace}_${pod.name}_${pod.uid}/${container}/${attempt}.log`;
  mkdirSync(dirname(onNode(settings, path)), { recursive: true });
  // a container never continues the log of an earlier one: the kubelet would skip that number (calcRestartCountByLogDir)
  rmSync(onNode(settings, path), { force: true });
  // containerd appends, so it overwrites no line that a test adds
  const file = openSync(onNode(settings, path), 'a', 0o640);
  const rest = { stdout: '', stderr: '' };
  const line = (stream: string, text: string) => {
    const time = new Date().toISOString().replace('Z', '000000Z');
    writeSync(file, `${time} ${stream} F ${text}\n`);
  };
  return {
    write(stream: 'stdout' | 'stderr', data: Buffer): void {
      const lines = `${rest[stream]}${data.toString('utf8')}`.split('\n');
      rest[stream] = lines.pop() ?? '';
      for (const text of lines) line(stream, text);
    },
    close(): void {
      if (rest.stdout) line('stdout', rest.stdout);
      if (rest.stderr) line('stderr', rest.stderr);
      closeSync(file);
    },
  };
}

/**
 * Creates hostPath volumes with `type: …OrCreate` (pkg/volume/hostpath).
 * @returns the first missing path; undefined if there is none
 */
export function mountVolumes(settings: MachineSettings, pod: StaticPod): string | undefined {
  for (const volume of listAt(pod.manifest, 'spec', 'volumes')) {
    const path = textAt(volume, 'hostPath', 'path');
    if (!path) continue;
    const here = onNode(settings, path);
    const type = textAt(volume, 'hostPath', 'type');
    if (type === 'DirectoryOrCreate') mkdirSync(here, { recursive: true });
    else if (type === 'FileOrCreate' && !existsSync(here)) writeFileSync(here, '');
    else if (type && !existsSync(here)) return `hostPath type check failed: ${path} is not a ${type.toLowerCase()}`;
  }
  return undefined;
}
