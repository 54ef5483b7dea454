import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse, parseDocument } from 'yaml';
import { bootstrap } from './bootstrap.ts';
import { CLUSTER, RIG, VERSION } from './places.ts';
import { type Ran, rig } from './rig.ts';
import { until } from './until.ts';

export const ENDPOINT = '10.99.0.10:6443';
export const NODE_ADDRESSES = { cp1: '10.99.0.11', cp2: '10.99.0.12', cp3: '10.99.0.13' } as const;
export type NodeName = keyof typeof NODE_ADDRESSES;
export const NAMES = Object.keys(NODE_ADDRESSES) as readonly NodeName[];
const FILE = join(CLUSTER, 'cluster.yaml');

/** Sets fields of the cluster file, or of another YAML file; undefined removes a field. */
export function edit(changes: Readonly<Record<string, unknown>>, file = FILE): void {
  const document = parseDocument(readFileSync(file, 'utf8'));
  for (const [path, value] of Object.entries(changes)) {
    const keys = path.split('.');
    if (value !== undefined) document.setIn(keys, document.createNode(value));
    else if (document.hasIn(keys)) document.deleteIn(keys);
  }
  writeFileSync(file, String(document));
}

/** Toggles the log level of a component, which restarts it on every control-plane node. Returns the new flag. */
export function toggleLogLevel(component: 'apiServer' | 'controllerManager' | 'scheduler'): string {
  const path = ['spec', component, 'extraArgs', 'v'];
  const now = Number(parseDocument(readFileSync(FILE, 'utf8')).getIn(path) ?? 2);
  const next = now === 2 ? 3 : 2;
  edit({ [path.join('.')]: next });
  return `--v=${next}`;
}

/** Starts three new hosts and creates a cluster file for them. @param options for `init`, in addition to the nodes */
export async function newHosts(...options: readonly string[]): Promise<void> {
  await rig('down');
  await rig('up', '3');
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  const nodes = Object.entries(NODE_ADDRESSES).flatMap(([name, address]) => ['--node', `${name}=${address}`]);
  const front = options.length ? options : ['--endpoint', ENDPOINT];
  must(await bootstrap('init', '--profile', 'ha', ...front, ...nodes));
  addRigSettings();
  // the default subnet contains the addresses of the rig's hosts
  edit({ 'spec.networking.serviceSubnet': '10.32.0.0/16' });
  // the load balancers of the rig need two failed checks, 2 s apart; with the default, each rollout would wait for 90 s
  if (!options.length) edit({ 'spec.loadBalancer.shutdownDelay': '6s' });
}

/** Keeps the cluster file, and lets another release create the rest of the directory. */
export async function initAgainWith(release: typeof bootstrap): Promise<void> {
  for (const name of readdirSync(CLUSTER))
    if (!/^(cluster\.yaml|ssh_config|known_hosts|id_)/.test(name)) rmSync(join(CLUSTER, name), { recursive: true });
  if (release === bootstrap) must(await bootstrap('config', 'migrate'));
  must(await release('init'));
}

/** Restarts hosts with new disks, without any data. */
export async function reinstallHosts(...hosts: readonly string[]): Promise<void> {
  await rig('kill', ...hosts);
  await rig('fresh', ...hosts);
  await rig('start', ...hosts);
}

/** Writes an ssh_config for the rig's hosts into the cluster directory, and returns the settings for `spec.ssh`. */
export function sshToRig() {
  writeFileSync(
    join(CLUSTER, 'ssh_config'),
    `Host *\n  UserKnownHostsFile ${RIG}/run/known_hosts\n  IdentitiesOnly yes\n`,
  );
  return { user: 'root', identityFile: join(RIG, 'id_ed25519'), configFile: 'ssh_config' };
}

/** Turns all protections off. Earlier releases can read such a file too. */
export const WITHOUT_DEFAULTS = { apiVersion: 'bootstrap/v1alpha1' };

/** Adds the settings that the rig's hosts need to the cluster file. Each scenario turns on the features that it tests. */
export function addRigSettings(): void {
  const { profiles = [] } = parse(readFileSync(FILE, 'utf8')).spec;
  edit({
    ...WITHOUT_DEFAULTS,
    ...(profiles.includes('hardened') && { 'spec.encryption': { provider: 'secretbox' } }),
    'spec.ssh': sshToRig(),
    // the hosts already have a pod network
    'spec.networking.plugin': 'none',
    // the version of the rig's images
    'spec.kubernetesVersion': VERSION,
    // the hosts have cgroup v1 and cannot change the conntrack limits of the kernel
    'spec.kubelet.config': { failCgroupV1: false },
    'spec.proxy.config': { conntrack: { maxPerCore: 0 } },
  });
}

/** The load balancer of the rig notices a stopped API server at once. Rollouts that are measured do not wait for it. */
export const NO_SHUTDOWN_DELAY = { 'spec.loadBalancer.shutdownDelay': '0s' };

/** Whether the cluster file has the nodes, the endpoint and the profile from `newHosts`. */
function isDefaultCluster(): boolean {
  const { nodes, controlPlaneEndpoint, profiles } = parse(readFileSync(FILE, 'utf8')).spec;
  const names = nodes.map(({ name }: { name: string }) => name);
  return controlPlaneEndpoint === ENDPOINT && `${names}` === `${NAMES}` && `${profiles}` === 'ha';
}

/** Reuses the cluster of the previous scenario if it is a healthy default cluster, otherwise creates a new one. */
export const ensureCluster = (): Promise<void> => ensureClusterWith({});

/** Like `ensureCluster`, and applies these changes. */
export async function ensureClusterWith(changes: Readonly<Record<string, unknown>>): Promise<void> {
  const isThere = existsSync(FILE) && existsSync(join(RIG, 'run/lb.dpid')) && isDefaultCluster();
  const isRotating = existsSync(join(CLUSTER, 'pki/rotation.json'));
  const isHealthy = isThere && !isRotating && (await bootstrap('status', '-q')).status === 0;
  if (isHealthy && !Object.keys(changes).length) return;
  if (!isHealthy) await newHosts();
  edit(changes);
  must(await bootstrap('apply', '--yes'));
}

/** Waits until `status` reports no problems. @throws Error after four minutes */
export async function waitUntilHealthy(release = bootstrap): Promise<void> {
  await until(
    '`status` reports no problems',
    async () => ((await release('status')).status === 0 ? true : undefined),
    240,
  );
}

/** @throws Error with the output if the command failed */
export function must<T extends Ran>(ran: T): T {
  if (ran.status !== 0) throw new Error(`bootstrap: status ${ran.status}\n${ran.stdout}${ran.stderr}`);
  return ran;
}
