import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import type { realApi } from './real-api.ts';

export type Labels = Readonly<Record<string, string>>;

// biome-ignore lint/suspicious/noExplicitAny: any object of the API
export type AnyObject = any;

export interface Machine {
  readonly name: string;
  readonly bootID: string;
  readonly labels: Labels;
  /** Its pods reach no Service. */
  isBroken: boolean;
  isRunning: boolean;
}

const NODES = '/api/v1/nodes';
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';
/** Instead of 40, so that a stopped machine is noticed sooner. */
const LEASE_SECONDS = 3;

const readyNow = () => [{ type: 'Ready', status: 'True', lastHeartbeatTime: new Date().toISOString() }];

export const isPodReady = (pod: AnyObject): boolean =>
  !pod.metadata.deletionTimestamp &&
  pod.status.conditions?.some(({ type, status }: AnyObject) => type === 'Ready' && status === 'True');

/**
 * A stand-in for machines and their kubelets. It follows the kubelet's source: `tryRegisterWithAPIServer` registers once, and takes over
 * an existing Node without its labels; the lease controller creates a Lease only for an existing Node, and renews one that has an owner.
 */
export function poolMachines({ get, send }: Pick<ReturnType<typeof realApi>, 'get' | 'send'>) {
  const world = {
    all: [] as Machine[],
    /** The names of machines that have taken over the Node of another one. */
    heirs: [] as string[],
    /** Whether the containers of a pod fail on a machine. */
    crashes: (_pod: AnyObject, _machine: Machine): boolean => false,
    /** Like a kubelet whose Lease has no owner. */
    renewsOnlyWithNode: false,
    /** Called with all pods, several times a second. */
    onPods: (_pods: readonly AnyObject[]) => {},

    running: () => world.all.filter(({ isRunning, name }) => isRunning && name !== 'cp1'),

    async boot(name: string, labels: Labels, { isBroken = false, taints = [] as readonly object[] } = {}) {
      const machine = { name, bootID: randomUUID(), labels, isBroken, isRunning: true };
      const status = {
        allocatable: { cpu: '4', memory: '8Gi', pods: '50' },
        conditions: readyNow(),
        nodeInfo: { bootID: machine.bootID, kubeletVersion: labels['bootstrap/pool-version'] ?? 'v1.34.3' },
      };
      const metadata = { name, labels: { ...labels, 'kubernetes.io/hostname': name, 'kubernetes.io/os': 'linux' } };
      if ((await send('POST', NODES, { metadata, spec: { taints }, status })).status === 409) {
        world.heirs.push(name);
        await send('PATCH', `${NODES}/${name}/status`, { status });
      }
      world.all.push(machine);
      return machine;
    },

    /** @returns a function that stops the kubelets */
    start() {
      let isOn = true;
      const repeat = async (work: () => Promise<unknown>, ms: number) => {
        for (; isOn; await delay(ms)) await work();
      };
      const renewAll = () => Promise.all(world.all.filter(({ isRunning }) => isRunning).map(renewLease));
      const loops = Promise.all([repeat(syncPods, 200), repeat(renewAll, 400)]);
      return async () => {
        isOn = false;
        await loops;
      };
    },
  };

  async function renewLease({ name }: Machine) {
    const lease = await get(`${LEASES}/${name}`);
    const hasOwner = lease?.metadata.ownerReferences?.length > 0;
    const node = await get(`${NODES}/${name}`);
    if (!node && (!hasOwner || world.renewsOnlyWithNode)) return;
    if (node?.status.conditions[0].status === 'Unknown')
      await send('PATCH', `${NODES}/${name}/status`, { status: { conditions: readyNow() } });

    const owner = { apiVersion: 'v1', kind: 'Node', name, uid: node?.metadata?.uid };
    const metadata = { name, ...lease?.metadata, ...(!hasOwner && { ownerReferences: [owner] }) };
    const renewTime = new Date().toISOString().replace('Z', '000Z');
    const spec = { holderIdentity: name, leaseDurationSeconds: LEASE_SECONDS, renewTime };
    await (lease ? send('PUT', `${LEASES}/${name}`, { metadata, spec }) : send('POST', LEASES, { metadata, spec }));
  }

  async function syncPods() {
    const pods = (await get('/api/v1/pods'))?.items ?? [];
    world.onPods(pods);
    await Promise.all(pods.map(syncPod));
  }

  async function syncPod(pod: AnyObject) {
    const { metadata, spec, status } = pod;
    const machine = world.all.find(({ name, isRunning }) => isRunning && name === spec.nodeName);
    const path = `/api/v1/namespaces/${metadata.namespace}/pods/${metadata.name}`;
    if (!machine) return;
    if (metadata.deletionTimestamp) {
      // the finalizer of a Job waits for this
      const ended = { metadata: { uid: metadata.uid }, status: { phase: 'Failed' } };
      if (status.phase === 'Running' && metadata.finalizers) await send('PATCH', `${path}/status`, ended);
      return send('DELETE', `${path}?gracePeriodSeconds=0`);
    }
    if (status.phase === 'Succeeded') return;
    if (spec.containers[0].image === 'finishes')
      return send('PATCH', `${path}/status`, { status: { phase: 'Succeeded' } });

    const isCutOff = machine.isBroken && metadata.name.includes('smoke');
    const fails = spec.containers[0].image === 'crashes' || world.crashes(pod, machine);
    const ready = !isCutOff && !fails;
    if (status.phase === 'Running' && isPodReady(pod) === ready) return;

    const state = fails ? { waiting: { reason: 'CrashLoopBackOff' } } : { running: {} };
    const container = { imageID: '', restartCount: 0, started: true, ready, state };
    return send('PATCH', `${path}/status`, {
      metadata: { uid: metadata.uid },
      status: {
        phase: 'Running',
        conditions: [
          { type: 'PodScheduled', status: 'True' },
          { type: 'Ready', status: ready ? 'True' : 'False' },
        ],
        containerStatuses: spec.containers.map(({ name, image }: AnyObject) => ({ name, image, ...container })),
      },
    });
  }

  return world;
}
