/**
 * The instructions that a rotation without SSH (see next-phase.ts) prints: the commands with which the user installs
 * the current phase.
 */

import { join } from 'node:path';
import { s3Of } from '../../../config/cluster.ts';
import type { PhaseChanges } from '../../../directory/phase-changes.ts';
import { AUTHENTICATION } from '../../../health/certificates/held.ts';
import { DELIVERY } from '../../../output/files/nodes-directory.ts';
import { changesSigner, currentRecord, isRollback, removesTrust } from '../../../pki/rotation/journal.ts';
import { isEncrypted } from '../../../pki/store.ts';
import { clusterObjects } from '../../../render/cluster/cluster-objects.ts';
import { isCoreDns } from '../../../render/cluster/object.ts';
import { type MountingPod, restartCommandOf, runtimeNameOf } from '../../../render/static-pods/mounting-pods.ts';
import { replaceAdvice } from '../../../rules/pools.ts';
import { suggest, suggestLine } from '../../../util/advice.ts';
import { readAsset } from '../../../util/assets.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { groupByKey, isoSeconds, listed } from '../../../util/text.ts';
import type { PhaseContext } from '../context.ts';
import { pollingNodes } from '../pod-server.ts';
import { knownPools } from '../pools.ts';
import { listRequestingKubelets, signsRequests } from '../serving-certificates.ts';
import { listAffectedPods } from '../static-pods.ts';
import { describeUserKubeconfigs } from '../user-kubeconfigs.ts';

/** One thing that the user does to deliver a phase. */
export interface DeliveryStep {
  /** `manual` has no command, because it depends on the user's environment. */
  readonly action: 'deliver' | 'restart' | 'wait' | 'run' | 'manual';
  readonly text: string;
  /** Where it is done; empty for the machine with the cluster directory. */
  readonly nodes: readonly string[];
  /** For `deliver`: the nodes that get their files. */
  readonly targets: readonly string[];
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
  targets: [],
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
  const controlPlaneNames = run.config.cluster.controlPlaneNodes.map(({ name }) => name);
  const pods = listAffectedPods(context, () => changes);
  const changed = changes.filter((each) => each.changed.length).map(({ fileSet }) => fileSet.node);
  const workers = changed.filter((name) => !controlPlaneNames.includes(name));
  const needsKubeletRenewal = journal.subjects.includes('kubernetes') && changesSigner(journal);
  const isFirstPhase = currentRecord(journal).phase === 'trust' && !isRollback(journal);

  const steps: PlannedStep[] = [];
  const keepKeys = isEncrypted(run.store.directory) ? 'Back up etcd, and commit pki/' : 'Back up etcd and pki/';
  if (isFirstPhase) steps.push(step('manual', `${keepKeys}: the new keys exist only in this cluster directory`));
  if (s3Of(run.config.cluster))
    steps.push(
      step('manual', 'Store a copy of pki/ with your backups: without SSH, the copy in the bucket is not updated'),
    );

  steps.push(...deliverTo(context, controlPlaneNames), ...deliverTo(context, workers));
  steps.push(...pods.flatMap((pod) => [restartStaticPod(pod), ...awaitStaticPod(context, pod)]));
  // before the controller-managers have reloaded the key, a kubelet would get its new certificate from the previous CA
  if (needsKubeletRenewal)
    steps.push(...awaitReload(context, 'every controller-manager signs with the new key'), ...renewServing(context));

  steps.push(...updateObjects(context, applyFlags));
  if (needsKubeletRenewal) steps.push(...approveServingCertificates(context, applyFlags));
  else steps.push(...awaitReload(context, 'all processes have reloaded their files'));

  if (isFirstPhase && journal.subjects.includes('kubernetes')) steps.push(...updateTrustOfClients(context));
  if (needsKubeletRenewal) steps.push(...replaceOtherCertificates(context));
  if (isFirstPhase || needsKubeletRenewal) steps.push(...knownPools(context).map(replacePool));
  return steps;
}

const kubectlOf = ({ run: { workspace } }: PhaseContext): string =>
  `kubectl --kubeconfig ${shellQuoted(workspace.show(join(workspace.dir, 'super-admin.conf')))}`;

/**
 * The version of zx that this release was tested with. The script gets the keys, and root on the nodes, so it must not run
 * with whatever version is the newest.
 */
function testedZx(packageDir: string): string {
  const { devDependencies } = JSON.parse(String(readAsset(join(packageDir, 'package.json'))));
  return devDependencies.zx;
}

function deliverTo({ run: { workspace } }: PhaseContext, targets: readonly string[]): readonly PlannedStep[] {
  const script = shellQuoted(workspace.show(join(workspace.dir, 'nodes', DELIVERY, 'deliver.mjs')));
  const dir = workspace.show(workspace.dir) === '.' ? '' : ` --dir ${shellQuoted(workspace.show(workspace.dir))}`;
  const commands = [
    `npx zx@${testedZx(workspace.packageDir)} ${script} --via 'ssh root@{}' files ${targets.join(' ')}${dir}`,
  ];
  return targets.length
    ? [step('deliver', `Run a delivery script for ${listed(targets, 7)}`, { targets, commands })]
    : [];
}

const restartStaticPod = (pod: MountingPod): PlannedStep =>
  step('restart', `Restart the static pod ${pod.name}, which mounts changed files`, {
    nodes: [pod.node],
    commands: [restartCommandOf(pod)],
  });

/**
 * The step that waits for a restarted static pod. It checks the start time, because the old pod has the same digest, and
 * may still be terminating. There is no such step for a pod that may exit, or may have no mirror pod in the API: on a
 * worker, admission may reject mirror pods outside of kube-system.
 */
function awaitStaticPod(context: PhaseContext, pod: MountingPod): readonly PlannedStep[] {
  const { namespace, name } = runtimeNameOf(pod);
  const isOnWorker = context.run.config.cluster.workers.some((worker) => worker.name === pod.node);
  const hasMirrorPod = namespace === 'kube-system' || (!isOnWorker && pod.manifest !== undefined);
  if (pod.mayFinish || !hasMirrorPod) return [];

  const begun = isoSeconds(Date.parse(currentRecord(context.journal).begun));
  const read = `${kubectlOf(context)} get pod ${name} -n ${namespace} -o jsonpath='{..running.startedAt} {..ready}'`;
  // waits until the first container has started after the phase began, and all containers are ready
  const commands = [`until ${read} | awk '$1 > "${begun}" && !/false/' | grep -q true; do sleep 2; done`];
  return [step('wait', `Wait until the new pod ${name} is ready`, { commands, summary: '' })];
}

function awaitReload({ run }: PhaseContext, condition: string): readonly PlannedStep[] {
  const seconds = Math.ceil(run.settings.settleMs / 1000);
  const summary = `Wait ${seconds} s, until ${condition}`;
  return seconds ? [step('wait', `Wait until ${condition}`, { commands: [`sleep ${seconds}`], summary })] : [];
}

function renewServing(context: PhaseContext): readonly PlannedStep[] {
  const byFile = groupByKey(listRequestingKubelets(context).map(({ file, node }) => [file, node]));
  return [...byFile].map(([file, nodes]) =>
    step('restart', 'Restart the kubelet without its serving certificate, so that it requests a new one', {
      nodes,
      commands: [`rm -f ${shellQuoted(file)}`, 'systemctl restart kubelet'],
    }),
  );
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
    `    ${suggestLine(`bootstrap apply --objects${applyFlags}`)}`,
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
      commands: [suggestLine(`bootstrap apply --objects${applyFlags}`)],
      summary: `Run ${suggest('bootstrap apply --objects')}`,
    }),
  ];

  const isForClients = journal.subjects.some((name) => name === 'kubernetes' || name === 'front-proxy');
  // the user must delete the ConfigMap only if this machine cannot connect to the API. Otherwise the next run removes just
  // the old CAs from it, and keeps those that the user has added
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
  const { objects } = clusterObjects(run.config.cluster, rendered.identities, run.config.context);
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
      `Replace copies of admin.conf, and the kubeconfigs of users with client certificates (${suggest('bootstrap kubeconfig NAME')}; for admins, ${suggest('bootstrap kubeconfig NAME --admin')}). Let nodes that the cluster file does not list join again. For a pool, ${POOL_STEPS}`,
      {
        summary:
          "Replace copies of admin.conf and users' client certificates, and let workers outside the cluster file join again",
      },
    ),
  ];
  if (pollingNodes(run.config.cluster, journal.subjects).length)
    steps.push(
      step(
        'manual',
        `If ${suggest('bootstrap serve')} runs from a copy of serve/, update that copy: it has a new certificate`,
      ),
    );
  return steps;
}
