import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import { eventually } from '../world/world.ts';
import { BOOTSTRAP } from './cli.ts';
import { PROGRAM } from './pool-cloud.ts';
import { type AnyObject, isPodReady, type Labels, poolMachines } from './pool-machines.ts';
import { realApi } from './real-api.ts';

const CONTROLLERS = [
  ...['deployment', 'replicaset', 'statefulset', 'daemonset', 'job', 'disruption', 'serviceaccount'],
  ...['persistentvolume-binder', 'pvc-protection', 'pv-protection', 'podgc', 'garbagecollector', 'nodelifecycle'],
];

const APPS = '/apis/apps/v1/namespaces/default';
const CORE = '/api/v1/namespaces/default';
export const COLLECTIONS = {
  Deployment: `${APPS}/deployments`,
  StatefulSet: `${APPS}/statefulsets`,
  DaemonSet: `${APPS}/daemonsets`,
  Job: '/apis/batch/v1/namespaces/default/jobs',
  ReplicaSet: `${APPS}/replicasets`,
  PodDisruptionBudget: '/apis/policy/v1/namespaces/default/poddisruptionbudgets',
  PersistentVolumeClaim: `${CORE}/persistentvolumeclaims`,
  PersistentVolume: '/api/v1/persistentvolumes',
};

export interface WorkloadOptions {
  readonly replicas?: number;
  readonly image?: string;
  readonly cpu?: string;
  readonly claim?: string;
  readonly nodeSelector?: Labels;
}

/** How a volume is tied to a node. The last one only looks like it: it is a disk in a zone with one node. */
export const VOLUME_KINDS = {
  hostPath: ['kubernetes.io/hostname', { hostPath: { path: '/opt/local-path-provisioner/pv' } }],
  local: ['example.com/disk', { local: { path: '/mnt/ssd' } }],
  csi: ['topology.topolvm.io/node', { csi: { driver: 'topolvm.io', volumeHandle: 'lv' } }],
  zonal: ['topology.kubernetes.io/zone', { csi: { driver: 'ebs.csi.aws.com', volumeHandle: 'vol' } }],
} as const;

/** `POOL_PROGRAM=…/dist/bootstrap.cjs` tests another build. */
const TESTED = process.env['POOL_PROGRAM'] ?? BOOTSTRAP;

/** The pool `pool1` with the real API server, scheduler and controllers. The cloud and the kubelets are stand-ins. */
export function poolWorld() {
  const api = realApi({ controllers: CONTROLLERS });
  const machines = poolMachines(api);
  const { get, send } = api;
  const file = (name: string) => join(api.dir, name);
  const create = async (kind: keyof typeof COLLECTIONS, name: string, spec: object) => {
    const { status, text } = await send('POST', COLLECTIONS[kind], { metadata: { name }, spec });
    expect(status, text).toBe(201);
  };
  const answers: Promise<void>[] = [];
  let version = 0;

  const world = {
    api,
    machines,
    /** The labels of the launch template. */
    template: {} as Labels,
    /** The names with which the program was called. */
    calls: [] as string[],
    /** What the cloud does for the program. @returns its exit status; default 0 */
    onCall: (async () => 0) as (node: string) => Promise<unknown>,

    /** Starts `bootstrap`. */
    start(args: readonly string[], cwd = api.dir) {
      const child = spawn(process.execPath, [TESTED, ...args], { cwd });
      let output = '';
      for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text));
      let stdout = '';
      child.stdout.on('data', (text) => (stdout += text));
      onTestFinished(() => void child.kill('SIGKILL'));
      const ended = once(child, 'close').then(([status]) => ({ status, stdout, output: output.replace(/\s+/g, ' ') }));
      return { ended, kill: (signal: NodeJS.Signals) => child.kill(signal) };
    },

    replaceArgs: (...more: readonly string[]) => [
      'nodes',
      'replace',
      '--group',
      'pool1',
      '--with',
      file('replace'),
      '--yes',
      ...more,
    ],

    /** @returns its output in one line */
    async run(expected: number, args: readonly string[], cwd = api.dir) {
      const { status, output } = await world.start(args, cwd).ended;
      expect(status, output).toBe(expected);
      return output;
    },

    replace: (expected: number, ...more: readonly string[]) => world.run(expected, world.replaceArgs(...more)),

    /** Updates the launch template. @returns the output of the command */
    async generate(cwd = api.dir) {
      const text = await world.run(0, ['user-data', '--workers', 'pool1', '--readable', '--out', '-'], cwd);
      const labels = [...text.matchAll(/(bootstrap\/pool[\w-]*)=([\w.-]+)/g)];
      world.template = Object.fromEntries(labels.map((each) => each.slice(1)));
      return text;
    },

    /** Edits the cluster file, so that all workers are outdated. */
    async changeSettings() {
      api.setSpec({ kubelet: { config: { maxPods: 50 + ++version } } });
      await world.generate();
    },

    stopMachine(name: string) {
      for (const machine of machines.running()) if (machine.name === name) machine.isRunning = false;
    },

    /** What a working program does. */
    async replaceMachine(name: string, newName = `new-${name}`) {
      world.stopMachine(name);
      await machines.boot(newName, world.template);
    },

    /** Waits for the programs of killed runs too. */
    settle: () => Promise.all(answers),

    label: (node: string, labels: object) => send('PATCH', `/api/v1/nodes/${node}`, { metadata: { labels } }),

    /** The Nodes of the workers, each with `cordoned` and `tainted` if it is. */
    async nodes(): Promise<readonly string[]> {
      return (await get('/api/v1/nodes')).items
        .filter(({ metadata }: AnyObject) => metadata.name !== 'cp1')
        .map(({ metadata, spec }: AnyObject) => {
          const isTainted = spec.taints?.some(({ effect }: AnyObject) => effect === 'PreferNoSchedule');
          return [metadata.name, spec.unschedulable && 'cordoned', isTainted && 'tainted'].filter(Boolean).join(' ');
        });
    },

    pods: async (app: string): Promise<readonly AnyObject[]> =>
      (await get(`${CORE}/pods?labelSelector=app%3D${app}`)).items,

    /** Only pods on running machines count. */
    countReady: (pods: readonly AnyObject[]): number =>
      pods.filter((pod) => isPodReady(pod) && machines.running().some(({ name }) => name === pod.spec.nodeName)).length,

    ready: async (app: string) => world.countReady(await world.pods(app)),

    awaitReady: (app: string, count: number) =>
      eventually(`${app} has ${count} ready pods`, async () => (await world.ready(app)) >= count, 120),

    async deploy(
      kind: 'Deployment' | 'StatefulSet' | 'DaemonSet' | 'Job',
      name: string,
      options: WorkloadOptions = {},
    ) {
      const { replicas = 1, image = 'app', cpu = '0', claim, nodeSelector } = options;
      const labels = { app: name };
      const containers = [{ name, image, resources: { requests: { cpu } } }];
      const volumes = claim ? [{ name: 'data', persistentVolumeClaim: { claimName: claim } }] : [];
      const template = { metadata: { labels }, spec: { containers, volumes, nodeSelector } };
      if (kind === 'Job')
        return create(kind, name, {
          template: { ...template, spec: { ...template.spec, restartPolicy: 'Never' } },
          podFailurePolicy: IGNORE_EVICTIONS,
        });
      return create(kind, name, {
        template,
        selector: { matchLabels: labels },
        ...(kind !== 'DaemonSet' && { replicas }),
      });
    },

    protect: (app: string, limit: object) =>
      create('PodDisruptionBudget', app, { selector: { matchLabels: { app } }, ...limit }),

    /** Creates a volume that only this node can use, and a claim with the same name. */
    async addVolume(name: string, node: string, kind: keyof typeof VOLUME_KINDS) {
      const [key, source] = VOLUME_KINDS[kind];
      const value = kind === 'hostPath' ? node : `id-of-${node}`;
      await world.label(node, { [key]: value });

      const common = { accessModes: ['ReadWriteOnce'] };
      const size = { storage: '1Gi' };
      const nodeSelectorTerms = [{ matchExpressions: [{ key, operator: 'In', values: [value] }] }];
      await create('PersistentVolume', name, {
        ...common,
        ...source,
        capacity: size,
        nodeAffinity: { required: { nodeSelectorTerms } },
      });
      await create('PersistentVolumeClaim', name, { ...common, volumeName: name, resources: { requests: size } });
      const isBound = async () => (await get(`${COLLECTIONS.PersistentVolumeClaim}/${name}`)).status.phase === 'Bound';
      await eventually('the claim is bound', isBound, 60);
    },

    remove: (kind: keyof typeof COLLECTIONS, name: string) => send('DELETE', `${COLLECTIONS[kind]}/${name}`),

    /** Empties the cluster, and boots these workers with the current settings. The cloud runs until the end of the test. */
    async begin(workers: readonly string[]) {
      if (!machines.all.length) await prepare();
      Object.assign(world, { calls: [], onCall: world.replaceMachine });
      Object.assign(machines, { heirs: [], crashes: () => false, onPods: () => {}, renewsOnlyWithNode: false });
      for (const machine of machines.running()) machine.isRunning = false;
      await deleteAll();

      const stopKubelets = machines.start();
      const stopCloud = serveProgram();
      onTestFinished(async () => {
        await stopCloud();
        await stopKubelets();
      });
      await world.generate();
      for (const name of workers) await machines.boot(name, world.template);

      const hasNoTaint = ({ metadata, spec }: AnyObject) => metadata.name === 'cp1' || !spec.taints;
      await eventually(
        'the workers accept pods',
        async () => (await get('/api/v1/nodes')).items.every(hasNoTaint),
        120,
      );
      const dnsPods = '/api/v1/namespaces/kube-system/pods?labelSelector=k8s-app%3Dkube-dns';
      await eventually('CoreDNS is ready', async () => (await get(dnsPods)).items.some(isPodReady), 120);
    },
  };

  async function prepare() {
    await api.apply();
    api.write('replace', PROGRAM.replace('#!/bin/sh\n', `#!/bin/sh\ncd "${api.dir}"\n`));
    chmodSync(file('replace'), 0o755);
    await send('DELETE', '/api/v1/nodes/cp1');
    await machines.boot(
      'cp1',
      {},
      { taints: [{ key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' }] },
    );
  }

  async function deleteAll() {
    for (const path of Object.values(COLLECTIONS)) await send('DELETE', `${path}?propagationPolicy=Background`);
    await send('DELETE', '/api/v1/nodes?fieldSelector=metadata.name!%3Dcp1');
    await send('DELETE', '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases');
    await send('DELETE', '/api/v1/namespaces/kube-system/configmaps/bootstrap-pool-pool1');
    await send('PATCH', '/api/v1/namespaces/kube-system/configmaps/bootstrap', { data: { 'pool-pool1': null } });
    await send('DELETE', '/api/v1/namespaces/kube-system/pods?gracePeriodSeconds=0&fieldSelector=spec.nodeName!%3Dcp1');

    const isEmpty = async () => {
      await send('DELETE', `${CORE}/pods?gracePeriodSeconds=0`);
      const left = await Promise.all([`${CORE}/pods`, ...Object.values(COLLECTIONS)].map(get));
      return left.every(({ items }) => !items.length);
    };
    await eventually('the cluster is empty', isEmpty, 120);
  }

  function serveProgram() {
    let isOn = true;
    const serving = (async () => {
      for (; isOn; await delay(50)) if (existsSync(file('call'))) answers.push(answer());
    })();
    return async () => {
      isOn = false;
      await serving;
    };
  }

  async function answer() {
    const words = readFileSync(file('call'), 'utf8').trim().split(' ');
    rmSync(file('call'));
    const [node = ''] = words;
    world.calls.push(node);

    const status = await world.onCall(node);
    api.write('reply.tmp', typeof status === 'number' ? String(status) : '0');
    renameSync(file('reply.tmp'), file(`reply.${words.at(-1)}`));
  }

  return world;
}

/** So that the Job replaces an evicted pod without counting a failure. */
const IGNORE_EVICTIONS = { rules: [{ action: 'Ignore', onPodConditions: [{ type: 'DisruptionTarget' }] }] };
