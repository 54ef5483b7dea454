import { type ChildProcess, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { chmodSync, existsSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { onTestFinished } from 'vitest';
import { eventually } from '../world/world.ts';
import { BOOTSTRAP } from './cli.ts';
import type { realApi } from './real-api.ts';

type Labels = Readonly<Record<string, string>>;

/** What the cloud does when the program is run for a machine. @returns the exit status of the program; default 0 */
type OnCall = (node: string) => Promise<unknown>;

/** Hands its argument and environment to the test, and exits with the status that the test chooses. */
export const PROGRAM = `#!/bin/sh
echo "$1 $BOOTSTRAP_NODE $BOOTSTRAP_GROUP $BOOTSTRAP_NODE_ADDRESS $BOOTSTRAP_PROVIDER_ID $$" > call.tmp
mv call.tmp call
until [ -e "reply.$$" ]; do [ -e replace ] || exit 9; sleep 0.05; done
echo "output of the program" >&2
exit "$(cat "reply.$$")"
`;

const NODES = '/api/v1/nodes';
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';
const SYSTEM_PODS = '/api/v1/namespaces/kube-system/pods';
const SMOKE_TESTS =
  '/apis/apps/v1/namespaces/kube-system/deployments?labelSelector=app.kubernetes.io/name%3Dbootstrap-smoke-test';

const UNSCHEDULABLE = {
  phase: 'Pending',
  conditions: [{ type: 'PodScheduled', status: 'False', message: '0/3 nodes are available: 1 Insufficient memory.' }],
};

const readyStatus = (isReady: boolean) => ({ conditions: [{ type: 'Ready', status: isReady ? 'True' : 'False' }] });

/** A stand-in for the cloud and the kubelets of the pool `pool1`, on a real API server. */
export function poolCloud(api: ReturnType<typeof realApi>) {
  const file = (name: string) => join(api.dir, name);

  async function addPod(namespace: string, metadata: { name: string }, spec: object, status: object) {
    const pods = `/api/v1/namespaces/${namespace}/pods`;
    const ownerReferences = [{ apiVersion: 'apps/v1', kind: 'ReplicaSet', name: 'r', uid: 'r', controller: true }];
    await api.send('POST', pods, { metadata: { ownerReferences, ...metadata }, spec });
    await api.send('PATCH', `${pods}/${metadata.name}/status`, { status: { phase: 'Running', ...status } });
  }

  /** Starts the pods of smoke tests. */
  async function runTestPods(isReady: boolean) {
    for (const { metadata, spec } of (await api.get(SMOKE_TESTS))?.items ?? []) {
      if (await api.get(`${SYSTEM_PODS}/${metadata.name}`)) continue;
      const { affinity } = spec.template.spec;
      const [nodeName] =
        affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchFields[0].values;
      const container = { name: 'test', image: 'i', imageID: '', restartCount: 0, started: true, ready: isReady };
      const containerStatuses = [{ ...container, state: { running: {} } }];
      const status = { ...readyStatus(isReady), containerStatuses };
      const podMetadata = { ...spec.template.metadata, name: metadata.name };
      if (cloud.hasMemory) await addPod('kube-system', podMetadata, { ...spec.template.spec, nodeName }, status);
      else await addPod('kube-system', podMetadata, spec.template.spec, UNSCHEDULABLE);
    }
  }

  const cloud = {
    /** The arguments and environment of each run of the program. */
    calls: [] as string[],
    /** Whether the pods of new workers reach Services. */
    hasNetwork: true,
    /** Whether pods fit on new workers. */
    hasMemory: true,
    onCall: (async () => 0) as OnCall,
    programPid: 0,

    async prepare() {
      await api.apply();
      api.write('replace', PROGRAM);
      chmodSync(file('replace'), 0o755);
      await api.send('POST', '/api/v1/namespaces/default/serviceaccounts', { metadata: { name: 'default' } });
      const spec = { nodeName: 'cp1', serviceAccountName: 'coredns', containers: [{ name: 'coredns', image: 'dns' }] };
      const metadata = { name: 'coredns', labels: { 'k8s-app': 'kube-dns' } };
      await addPod('kube-system', metadata, spec, readyStatus(true));
    },

    /** The labels of machines that boot from new user-data. */
    async generate(): Promise<Labels> {
      const text = await api.run(0, 'user-data', '--workers', 'pool1', '--readable', '--out', '-');
      return Object.fromEntries([...text.matchAll(/(bootstrap\/pool[\w-]*)=([\w.-]+)/g)].map((each) => each.slice(1)));
    },

    async boot(
      name: string,
      labels: Labels,
      { isReady = true, bootID = randomUUID() as string, kubeletVersion = 'v1.34.3' } = {},
    ) {
      const addresses = [{ type: 'InternalIP', address: '127.0.0.9' }];
      const status = { ...readyStatus(isReady), addresses, nodeInfo: { bootID, kubeletVersion } };
      await api.send('POST', NODES, { metadata: { name, labels }, spec: { providerID: `cloud://${name}` }, status });
      // it is never renewed, so the machine counts as stopped as soon as the program has run
      await api.send('POST', LEASES, { metadata: { name }, spec: { leaseDurationSeconds: 1 } });
    },

    /** A pod that terminates at once. */
    runPod(name: string, nodeName: string) {
      const spec = { nodeName, terminationGracePeriodSeconds: 0, containers: [{ name: 'c', image: 'i' }] };
      const metadata = { name, labels: { app: name } };
      return addPod('default', metadata, spec, readyStatus(true));
    },

    setReady: (name: string, isReady: boolean) =>
      api.send('PATCH', `${NODES}/${name}/status`, { status: readyStatus(isReady) }),

    /** The workers, each with `cordoned` and `tainted` if it is. */
    async workers(): Promise<readonly string[]> {
      const all = [];
      for (const { metadata, spec } of (await api.get(NODES)).items) {
        const isTainted = spec.taints?.some(({ effect }: { effect: string }) => effect === 'PreferNoSchedule');
        all.push([metadata.name, spec.unschedulable && 'cordoned', isTainted && 'tainted'].filter(Boolean).join(' '));
      }
      return all.filter((name) => name !== 'cp1');
    },

    /** Replaces the pool by these workers, and serves the program until the end of the test. */
    async start(workers: Readonly<Record<string, Labels>>) {
      await api.send('DELETE', `${NODES}?fieldSelector=metadata.name!%3Dcp1`);
      await api.send('DELETE', '/api/v1/namespaces/default/pods');
      await api.send('DELETE', '/api/v1/namespaces/kube-system/configmaps/bootstrap-pool-pool1');
      for (const [name, labels] of Object.entries(workers)) await cloud.boot(name, labels);
      Object.assign(cloud, { calls: [], hasNetwork: true, hasMemory: true });

      let isRunning = true;
      const serving = (async () => {
        for (; isRunning; await delay(100)) {
          if (existsSync(file('call'))) void answer();
          await runTestPods(cloud.hasNetwork);
        }
      })();
      onTestFinished(() => {
        isRunning = false;
        return serving;
      });
    },

    /** Starts `bootstrap`, so that the test can stop it. */
    background(...args: readonly string[]) {
      const child: ChildProcess = spawn(process.execPath, [BOOTSTRAP, ...args], { cwd: api.dir });
      const ended = once(child, 'close');
      let output = '';
      child.stderr?.on('data', (text) => {
        output += text;
      });
      onTestFinished(() => void child.kill('SIGKILL'));

      return {
        output: () => output,
        until: (what: string, isReached: () => unknown) => eventually(what, async () => !!(await isReached()), 60),
        async stop(signal: NodeJS.Signals) {
          child.kill(signal);
          const [status] = await ended;
          return status;
        },
      };
    },
  };

  async function answer() {
    const words = readFileSync(file('call'), 'utf8').trim().split(' ');
    rmSync(file('call'));
    const pid = Number(words.pop());
    cloud.programPid = pid;
    cloud.calls.push(words.join(' '));

    const status = await cloud.onCall(words[0] ?? '');
    api.write('reply.tmp', typeof status === 'number' ? String(status) : '0');
    renameSync(file('reply.tmp'), file(`reply.${pid}`));
  }

  return cloud;
}
