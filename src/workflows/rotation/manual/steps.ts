import { join } from 'node:path';
import { replaceAdvice } from '../../../changes/pools.ts';
import { type ClusterNode, s3Of } from '../../../config/cluster.ts';
import { AUTHENTICATION } from '../../../health/certificates/held.ts';
import { KUBELET_OWN } from '../../../health/certificates/inventory.ts';
import { ETCD_MANIFEST } from '../../../health/connect/managed-node.ts';
import { type DesiredPod, desiredPods } from '../../../health/pods/desired.ts';
import type { NodeFile, NodeFiles } from '../../../node-files/node-files.ts';
import { isOmitted } from '../../../node-files/secret-files.ts';
import { nodeNamed } from '../../../operation/nodes.ts';
import { changesSigner, currentRecord, isRollback, removesTrust } from '../../../pki/rotation/journal.ts';
import { isEncrypted } from '../../../pki/store.ts';
import { clusterObjects } from '../../../render/cluster/cluster-objects.ts';
import { isCoreDns } from '../../../render/cluster/object.ts';
import { manifestPath } from '../../../render/draft-node.ts';
import { MANIFEST_DIGEST } from '../../../render/manifests/stamp.ts';
import { ROOT } from '../../../render/node-files.ts';
import { type MountingPod, restartCommandOf, runtimeNameOf } from '../../../render/static-pods/mounting-pods.ts';
import { nameOnNode, parsePodName } from '../../../render/static-pods/static-pod.ts';
import { securePort } from '../../../render/view/common.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { count, groupByKey, isoSeconds, listed } from '../../../util/text.ts';
import type { PhaseContext } from '../context.ts';
import type { PhaseChanges } from '../phase-changes.ts';
import { pollingNodes } from '../pod-server.ts';
import { knownPools } from '../pools.ts';
import { listRequestingKubelets, signsRequests } from '../serving-certificates.ts';
import { listAffectedPods } from '../static-pods.ts';
import { describeUserKubeconfigs } from '../user-kubeconfigs.ts';

/** One thing that the user does to deliver a phase. */
export interface DeliveryStep {
  /** `manual` has no command, because it depends on the user's environment. */
  readonly action: 'copy' | 'remove' | 'restart' | 'wait' | 'run' | 'manual';
  readonly text: string;
  /** Where it is done; empty for the machine with the cluster directory. */
  readonly nodes: readonly string[];
  /** Paths on the node. Files are copied from the same paths below `nodes/NAME`. */
  readonly files: readonly string[];
  /** For a POSIX shell. */
  readonly commands: readonly string[];
}

/** A step with its text for the short output. */
export interface PlannedStep extends DeliveryStep {
  /** Without the names of nodes, so that it can stand for all of them; '' if the summary of the previous step covers it. */
  readonly summary: string;
}

const step = (action: DeliveryStep['action'], text: string, parts: Partial<PlannedStep> = {}): PlannedStep => ({
  action,
  text,
  nodes: [],
  files: [],
  commands: [],
  summary: text,
  ...parts,
});

/**
 * The steps that deliver the current phase, in their order.
 * @param applyFlags more options for `bootstrap apply --objects`
 */
export function listDeliverySteps(
  context: PhaseContext,
  changes: readonly PhaseChanges[],
  applyFlags: string,
): readonly PlannedStep[] {
  const { run, journal } = context;
  const controlPlaneNames = run.loaded.cluster.controlPlaneNodes.map(({ name }) => name);
  const pods = listAffectedPods(context, () => changes);
  const controlPlane = changes.filter(({ fileSet }) => controlPlaneNames.includes(fileSet.node));
  const workers = changes.filter((each) => each.changed.length && !controlPlane.includes(each));
  const needsKubeletRenewal = journal.subjects.includes('kubernetes') && changesSigner(journal);
  const isFirstPhase = currentRecord(journal).phase === 'trust' && !isRollback(journal);

  const steps: PlannedStep[] = [];
  const keepKeys = isEncrypted(run.store.directory) ? 'Back up etcd, and commit pki/' : 'Back up etcd and pki/';
  if (isFirstPhase) steps.push(step('manual', `${keepKeys}: the new keys exist only in this cluster directory`));
  if (s3Of(run.loaded.cluster))
    steps.push(
      step('manual', 'Store a copy of pki/ with your backups: without SSH, the copy in the bucket is not updated'),
    );

  steps.push(...controlPlane.flatMap((each) => updateControlPlaneNode(context, each, pods)));
  steps.push(...updateWorkers(context, workers, pods));
  if (needsKubeletRenewal) {
    // before the controller-managers have reloaded the key, a kubelet would get its new certificate from the previous CA
    steps.push(...awaitReload(context, 'every controller-manager signs with the copied key'));
    const workerNames = workers.map(({ fileSet }) => fileSet.node);
    steps.push(...renewKubelets(context, controlPlaneNames), ...renewKubelets(context, workerNames));
  }

  steps.push(...updateObjects(context, applyFlags));
  if (needsKubeletRenewal) steps.push(...approveServingCertificates(context, applyFlags));
  else steps.push(...awaitReload(context, 'all processes have reloaded their files'));

  if (isFirstPhase && journal.subjects.includes('kubernetes')) steps.push(...updateTrustOfClients(context));
  if (needsKubeletRenewal) steps.push(...replaceOtherCertificates(context));
  if (isFirstPhase || needsKubeletRenewal) steps.push(...knownPools(context).map(replacePool));
  return steps;
}

const kubectlOf = ({ run: { space } }: PhaseContext): string =>
  `kubectl --kubeconfig ${shellQuoted(space.show(join(space.dir, 'super-admin.conf')))}`;

const isManifest = ({ effect }: NodeFile): boolean => effect.kind === 'manifest';
const pathsOf = (files: readonly NodeFile[]): readonly string[] => files.map(({ path }) => path);
const isReadByKubelet = ({ effect }: NodeFile): boolean =>
  effect.kind === 'kubelet' || (effect.kind === 'pods' && effect.kubelet === true);

const API_SERVER_MANIFEST = manifestPath('kube-apiserver');

function updateControlPlaneNode(
  context: PhaseContext,
  { fileSet, changed, removed }: PhaseChanges,
  pods: readonly MountingPod[],
): readonly PlannedStep[] {
  const nodes = [fileSet.node];
  const manifests = changed.filter(isManifest);
  const steps = [...copyCertificates(context, nodes, changed)];

  const node = nodeNamed(context.run.loaded.cluster, fileSet.node);
  const stopsApiServer = [ETCD_MANIFEST, API_SERVER_MANIFEST].every((path) => pathsOf(manifests).includes(path));
  if (stopsApiServer) steps.push(...stopApiServer(fileSet));
  if (manifests.length) {
    const commands = desiredPods({ ...fileSet, files: manifests }).map((pod) => awaitPod(context, pod));
    if (stopsApiServer) commands.push(awaitApiServer(context, node));
    steps.push(
      {
        ...copyManifests(nodes, manifests),
        summary: `Copy ${count(manifests.length, 'manifest')}, and wait until the new pods are ready`,
      },
      step('wait', `Wait until the new pods of ${fileSet.node} are ready`, { commands, summary: '' }),
    );
  }

  for (const pod of pods.filter((each) => each.node === fileSet.node))
    steps.push(restartStaticPod(pod), ...awaitStaticPod(context, pod));
  if (removed.length) steps.push(step('remove', 'Remove the files that are no longer used', { nodes, files: removed }));
  // the kubelet restarts after the pods: a kubelet that has just started gives removed pods no time to shut down
  if (changed.some(isReadByKubelet)) steps.push(restartKubelet(nodes));
  return steps;
}

function updateWorkers(
  context: PhaseContext,
  workers: readonly PhaseChanges[],
  pods: readonly MountingPod[],
): readonly PlannedStep[] {
  // workers with the same changed files share their steps
  const groups = groupByKey(workers.map((each) => [pathsOf(each.changed).join(), each]));
  return [...groups.values()].flatMap((group) => {
    const nodes = group.map(({ fileSet }) => fileSet.node);
    const changed = group[0]?.changed ?? [];
    const steps = [...copyCertificates(context, nodes, changed)];
    if (changed.some(isManifest)) steps.push(copyManifests(nodes, changed.filter(isManifest)));
    for (const pod of pods.filter(({ node }) => nodes.includes(node)))
      steps.push(restartStaticPod(pod), ...awaitStaticPod(context, pod));
    if (changed.some(isReadByKubelet)) steps.push(restartKubelet(nodes));
    return steps;
  });
}

function copyCertificates(
  { run }: PhaseContext,
  nodes: readonly string[],
  changed: readonly NodeFile[],
): readonly PlannedStep[] {
  const files = changed.filter((file) => !isManifest(file));
  const lacksKeys = isEncrypted(run.store.directory) && files.some(isOmitted);
  // keys come first, so that a script that copies from nodes/ fails before it has installed a certificate without its key
  if (lacksKeys) files.sort((a, b) => Number(b.sensitive) - Number(a.sensitive));

  const from = lacksKeys ? ' from the directory of `bootstrap render --out DIR`, because nodes/ lacks the keys' : '';
  const summary = `Copy ${count(files.length, 'certificate file')}${from}`;
  const steps = [step('copy', `Copy these files${from}`, { nodes, files: pathsOf(files), summary })];

  const byOwner = groupByKey(files.filter(({ owner }) => owner !== ROOT).map(({ owner, path }) => [owner, path]));
  const commands = [...byOwner].map(([owner, paths]) => `chown ${owner} ${paths.join(' ')}`);
  if (commands.length) steps.push(step('run', 'Set their owner', { nodes, commands }));
  return steps;
}

const copyManifests = (nodes: readonly string[], manifests: readonly NodeFile[]): PlannedStep =>
  step('copy', 'Copy these manifests; the kubelet restarts their pods', {
    nodes,
    files: pathsOf(manifests),
    summary: `Copy ${count(manifests.length, 'manifest')}`,
  });

const restartKubelet = (nodes: readonly string[]): PlannedStep =>
  step('restart', 'Restart the kubelet; its pods keep running', { nodes, commands: ['systemctl restart kubelet'] });

const restartStaticPod = (pod: MountingPod): PlannedStep =>
  step('restart', `Restart the static pod ${pod.name}, which mounts changed files`, {
    nodes: [pod.node],
    commands: [restartCommandOf(pod)],
  });

/**
 * Waits by the start time, because the old pod has the same digest, and may still be terminating. There is no step for a pod that may lack
 * a mirror pod: on a worker, admission may reject mirror pods outside of kube-system.
 */
function awaitStaticPod(context: PhaseContext, pod: MountingPod): readonly PlannedStep[] {
  const { namespace, name } = runtimeNameOf(pod);
  const isOnWorker = context.run.loaded.cluster.workers.some((worker) => worker.name === pod.node);
  const hasMirrorPod = namespace === 'kube-system' || (!isOnWorker && pod.manifest !== undefined);
  if (pod.mayFinish || !hasMirrorPod) return [];

  const begun = isoSeconds(Date.parse(currentRecord(context.journal).begun));
  const read = `${kubectlOf(context)} get pod ${name} -n ${namespace} -o jsonpath='{..running.startedAt} {..ready}'`;
  // waits until the first container has started after the phase began, and all containers are ready
  const commands = [`until ${read} | awk '$1 > "${begun}" && !/false/' | grep -q true; do sleep 2; done`];
  return [step('wait', `Wait until the new pod ${name} is ready`, { commands, summary: '' })];
}

/**
 * Stops the API server before its etcd member restarts, because it uses only the member of its own node. The wait looks for its process,
 * because a request also fails for other reasons. `--advertise-address` distinguishes that process from the API servers of other clusters,
 * which can run in pods.
 */
function stopApiServer({ node, files }: NodeFiles): readonly PlannedStep[] {
  const manifest = String(files.find(({ path }) => path === API_SERVER_MANIFEST)?.content);
  const processArgument = /--advertise-address=[\w.:]+/.exec(manifest)?.[0] ?? 'kube-apiserver';
  return [
    step('remove', 'Remove this manifest, so that the API server stops before etcd', {
      nodes: [node],
      files: [API_SERVER_MANIFEST],
      summary: 'Remove kube-apiserver.yaml, and wait until the API server has stopped',
    }),
    step('wait', 'Wait until the API server has stopped', {
      nodes: [node],
      commands: [`while grep -qsz '^${processArgument}$' /proc/[0-9]*/cmdline; do sleep 1; done`],
      summary: '',
    }),
  ];
}

/** Queries /readyz, because the mirror pod is not enough: after repeated or reverted steps, a stale one can look like the new pod. */
function awaitApiServer(context: PhaseContext, node: ClusterNode): string {
  const pod = `https:${nameOnNode('kube-apiserver', node.name)}:${securePort(node)}`;
  return `until ${kubectlOf(context)} get --raw /api/v1/namespaces/kube-system/pods/${pod}/proxy/readyz; do sleep 2; done`;
}

/**
 * A command that waits until the pod has the digest of the new manifest, and all its containers are ready. `kubectl wait` would accept the
 * old pod, and fails while the API is down.
 */
function awaitPod(context: PhaseContext, { name: podName, digest = '' }: DesiredPod): string {
  const { namespace, name } = parsePodName(podName);
  const read = `${kubectlOf(context)} get pod ${name} -n ${namespace} -o jsonpath='{..${MANIFEST_DIGEST}} {..ready}'`;
  return `until ${read} | grep -qx '${digest.slice(0, 8)}\\w*\\( true\\)\\+'; do sleep 2; done`;
}

function awaitReload({ run }: PhaseContext, condition: string): readonly PlannedStep[] {
  const seconds = Math.ceil(run.settings.settleMs / 1000);
  const summary = `Wait ${seconds} s, until ${condition}`;
  return seconds ? [step('wait', `Wait until ${condition}`, { commands: [`sleep ${seconds}`], summary })] : [];
}

function renewKubelets(context: PhaseContext, nodes: readonly string[]): readonly PlannedStep[] {
  if (!nodes.length) return [];

  const remove = (text: string, file: string, on: readonly string[]) =>
    step('remove', text, { nodes: on, files: [file], summary: `Remove ${file}` });
  const steps = [
    remove("Remove the kubelet's own certificate if it exists, so that it uses the copied one", KUBELET_OWN, nodes),
  ];

  const requesting = listRequestingKubelets(context).filter(({ node }) => nodes.includes(node));
  for (const [file, on] of groupByKey(requesting.map((each) => [each.file, each.node])))
    steps.push(remove("Remove the kubelet's serving certificate, so that it requests a new one", file, on));
  return [...steps, restartKubelet(nodes)];
}

/** A kubelet without a serving certificate accepts no connection. It may send its request only after the first `apply`. */
function approveServingCertificates(context: PhaseContext, applyFlags: string): readonly PlannedStep[] {
  const nodes = listRequestingKubelets(context).map(({ node }) => node.toLowerCase());
  if (!nodes.length) return [];
  if (!signsRequests(context))
    return [step('manual', "Sign the kubelets' requests for serving certificates with the external CA")];

  const loop = [
    `for node in ${nodes.join(' ')}; do`,
    `  until ${kubectlOf(context)} get --raw /api/v1/nodes/$node/proxy/healthz; do`,
    `    bootstrap apply --objects${applyFlags}`,
    '    sleep 2',
    '  done',
    'done',
  ];
  const text =
    'Repeat that until it has approved a new serving certificate for each kubelet. If a request stays pending, check it and run `kubectl certificate approve NAME`';
  return [step('wait', text, { commands: [loop.join('\n')] })];
}

function updateObjects(context: PhaseContext, applyFlags: string): readonly PlannedStep[] {
  const { journal } = context;
  const publishesCas = journal.subjects.includes('kubernetes') && !changesSigner(journal);
  const text = `${publishesCas ? 'Update cluster-info, and record' : 'Record'} the phase in the API`;
  const steps = [
    step('run', text, {
      commands: [`bootstrap apply --objects${applyFlags}`],
      summary: 'Run `bootstrap apply --objects`',
    }),
  ];

  const isForClients = journal.subjects.some((name) => name === 'kubernetes' || name === 'front-proxy');
  // if this machine can connect to the API, the next run removes only the old CAs, and keeps those that the user has added
  if (isForClients && !journal.hasSeenApi && removesTrust(journal, currentRecord(journal).phase)) {
    const commands = [`${kubectlOf(context)} delete configmap ${AUTHENTICATION} -n kube-system`];
    steps.push(
      step('run', 'Delete this ConfigMap; the API servers create it again, only with the CAs in their files', {
        commands,
        summary: `Delete the ConfigMap kube-system/${AUTHENTICATION}`,
      }),
    );
  }
  return steps;
}

const POOL_STEPS = replaceAdvice({ name: 'NAME' });

const replacePool = (name: string): PlannedStep =>
  step('manual', `Replace the workers of the pool ${name}: ${replaceAdvice({ name })}`);

function updateTrustOfClients(context: PhaseContext): readonly PlannedStep[] {
  const { run, rendered } = context;
  const { objects } = clusterObjects(run.loaded.cluster, rendered.identities, run.loaded.context);
  const workloads = objects
    .filter(({ kind }) => kind === 'Deployment' || kind === 'DaemonSet')
    // CoreDNS restarts last: while kube-proxy restarts on a node, that node still sends DNS queries to the old CoreDNS pods
    .sort((a, b) => Number(isCoreDns(a)) - Number(isCoreDns(b)));
  const commands = workloads.flatMap(({ kind, namespace, name }) =>
    ['restart', 'status'].map(
      (verb) => `${kubectlOf(context)} rollout ${verb} ${kind.toLowerCase()}/${name} -n ${namespace}`,
    ),
  );

  const { need, trust, file } = describeUserKubeconfigs(run);
  return [
    ...(commands.length ? [step('restart', `Restart ${listed(workloads.map(({ name }) => name))}`, { commands })] : []),
    step(
      'manual',
      `Restart your own pods that use the API, and give both CAs to kubelets that the cluster file does not list. For a pool, ${POOL_STEPS}. The next run lists what is left`,
      { summary: 'Restart your pods that use the API, and give both CAs to other workers' },
    ),
    step('manual', `Before you continue, ${need}. ${trust}`, {
      summary: `Add ${file} to users' kubeconfigs and copies of admin.conf, or they stop working in the next phase`,
    }),
  ];
}

function replaceOtherCertificates({ run, journal }: PhaseContext): readonly PlannedStep[] {
  const steps = [
    step(
      'manual',
      `Replace copies of admin.conf, and the kubeconfigs of users with client certificates (\`bootstrap kubeconfig NAME\`; for admins, \`bootstrap kubeconfig NAME --admin\`). Let nodes that the cluster file does not list join again. For a pool, ${POOL_STEPS}`,
      {
        summary:
          "Replace copies of admin.conf and users' client certificates, and let workers outside the cluster file join again",
      },
    ),
  ];
  if (pollingNodes(run.loaded.cluster, journal.subjects).length)
    steps.push(
      step('manual', 'If `bootstrap serve` runs from a copy of serve/, update that copy: it has a new certificate'),
    );
  return steps;
}
