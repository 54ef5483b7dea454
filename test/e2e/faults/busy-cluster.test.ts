import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { seededRandom } from '../../support/random.ts';
import { useApplication } from '../support/application.ts';
import { bootstrap, type Running, startBootstrap } from '../support/bootstrap.ts';
import { must, NAMES } from '../support/cluster.ts';
import {
  addDeadNode,
  addEndingPods,
  addFailingPods,
  addPendingVolume,
  type ClusterEvent,
  cordonAllNodes,
  cycleSpotNodes,
  DEAD_NODE,
  denyPods,
  scaleDownDuringChange,
  undoEvents,
  useUpQuotas,
} from '../support/cluster-events.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import {
  ALL_NODES,
  APPLY,
  discardCluster,
  incrementField,
  keepClusterFile,
  probeAllNodes,
  replaceInTemplate,
  useRolloutCluster,
} from '../support/rollout-cluster.ts';
import { until } from '../support/until.ts';

/** Edits the cluster directory. @returns a function that asserts that the running processes have the change */
type Change = () => () => Promise<void>;

const changeFlag =
  (component: string, program: string, flag: string): Change =>
  () => {
    const value = incrementField(`spec.${component}.extraArgs.${flag}`);
    return async () => {
      // the kernel truncates the names of processes
      for (const node of NAMES)
        expect(await inHost(node, `pgrep -a ${program.slice(0, 15)}`), node).toContain(`--${flag}=${value}`);
    };
  };
const changeScheduler = changeFlag('scheduler', 'kube-scheduler', 'kube-api-burst');
const changeControllerManager = changeFlag('controllerManager', 'kube-controller-manager', 'kube-api-burst');
const changeApiServer = changeFlag('apiServer', 'kube-apiserver', 'max-mutating-requests-inflight');

const changeKubelet: Change = () => {
  const value = incrementField('spec.kubelet.config.eventBurst');
  return async () => {
    for (const node of ALL_NODES)
      expect(await kubectl('get', '--raw', `/api/v1/nodes/${node}/proxy/configz`), node).toContain(
        `"eventBurst":${value}`,
      );
  };
};

const changeProxy: Change = () => {
  const value = incrementField('spec.proxy.config.clientConnection.burst');
  return async () => {
    for (const node of ALL_NODES)
      expect(await inHost(node, 'curl -sf -m5 http://127.0.0.1:10249/configz'), node).toMatch(
        new RegExp(`"burst":${value}`, 'i'),
      );
  };
};

const changeCoreDns: Change = () => {
  replaceInTemplate('cluster/coredns.yaml.hbs', 'memory: 170Mi', 'memory: 180Mi');
  return async () => {
    const fields = 'jsonpath={range .items[*]}{.spec.containers[0].resources.limits.memory} {.status.phase},{end}';
    expect(await kubectl('get', 'pods', '-n', 'kube-system', '-l', 'k8s-app=kube-dns', '-o', fields)).toMatch(
      /^(180Mi Running,)+$/,
    );
  };
};

interface Rollout {
  readonly title: string;
  readonly change: Change;
  readonly before?: ClusterEvent;
  readonly during: readonly ClusterEvent[];
}

/** The pairs are fixed, because no new kube-proxy or CoreDNS can arrive while its pods are denied. The seed decides when events happen. */
const ROLLOUTS: readonly Rollout[] = [
  {
    title: 'scheduler, pending volume and failing pods',
    change: changeScheduler,
    during: [addPendingVolume, addFailingPods],
  },
  { title: 'controller manager, used-up quotas', change: changeControllerManager, during: [useUpQuotas] },
  {
    title: 'API server, pending volume and spot nodes',
    change: changeApiServer,
    during: [addPendingVolume, cycleSpotNodes],
  },
  {
    title: 'kubelet, failing pods and cordoned nodes',
    change: changeKubelet,
    during: [addFailingPods, cordonAllNodes],
  },
  { title: 'kube-proxy, dead Node', change: changeProxy, before: addDeadNode, during: [addFailingPods] },
  { title: 'CoreDNS, spot nodes and failing pods', change: changeCoreDns, during: [cycleSpotNodes, addFailingPods] },
  { title: 'API server, admission policy', change: changeApiServer, during: [denyPods] },
  {
    title: 'scheduler, cordoned nodes and dead Node',
    change: changeScheduler,
    before: cordonAllNodes,
    during: [addDeadNode],
  },
  {
    title: 'kubelet, admission policy and spot nodes',
    change: changeKubelet,
    before: denyPods,
    during: [cycleSpotNodes],
  },
  { title: 'kube-proxy, spot nodes and cordoned nodes', change: changeProxy, during: [cycleSpotNodes, cordonAllNodes] },
  {
    title: 'kubelet, pods that crash, finish, exceed their limits or are scaled down',
    change: changeKubelet,
    before: addEndingPods,
    during: [scaleDownDuringChange],
  },
];

interface ListedObject {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace?: string };
}

/** Lists objects except for those of the probe. Pods and ReplicaSets of add-ons are listed once, because rollouts rename them. */
async function listObjects(): Promise<readonly string[]> {
  const kinds =
    'pods,deployments,daemonsets,replicasets,jobs,services,endpointslices,serviceaccounts,configmaps,namespaces';
  const items: readonly ListedObject[] = (await kubeJson('get', kinds, '-A', '-l', '!probe')).items;
  const names = items.map(({ kind, metadata }) => `${kind} ${metadata.namespace ?? ''}/${metadata.name}`);
  const generated = /^((?:Pod|ReplicaSet) .*\/(?:coredns|kube-proxy))-.*/;
  return [...new Set(names.map((name) => name.replace(generated, '$1')))].sort();
}

/** Starts each event up to four seconds after the first change of a node or an object, and waits for the run and the events. */
async function disturbRun(running: Running, events: readonly ClusterEvent[], random: () => number): Promise<void> {
  await running.line(/copied to the node| changed$/);
  const started = events.map(async (event) => {
    await sleep(random() * 4000);
    expect.soft(running.isOver(), `the rollout ended before ${event.name}`).toBe(false);
    await event();
  });
  await Promise.allSettled([running.ended, ...started]);
  await Promise.all(started);
}

/** @returns whether the run has finished. It may fail only if a dead Node stalls a DaemonSet */
async function expectRollout(title: string, { change, before, during }: Rollout, seed: number): Promise<boolean> {
  await before?.();
  const expectArrival = change();
  const running = startBootstrap(...APPLY);
  await disturbRun(running, during, seededRandom(seed));
  const { status, seconds, stdout, stderr } = await running.ended;
  figure('busy cluster', title, `exit status ${status} after ${Math.round(seconds)} s`);
  expect(stdout + stderr).not.toMatch(/(?<!(not|nothing was|is) )roll(ed|ing) back/i);
  const hasDeadNode = [before, ...during].includes(addDeadNode);
  if (hasDeadNode) expect(await kubectl('get', 'nodes', '-o', 'name')).toContain(DEAD_NODE);
  if (hasDeadNode && change === changeProxy && status !== 0) {
    expect(stderr.slice(stderr.indexOf('error:'))).toContain(DEAD_NODE);
    await undoEvents();
  } else expect(status, stderr).toBe(0);
  // Kubernetes may still be replacing the pods of an add-on
  const wait = [changeProxy, changeCoreDns].includes(change) ? 90 : 5;
  await until('the change has arrived', () => expectArrival().then(() => true), wait);
  return status === 0;
}

describe('a good change arrives in a busy cluster, and leaves nothing behind', () => {
  const random = seededRandom();
  const cases = ROLLOUTS.map((each, i) => [`rollout ${i + 1}: ${each.title}`, each, random() * 2 ** 31] as const);
  useRolloutCluster();
  const listDisturbedNodes = useApplication();

  test.each(cases)('%s', async (title, rollout, seed) => {
    const objects = await listObjects();
    const isFinished = await expectRollout(title, rollout, seed).finally(() =>
      undoEvents().catch((error) => {
        discardCluster();
        throw error;
      }),
    );
    keepClusterFile();
    expect(await probeAllNodes()).toBe('');
    expect(await listDisturbedNodes()).toEqual([]);
    // a kubelet can take 90 s to create a mirror pod that was denied
    await expect.poll(listObjects, { timeout: 120_000, interval: 3000 }).toEqual(objects);
    if (!isFinished) must(await bootstrap(...APPLY));
  });
});
