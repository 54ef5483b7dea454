import { expect, test } from 'vitest';
import type { ReadingApi } from '../../../../src/clients/api-client.ts';
import type { Cluster } from '../../../../src/config/cluster.ts';
import { diagnose } from '../../../../src/health/causes/diagnose.ts';
import { checkWorkloads } from '../../../../src/health/checks/work/workloads.ts';

const ready = (status: string) => ({ conditions: [{ type: 'Ready', status }] });
const metadata = (name: string, hash: string, uid = 'own') => ({
  name,
  labels: { 'controller-revision-hash': hash },
  ownerReferences: [{ uid, controller: true }],
});

/** kube-proxy has an old pod on the dead Node, and this one on cp1. */
async function findProblems(onRunningNode: object, maxUnavailable: number | string) {
  const lists: Record<string, readonly object[]> = {
    controllerrevisions: ['old', 'new'].map((hash, i) => ({ metadata: metadata(hash, hash), revision: i + 1 })),
    nodes: [
      { metadata: { name: 'cp1' }, status: ready('True') },
      { metadata: { name: 'dead' }, status: ready('Unknown') },
    ],
    pods: [
      { metadata: onRunningNode, spec: { nodeName: 'cp1' }, status: ready('True') },
      { metadata: metadata('b', 'old'), spec: { nodeName: 'dead' }, status: ready('False') },
    ],
  };
  const daemonSet = {
    metadata: { uid: 'own' },
    spec: { updateStrategy: { rollingUpdate: { maxUnavailable } } },
    status: { desiredNumberScheduled: 2, currentNumberScheduled: 2, numberReady: 1 },
  };
  const api = { get: async () => daemonSet, list: async (path: string) => lists[path.split('/').at(-1) ?? ''] };
  const cluster = { proxy: {}, dns: { disabled: true }, networking: {} } as Cluster;
  const findings = await checkWorkloads({
    api: api as unknown as ReadingApi,
    cluster,
    signal: new AbortController().signal,
  });
  return diagnose(findings).map(({ message, hint }) => `${message}: ${hint}`);
}

test('`status` names the dead Node that keeps a DaemonSet from the running ones', async () => {
  expect(await findProblems(metadata('a', 'old'), 1)).toEqual([
    expect.stringMatching(/waits for dead.*1 running node.*delete pod a`/),
  ]);
});

test.each([
  ['all running nodes have the new pod', metadata('a', 'new'), 1],
  ['the DaemonSet may still replace another pod', metadata('a', 'old'), '60%'],
  ['the old pod belongs to another DaemonSet', metadata('a', 'old', 'windows'), 1],
])('a dead Node stalls nothing if %s', async (_, pod, maxUnavailable) => {
  expect(await findProblems(pod, maxUnavailable)).toEqual([]);
});
