import { expect, test } from 'vitest';
import { recordsIn } from '../../../src/machines/node-script.ts';
import { runtimeWords } from '../../../src/machines/runtime-pods.ts';
import { needsCredentials } from '../../../src/rollout/runtime.ts';
import { runningBy } from '../../../src/rules/running.ts';
import { checkPodStartsForRotation, checkThatPodsCanStart } from '../../../src/workflows/apply/prepare/pod-starts.ts';
import { nodeWith, planned } from '../../support/plan-fixtures.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

const FLAG = { scheduler: { extraArgs: { v: 3 } } };
const NO_PAUSE =
  'run pod sandbox: rpc error: code = Unknown desc = failed to get sandbox image "registry.k8s.io/pause:3.10": refused';
const NO_RUNC = 'run pod sandbox: rpc error: code = Unknown desc = runc: not found';

const withMirror = (registry: string) => ({ ...FLAG, registryMirrors: { [registry]: 'mirror.example' } });

/** @returns the error for this change of a single node, on which crictl fails with this line */
async function check({
  change = FLAG as object,
  line = NO_PAUSE,
  state = 'running',
  force = false,
  isRenewal = false,
  hasCrictl = true,
  planTask = checkThatPodsCanStart,
}) {
  const [before] = (await render(specOf(1))).fileSets;
  const {
    cluster,
    fileSets: [fileSet],
  } = await render(specOf(1, change));
  if (!before || !fileSet) throw new Error('no node was rendered');

  const pods = [{ namespace: 'kube-system', name: 'kube-scheduler-cp1', containers: [{ state }] }];
  const agent = {
    runtimePods: async () => ({ pods }),
    checkRuntime: async () => recordsIn(Buffer.from(hasCrictl ? line && `pod\t${line}\n` : 'unchecked\n')),
  };
  const machine = nodeWith(before);
  const plan = planned(fileSet, machine);
  // a renewal changes only the digests in a manifest, which diffs leave out
  const changes = isRenewal ? plan.changes.map((each) => ({ ...each, diff: '' })) : plan.changes;
  const node = { name: 'cp1', node: cluster.controlPlaneNodes[0], fileSet, agent };
  const changing = [{ node, plan: { ...plan, changes }, running: runningBy(machine.disk) }];

  const task = await planTask({ changing, force, connections: { nodeClients: new Map() } } as never);
  const context = {
    run: { waiting() {}, note() {}, warn() {} },
    change: { test: { startErrors: new Map([['cp1', line]]) } },
  } as never;
  return task?.onNodes?.(context).checkPodStarts?.('cp1').catch(String);
}

test.each([
  ['the pause image is missing', {}, 'registry.k8s.io/pause:3.10 is missing and cannot be pulled: refused'],
  ['only the smoke test can see that', { hasCrictl: false }, 'pause'],
  ['a rotation changes its certificates', { isRenewal: true, planTask: checkPodStartsForRotation }, 'pause'],
  ['runc is missing', { line: NO_RUNC }, 'cannot create a sandbox: runc: not found'],
  ['a different registry gets a mirror', { change: withMirror('docker.io') }, 'pause'],
  ['a mirror cannot help', { change: withMirror('registry.k8s.io'), line: NO_RUNC }, 'runc'],
])('a running pod is not stopped if %s', async (_, given, cause) => {
  expect(await check(given)).toMatch(new RegExp(`cp1: kube-scheduler would stay down: .*${cause}`));
});

test.each([
  ['a sandbox starts', { line: '' }],
  ['crictl itself fails', { line: 'flag provided but not defined' }],
  ['the pod is already down', { state: 'exited' }],
  ['the pod network is broken', { hasCrictl: false, line: 'rpc error: failed to setup network for sandbox' }],
  ['the node is full', { hasCrictl: false, line: '1 Too many pods' }],
  ['it is a renewal', { isRenewal: true }],
  ['it is forced', { force: true }],
  ['only the kubelet restarts', { change: { kubelet: { config: { maxPods: 150 } } } }],
  ['the registry gets a mirror', { change: withMirror('registry.k8s.io') }],
  ['containerd gets new settings', { change: { ...FLAG, httpProxy: { url: 'http://proxy.example:3128' } } }],
])('a change proceeds if %s', async (_, given) => expect(await check(given)).toBeUndefined());

const REQUEST = 'failed to do request: Head "https://registry.example/v2/authenticator/manifests/v1"';

test.each([
  ['pull access denied, repository does not exist or may require authorization', true],
  ['unexpected status from HEAD request to https://registry.example/v2/app/manifests/v1: 403 Forbidden', true],
  ['failed to authorize: failed to fetch anonymous token: unexpected status: 401 Unauthorized', true],
  [`${REQUEST}: Forbidden`, false],
  [`${REQUEST}: Proxy Authentication Required`, false],
  [`${REQUEST}: dial tcp 192.0.2.1:443: connect: permission denied`, false],
  [`${REQUEST}: net/http: TLS handshake timeout`, false],
])('the credentials of the kubelet may help after "%s": %s', (line, mayHelp) => {
  expect(needsCredentials(runtimeWords(line))).toBe(mayHelp);
});
