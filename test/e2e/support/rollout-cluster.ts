import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach } from 'vitest';
import { parse, parseDocument } from 'yaml';
import { bootstrap } from './bootstrap.ts';
import { edit, must, NAMES, newHosts } from './cluster.ts';
import { needNetworkImages } from './network-images.ts';
import { CLUSTER, RIG, ROOT } from './places.ts';
import { probeCluster } from './probe.ts';
import { rig } from './rig.ts';
import { until } from './until.ts';
import { ADDRESS } from './virtual-ip.ts';

const WORKERS = { w1: '10.99.0.101', w2: '10.99.0.102' };
export const ALL_NODES: readonly string[] = [...NAMES, ...Object.keys(WORKERS)];

/** A short timeout, because each bad change waits for it. */
export const APPLY = ['apply', '--yes', '--timeout', process.env['E2E_APPLY_TIMEOUT'] || '60s'];

const FILE = join(CLUSTER, 'cluster.yaml');
/** The last cluster file that worked. It exists only while the cluster can be reused. */
const GOOD_FILE = join(CLUSTER, 'cluster.yaml.good');

export const probeAllNodes = (): Promise<string> => probeCluster(undefined, ALL_NODES);

/** The next test starts with the current cluster file, which saves a rollout. */
export const keepClusterFile = (): void => copyFileSync(FILE, GOOD_FILE);

/** After a failure, the next test gets a new cluster, which is quicker than a repair. */
export const discardCluster = (): void => rmSync(GOOD_FILE, { force: true });

/** Creates three control-plane nodes with kube-vip and flannel, and two workers in the group `workers`. */
async function createCluster(): Promise<void> {
  needNetworkImages();
  process.env['RIG_NO_CNI'] = '1';
  try {
    await newHosts('--endpoint', ADDRESS, '--load-balancer', 'kube-vip');
    await rig('new', ...Object.keys(WORKERS));
    await rig('start', ...Object.keys(WORKERS));
  } finally {
    delete process.env['RIG_NO_CNI'];
  }
  const workers = Object.entries(WORKERS).map(([name, address]) => ({
    name,
    addresses: [address],
    role: 'worker',
    group: 'workers',
  }));
  edit({
    'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
    'spec.nodeGroups': { workers: { labels: { pool: 'workers' } } },
    'spec.nodes': [...parse(readFileSync(FILE, 'utf8')).spec.nodes, ...workers],
  });
  must(await bootstrap('apply', '--yes'));
  const error = await probeAllNodes();
  if (error) throw new Error(`the probe fails in a new cluster: ${error}`);
  keepClusterFile();
}

/** Applies the last cluster file that worked, without custom templates. @throws Error if the cluster does not become healthy */
export async function revertChange(): Promise<void> {
  copyFileSync(GOOD_FILE, FILE);
  rmSync(join(CLUSTER, 'templates'), { recursive: true, force: true });
  must(await bootstrap(...APPLY));
  await until('`status` reports no problems', async () => must(await bootstrap('status')), 30);
}

async function tryToReuseCluster(): Promise<boolean> {
  if (!existsSync(GOOD_FILE) || !existsSync(join(RIG, 'run/lb.dpid'))) return false;
  return revertChange().then(
    async () => (await probeAllNodes()) === '',
    () => false,
  );
}

/** Gives each test a working cluster. Before the first test and after a failed one, the cluster is checked, and replaced if it is broken. */
export function useRolloutCluster(): void {
  let isTrusted = false;
  beforeEach(async ({ onTestFailed }) => {
    onTestFailed(() => {
      isTrusted = false;
    });
    if (!isTrusted && !(await tryToReuseCluster())) await createCluster();
    isTrusted = true;
  });
}

/** Overrides a built-in template with an edited copy. */
export function replaceInTemplate(name: string, text: string, replacement: string): void {
  const template = readFileSync(join(ROOT, 'templates', name), 'utf8');
  if (!template.includes(text)) throw new Error(`templates/${name} does not contain "${text}"`);
  const path = join(CLUSTER, 'templates', name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, template.replace(text, replacement));
}

/** Sets a numeric field of the cluster file to a value that this cluster has not had yet, and returns it. */
export function incrementField(path: string): number {
  const value = Number(parseDocument(readFileSync(FILE, 'utf8')).getIn(path.split('.')) ?? 200) + 1;
  edit({ [path]: value });
  return value;
}
