import { type ChildProcess, spawn } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { onTestFinished } from 'vitest';
import { sshConfigIn } from '../support/sshd.ts';
import { ageCertificates } from './age.ts';
import { type ApiClient, apiClient, type Identity } from './api-client.ts';
import { clusterFile, type FileHost, type NodePorts, nodePorts, PORTS_PER_NODE } from './cluster-file.ts';
import { identityIn } from './identity.ts';
import type { JsonMap } from './json.ts';
import { startNode, type WorldNode } from './node.ts';
import { type Outside, type OutsideOptions, startWatcher, startWriter } from './outside/clients.ts';
import type { Sightings } from './outside/watcher.ts';
import type { Writes } from './outside/writer.ts';
import { freePorts, occupyPort } from './ports.ts';
import { processesOf } from './processes.ts';
import { buildPrograms, etcdFlags, sharedFiles } from './programs.ts';
import { joinCluster } from './worker.ts';

/** The object that the first writer changes. */
const WRITTEN = '/api/v1/namespaces/default/configmaps/writer';

export interface WorldOptions {
  /** Number of nodes: cp1, cp2, … */
  readonly nodes: number;
  /** First back-off of a crashed container in milliseconds, doubled each time (kubelet: 10 s). */
  readonly backOffMs?: number;
  /** Kubernetes version, also of the kubelets. Default: v1.36.2. */
  readonly version?: string;
  /** Turns a spec into the cluster file. Default: `withoutProtections`. */
  readonly fileOf?: (spec: object) => object;
  /** Called with the function that stops the world. Default: it stops after the current test; a world for several tests needs this. */
  readonly whenOver?: (stop: () => Promise<void>) => void;
}

export interface World {
  /** The cluster directory, for `--dir` or as the working directory. */
  readonly dir: string;
  readonly names: readonly string[];
  /** Port of the load balancer on 127.0.0.1. */
  readonly endpointPort: number;
  /** Stops the load balancer. */
  endLoadBalancer(): void;
  node(name: string): WorldNode;
  ports(name: string): NodePorts;
  /** Restarts machines with a new peer URL for the next cluster file. As after a change of its address, etcd cannot listen at the old one. */
  move(names: readonly string[]): Promise<void>;
  /** Writes cluster.yaml, with `spec` merged into its spec; `nodes` there is a map by name. @returns its path */
  clusterFile(spec?: JsonMap): string;
  /**
   * An additional machine that is not in the cluster file and has joined like with `kubeadm join`, using the current ConfigMap
   * cluster-info.
   */
  join(name: string): Promise<WorldNode>;
  /** An additional machine that is a worker in all cluster files written afterwards. */
  host(name: string): Promise<WorldNode>;
  /** Copies the rendered files to the nodes, like the tar command that `init` suggests. */
  copyToNodes(...names: readonly string[]): void;
  /**
   * A client of a node's API server, or of the load balancer if no node is given.
   * @param as its identity, or a kubeconfig in the cluster directory. Default: `super-admin.conf`
   */
  api(node?: string, as?: string | Identity): ApiClient;
  /** The current identity in a kubeconfig of the cluster directory (default `super-admin.conf`), to be used after it has changed. */
  identity(as?: string): Identity;
  /**
   * A client in a separate process that writes every 100 ms through the load balancer: the ConfigMap `writer` in the namespace `default`; a
   * second writer uses `writer-2`.
   */
  writer(options?: OutsideOptions): Outside<Writes>;
  /**
   * A client in a separate process that reads an object every 100 ms through the load balancer, over one connection.
   * @param path API path. Default: the object of the first writer
   */
  watcher(path?: string, options?: OutsideOptions): Outside<Sightings>;
  /**
   * Reissues certificates as if they were older, with the same CAs and keys, and replaces the old ones everywhere: in the cluster directory,
   * on the nodes and in stored revisions. Processes that reload them do so; running kubelets are restarted.
   * @param seconds until they expire; negative if they have expired
   * @param only selects certificates by their path under `pki/` without extension (`nodes/cp1/apiserver`); those that a kubelet requested
   * itself are `nodes/NODE/kubelet-client`
   */
  age(seconds: number, only?: (path: string) => boolean): Promise<void>;
  /** Running processes of the nodes. */
  processes(): readonly number[];
  /** Stops everything and removes all files; called automatically after the test. */
  stop(): Promise<void>;
}

/**
 * Creates machines that can run a control plane, small enough for `npm test`: see test/world/README.md. Needs etcd, sshd and openssl
 * (`needTool`), and Linux.
 */
export async function startWorld({
  nodes: count,
  backOffMs = 500,
  version = 'v1.36.2',
  whenOver = onTestFinished,
  fileOf,
}: WorldOptions): Promise<World> {
  const base = mkdtempSync(join(tmpdir(), 'bootstrap-world-'));
  const dir = join(base, 'cluster');
  const shared = join(base, 'shared');
  mkdirSync(dir);
  const others: ChildProcess[] = [];
  const nodes = new Map<string, WorldNode>();
  const names = Array.from({ length: count }, (_, i) => `cp${i + 1}`);
  const roots = new Map(names.map((name) => [name, join(base, 'nodes', name)]));
  const processes = () => [...roots.values()].flatMap(processesOf);
  const oldAddresses: Server[] = [];
  let stopped = false;

  async function stop(): Promise<void> {
    if (stopped) return;
    stopped = true;
    for (const server of oldAddresses) server.close();
    for (const child of others) child.kill('SIGKILL');
    await Promise.all([...nodes.values()].map((node) => node.kill()));
    await Promise.all([...nodes.values()].map((node) => node.sshd.stop()));
    rmSync(base, { recursive: true, force: true });
  }
  whenOver(stop);

  const [programs, flags, [endpointPort = 0, ...ports]] = await Promise.all([
    buildPrograms(join(base, 'programs')),
    Promise.resolve(etcdFlags()),
    freePorts(1 + PORTS_PER_NODE * count),
    sharedFiles(shared),
  ]);
  const portsOf = new Map(
    names.map((name, i) => [name, nodePorts(ports.slice(i * PORTS_PER_NODE, (i + 1) * PORTS_PER_NODE))]),
  );
  const run = (program: string, ...args: readonly string[]): ChildProcess => {
    const child = spawn(process.execPath, [program, ...args], { stdio: ['pipe', 'ignore', 'inherit'] });
    others.push(child);
    return child;
  };
  const balancer = run(
    programs.balancer,
    String(endpointPort),
    ...[...portsOf.values()].map((each) => String(each.apiServer)),
  );
  const switchOn = async (name: string, root: string): Promise<WorldNode> => {
    const state = join(base, 'machines', name);
    const { machine, component } = programs;
    const common = { machine, component, shared, kubeletVersion: version, backOffMs, etcdFlags: flags };
    const node = await startNode({ name, root, state, ...common });
    nodes.set(name, node);
    return node;
  };
  await Promise.all(names.map((name) => switchOn(name, known(roots, name))));

  const hosts: FileHost[] = [];
  let writers = 0;
  const site = () => ({ dir, folder: mkdtempSync(join(base, 'client-')), port: endpointPort, run });

  const world: World = {
    dir,
    names,
    endpointPort,
    endLoadBalancer: () => void balancer.kill('SIGKILL'),
    node: (name) => known(nodes, name),
    ports: (name) => known(portsOf, name),
    async move(moved) {
      const free = await freePorts(moved.length);
      await Promise.all(moved.map((name) => known(nodes, name).kill()));
      for (const [i, name] of moved.entries()) {
        const [old, etcdPeer = 0] = [known(portsOf, name), free[i]];
        oldAddresses.push(await occupyPort(old.etcdPeer));
        portsOf.set(name, { ...old, etcdPeer });
      }
      await Promise.all(moved.map((name) => known(nodes, name).start()));
    },
    clusterFile(spec = {}) {
      const path = join(dir, 'cluster.yaml');
      const entries = names.map((name, i) => ({
        name,
        address: `10.250.0.${11 + i}`,
        ports: known(portsOf, name),
        sshd: { ...known(nodes, name).sshd, configFile: sshConfigIn(dir, known(nodes, name).sshd) },
      }));
      writeFileSync(path, clusterFile(entries, endpointPort, spec, version, hosts, fileOf));
      return path;
    },
    async host(name) {
      const [health = 0, kubelet = 0] = await freePorts(2);
      const node = await switchOn(name, join(base, 'nodes', name));
      hosts.push({
        name,
        address: `10.250.0.${101 + hosts.length}`,
        sshd: { ...node.sshd, configFile: sshConfigIn(dir, node.sshd) },
        health,
        kubelet,
      });
      return node;
    },
    async join(name) {
      const [health = 0, kubelet = 0] = await freePorts(2);
      const node = await switchOn(name, join(base, 'nodes', name));
      await joinCluster(node, dir, world.api(names[0]), { health, kubelet });
      return node;
    },
    copyToNodes(...only) {
      for (const name of only.length ? only : names) {
        cpSync(join(dir, 'nodes', name), known(nodes, name).root, { recursive: true, preserveTimestamps: true });
      }
    },
    api: (name, as = 'super-admin.conf') =>
      apiClient(
        name === undefined ? 'localhost' : '127.0.0.1',
        name === undefined ? endpointPort : known(portsOf, name).apiServer,
        typeof as === 'string' ? identityIn(join(dir, as)) : as,
      ),
    identity: (as = 'super-admin.conf') => identityIn(join(dir, as)),
    writer(options = {}) {
      writers += 1;
      return startWriter(site(), programs.writer, writers > 1 ? `${WRITTEN}-${writers}` : WRITTEN, options);
    },
    watcher: (path = WRITTEN, options = {}) => startWatcher(site(), programs.watcher, path, options),
    async age(seconds, only = () => true) {
      await ageCertificates(dir, new Map(names.map((name) => [name, known(nodes, name).root])), seconds, only);
      const restart = 'if systemctl is-active --quiet kubelet; then systemctl restart kubelet; fi';
      // a machine that is off reads them when it starts
      await Promise.allSettled(names.map((name) => known(nodes, name).ssh(restart)));
    },
    processes,
    stop,
  };
  world.clusterFile();
  return world;
}

/**
 * Repeats a check until it returns true.
 * @param what description for the error message after a timeout (default: 90 s)
 */
export async function eventually(what: string, isTrue: () => Promise<boolean> | boolean, seconds = 90): Promise<void> {
  for (const end = Date.now() + seconds * 1000; !(await isTrue());) {
    if (Date.now() > end) throw new Error(`timed out after ${seconds} s: ${what}`);
    await delay(100);
  }
}

function known<T>(map: ReadonlyMap<string, T>, name: string): T {
  const found = map.get(name);
  if (found === undefined) throw new Error(`the world has no node ${name}`);
  return found;
}
