import { afterAll, beforeEach } from 'vitest';
import type { Pod } from '../../../src/kubernetes/api/objects.ts';
import { kubectl, kubeJson } from './kube.ts';
import { createObjects } from './probe.ts';
import { ALL_NODES } from './rollout-cluster.ts';
import { until } from './until.ts';

const NAME = 'shop';
const LABELS = { app: NAME };
const SELECTOR = `app=${NAME}`;

export const readMemoryKibibytes = async (): Promise<number> =>
  Number.parseInt((await kubeJson('get', 'node', 'w1')).status.capacity.memory, 10);

/** `NODE UID CONTAINER` of its ready pods. */
async function listApplicationPods(): Promise<readonly string[]> {
  const pods: readonly Pod[] = (await kubeJson('get', 'pods', '-l', SELECTOR)).items;
  return pods
    .filter(({ status }) => status?.phase === 'Running' && status.containerStatuses?.[0]?.ready)
    .map(
      ({ metadata, spec, status }) =>
        `${spec?.nodeName} ${metadata?.uid} ${status?.containerStatuses?.[0]?.containerID}`,
    )
    .sort();
}

/** Runs one pod on each node, with two thirds of its memory, and a budget that allows one disruption. @returns `listApplicationPods` */
async function ensureApplication(terminationGracePeriodSeconds: number): Promise<readonly string[]> {
  const metadata = { name: NAME, labels: LABELS };
  const selector = { matchLabels: LABELS };
  const memory = `${Math.round(((await readMemoryKibibytes()) * 2) / 3)}Ki`;
  const containers = [
    { name: NAME, image: 'busybox:1.37.0', command: ['sleep', '100000'], resources: { requests: { memory } } },
  ];
  const template = {
    metadata: { labels: LABELS },
    spec: {
      containers,
      terminationGracePeriodSeconds,
      tolerations: [{ key: 'node-role.kubernetes.io/control-plane' }],
    },
  };
  if (!(await kubectl('get', 'deployments', '-l', SELECTOR, '-o', 'name')))
    await createObjects(
      { apiVersion: 'apps/v1', kind: 'Deployment', metadata, spec: { replicas: ALL_NODES.length, selector, template } },
      { apiVersion: 'policy/v1', kind: 'PodDisruptionBudget', metadata, spec: { maxUnavailable: 1, selector } },
    );
  const readAll = async () => {
    const pods = await listApplicationPods();
    return pods.length === ALL_NODES.length ? pods : undefined;
  };
  return until('the application runs on all nodes', readAll, 180);
}

/**
 * Runs the application before each test. Its pods take their entire grace period to stop.
 * @returns a function that lists the nodes whose pod has stopped or restarted during the test
 */
export function useApplication({ graceSeconds = 1 } = {}) {
  let before: readonly string[] = [];
  beforeEach(async () => {
    before = await ensureApplication(graceSeconds);
  });
  afterAll(() => kubectl('delete', 'deployments,pdb,pods', '-l', SELECTOR, '--now', '--ignore-not-found'));
  return async () => {
    const now = await listApplicationPods();
    return before.filter((pod) => !now.includes(pod)).map((pod) => pod.split(' ')[0]);
  };
}
