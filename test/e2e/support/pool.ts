import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { isReady, type Node } from '../../../src/kubernetes/api/objects.ts';
import { bootstrap } from './bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES } from './cluster.ts';
import { figure } from './figures.ts';
import { OUT } from './first-boot.ts';
import { kubectl, kubeJson } from './kube.ts';
import { needNetworkImages } from './network-images.ts';
import { CLUSTER, HOME, KUBE_BIN, OLDER, OLDER_BIN, RIG, RIG_SCRIPTS, ROOT, VERSION } from './places.ts';
import { createObjects } from './probe.ts';
import { ended, inHost, rig, startRig } from './rig.ts';
import { until } from './until.ts';

export const POOL = 'pool1';
/** The user-data that new machines get. */
const TEMPLATE = join(OUT, `${POOL}.yaml`);
const SHELF = join(HOME, 'packages');
const PROGRAM = join(HOME, 'replace-machine');
const CALLS = join(HOME, 'replaced-machines');

/**
 * Creates a cluster of one control-plane node with flannel, and serves the packages of both kubelets.
 * @param create installs the cluster file
 * @returns a function that stops the hosts and that server
 */
export async function clusterForPool(
  version: string,
  changes: Parameters<typeof edit>[0] = {},
  create: () => Promise<unknown> = async () => must(await bootstrap('apply', '--yes')),
) {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  await rig('down');
  process.env['RIG_NO_CNI'] = '1';
  await rig('guise', 'cp1', 'no-kubelet');
  await rig('up', '1');

  for (const dir of [CLUSTER, SHELF]) {
    rmSync(dir, { recursive: true, force: true });
    mkdirSync(dir, { recursive: true, mode: 0o700 });
  }
  const kubelets = [`${OLDER.slice(1)}=${OLDER_BIN}/kubelet`, `${VERSION.slice(1)}=${KUBE_BIN}/kubelet`];
  execFileSync('sh', [join(ROOT, 'test/e2e/programs/packages.sh'), SHELF, ...kubelets]);
  const server = startRig(['admin', 'python3', '-m', 'http.server', '8090', '--bind', '10.99.0.1', '-d', SHELF]);
  copyFileSync(join(SHELF, 'kubernetes.asc'), join(CLUSTER, 'kubernetes.asc'));

  must(await bootstrap('init', '--profile', 'single', '--node', `cp1=${NODE_ADDRESSES.cp1}`));
  addRigSettings();
  edit({
    'spec.kubernetesVersion': version,
    'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
    'spec.packages': { repository: 'http://10.99.0.1:8090', key: 'kubernetes.asc' },
    'spec.nodeGroups': { [POOL]: {} },
    ...changes,
  });
  await create();
  return async () => {
    delete process.env['RIG_NO_CNI'];
    server.kill();
    await rig('down');
  };
}

export const generateTemplate = async (...options: readonly string[]) =>
  must(await bootstrap('user-data', '--workers', POOL, '--out', OUT, ...options));

/** Shell functions. `bootstrap` runs in the administrator's namespaces, where the rig cannot create hosts. */
const machineFunctions = (guises: readonly string[]) => `set -e
export RIG=${RIG} RIG_NO_CNI=1
rig() { nsenter --target ${process.pid} --mount --net ${join(RIG_SCRIPTS, 'rig')} "$@"; }
delete() { rig fresh $1; }
create() {
  rig fresh $1; rig guise $1 no-kubelet no-login ${guises.join(' ')}
  # as in a cloud, its name does not lead the kubelet to its address
  sed -i "/\\s$1$/d" $RIG/hosts/$1/upper/etc/hosts
  printf 'instance-id: i-%s-%s\\nlocal-hostname: %s\\n' $1 $(date +%s) \${2:-$1} >${HOME}/meta-data
  rig seed $1 ${TEMPLATE} ${HOME}/meta-data; rig start $1
}`;

/** Runs `create NAME [HOST_NAME]` or `delete NAME`. */
export const changeMachines = (commands: string) => execFileSync('sh', ['-c', `${machineFunctions([])}\n${commands}`]);

/** Starts machines from the template, and waits until their Nodes are Ready. Nobody can log in to them. */
export async function bootWorkers(names: readonly string[], guises: readonly string[] = []): Promise<void> {
  execFileSync('sh', ['-c', [machineFunctions(guises), ...names.map((name) => `create ${name}`)].join('\n')]);
  const areReady = async () => {
    const ready = (await listWorkers()).filter(isReady).map(({ metadata }) => metadata?.name);
    return names.every((name) => ready.includes(name)) || undefined;
  };
  await until(`${names} are Ready`, areReady, 400);
}

/**
 * Writes the program for `nodes replace --with`.
 * @param commands get the old name as `$1`, and can call `delete NAME` and `create NAME`
 * @returns its path
 */
export function machineProgram(commands: string, guises: readonly string[] = []): string {
  rmSync(CALLS, { force: true });
  writeFileSync(PROGRAM, `#!/bin/sh\n${machineFunctions(guises)}\necho $1 >>${CALLS}\n${commands}\n`, { mode: 0o755 });
  return PROGRAM;
}

/** The names with which the last program was called. */
export const programCalls = (): readonly string[] =>
  existsSync(CALLS) ? readFileSync(CALLS, 'utf8').trim().split('\n') : [];

export const listWorkers = async (): Promise<readonly Node[]> =>
  (await kubeJson('get', 'nodes', '-l', '!node-role.kubernetes.io/control-plane')).items;

/** Runs the commands for the pool that a message advises. @returns their output */
export async function followAdvice(message: string, program: string, ...userDataOptions: readonly string[]) {
  const text = message.replaceAll(/\s+/g, ' ');
  const generate = /`bootstrap (user-data --workers \S+?)`/.exec(text)?.[1];
  const replace = /`bootstrap (nodes replace [^`]*--group \S+ --with) PROGRAM`/.exec(text)?.[1];
  if (!generate || !replace) throw new Error(`the message has no advice for the pool:\n${message}`);

  must(await bootstrap(...generate.split(' '), '--out', OUT, ...userDataOptions));
  return must(await bootstrap(...replace.split(' '), program, '--yes'));
}

/** Runs three pods on the workers, with a budget that allows one disruption. @returns the address of their Service */
export async function startShop(): Promise<string> {
  const labels = { app: 'shop' };
  const [metadata, selector] = [{ name: 'shop', labels }, { matchLabels: labels }];
  const container = {
    name: 'web',
    image: 'nginx',
    imagePullPolicy: 'IfNotPresent',
    readinessProbe: { httpGet: { port: 80 }, periodSeconds: 2, timeoutSeconds: 5 },
    // until kube-proxy has removed the endpoint
    lifecycle: { preStop: { sleep: { seconds: 8 } } },
  };
  const onWorkers = { matchExpressions: [{ key: 'node-role.kubernetes.io/control-plane', operator: 'DoesNotExist' }] };
  const affinity = {
    nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [onWorkers] } },
  };
  const template = { metadata: { labels }, spec: { containers: [container], affinity } };
  await createObjects(
    { apiVersion: 'apps/v1', kind: 'Deployment', metadata, spec: { replicas: 3, selector, template } },
    { apiVersion: 'policy/v1', kind: 'PodDisruptionBudget', metadata, spec: { maxUnavailable: 1, selector } },
    { apiVersion: 'v1', kind: 'Service', metadata, spec: { selector: labels, ports: [{ port: 80 }] } },
  );
  await kubectl('rollout', 'status', 'deployment/shop', '--timeout=300s');
  const { clusterIP } = (await kubeJson('get', 'service', 'shop')).spec;
  await until('the Service responds', () => inHost('cp1', `curl -sfm5 ${clusterIP}`));
  return clusterIP;
}

/** Five requests a second, each with a new connection and without a retry, until stdin is closed. */
const CUSTOMER = `
import json, select, sys, time
from urllib.request import urlopen
sent, failed = 0, []
while not select.select([sys.stdin], [], [], 0.2)[0]:
    sent += 1
    try: urlopen('http://' + sys.argv[1], timeout=5).read()
    except Exception as error: failed.append(time.strftime('%T ') + repr(error))
print(json.dumps({'sent': sent, 'failed': failed}))`;

/**
 * Sends requests to an address while `action` runs.
 * @param from the host, and optionally a command that runs the client there
 */
export async function countRequests(address: string, action: () => Promise<unknown>, from = ['cp1']) {
  const customer = startRig(['exec', ...from, 'python3', '-c', CUSTOMER, address], 'pipe');
  const result = ended(customer);
  try {
    await action();
  } finally {
    customer.stdin?.end();
  }
  return JSON.parse(must(await result).stdout) as { readonly sent: number; readonly failed: readonly string[] };
}

/** Reports the duration of an action, and expects that no request to this Service fails during it. */
export async function expectNoFailedRequests(
  scenario: string,
  address: string,
  what: string,
  action: () => Promise<unknown>,
) {
  const began = performance.now();
  const { sent, failed } = await countRequests(address, action);
  figure(scenario, `${what}: time`, (performance.now() - began) / 1000, 's');
  figure(scenario, `${what}: failed requests, without retries`, `${failed.length} of ${sent}`);
  expect.soft(failed).toEqual([]);
}

/** Asks CoreDNS on the control-plane node for the API's Service, from the network of a pod on this worker. */
export async function podReachesDns(worker: string): Promise<boolean> {
  const name = `client-${worker}-${Date.now()}`;
  const spec = { nodeName: worker, containers: [{ name, image: 'busybox:1.37.0', command: ['sleep', '3601'] }] };
  await createObjects({ apiVersion: 'v1', kind: 'Pod', metadata: { name }, spec });
  await kubectl('wait', `pod/${name}`, '--for=condition=Ready', '--timeout=300s');

  const { items } = await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'k8s-app=kube-dns');
  const server = items.find((pod: { spec: { nodeName: string } }) => pod.spec.nodeName === 'cp1').status.podIP;
  const dig = `dig +short +time=2 +tries=3 @${server} kubernetes.default.svc.cluster.local`;
  const answer = await inHost(worker, `nsenter -t "$(pgrep -nfx 'sleep 3601')" -n ${dig} || :`);
  await kubectl('delete', 'pod', name, '--now', '--wait=false');
  return answer === '10.32.0.1\n';
}
