import { desiredPods, kubeletConfigIn } from '../../../health/pods/desired.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import type { ActivateOptions } from '../../../machines/agent.ts';
import { readNodeScript } from '../../../machines/node-script.ts';
import { activationOptions } from '../../../machines/open-agent.ts';
import { revisionIndex } from '../../../node-files/revision-index.ts';
import { POD_COMPONENTS } from '../../../render/layout.ts';
import { parsePodName } from '../../../render/static-pods/static-pod.ts';
import { startingPods } from '../../../rollout/plan/has-changes.ts';
import { listReplacedPods } from '../../../rollout/plan/pod-restarts.ts';
import { ROLLBACK_TIMEOUT_SECONDS } from '../../../rollout/roll-back-node.ts';
import { changesRuntime, startingImages } from '../../../rollout/runtime.ts';
import {
  buildJournalOptions,
  getShutdownDelaySeconds,
  hasActivationStarted,
  listRestartScopes,
  MIN_READY_MS,
  type RevisionStep,
} from '../../../rollout/step.ts';
import { suggest } from '../../../util/advice.ts';
import { textAt } from '../../../util/json.ts';
import { thisUser } from '../../../util/lock.ts';
import {
  apiUrl,
  hasPassed,
  healthProbes,
  installedManifests,
  kubeletPodsUrl,
  leaseUrl,
  type Probe,
} from './observe.ts';
import type { NodeReport } from './reports.ts';
import { command, probeWords, type Steps, verb } from './scripts.ts';

/**
 * Writes the shell commands with which a delivery script updates one node: stage the files as a revision, activate it, wait for health
 * checks, and commit it or roll it back. Most commands are verbs (subcommands) of templates/node/node.sh.
 */

const responseCheck = (probe: Probe): string => `${probe.component} response ${probeWords(probe)}`;

/** The update of a node to its desired files. */
export interface Update extends Pick<RevisionStep, 'node' | 'plan' | 'hasRollbackTarget' | 'findGuards'> {
  readonly report: NodeReport;
  readonly readySeconds: number;
  /** 0 if the node must not roll back. */
  readonly confirmSeconds: number;
  /** Why the rollback of a revision that an earlier run has activated would endanger the cluster now. */
  readonly rollBackRisks?: readonly string[];
  /** `none` if the node cannot become healthy yet; `as-before` if what has failed before may still fail. */
  readonly checks: 'all' | 'as-before' | 'none';
}

/** The steps of `buildRevisionActions`, as verbs of node.sh. */
export async function updateSteps(packageDir: string, update: Update): Promise<Steps> {
  const { node, plan } = update;
  const delay = getShutdownDelaySeconds(update);
  const confirmSeconds = update.confirmSeconds && update.confirmSeconds + delay;
  // `newest` is a shell function (steps.sh): the number of the revision is only known after it was staged.
  const revision = hasActivationStarted(plan) ? String(plan.unfinished?.revision) : '"$(newest)"';
  const endpoint = textAt(kubeletConfigIn(node.fileSet), 'containerRuntimeEndpoint');
  // `renew-kubelet` restarts the kubelet too
  const kubelet = plan.discardsKubeletCertificate && plan.kubelet === 'restart' ? 'none' : plan.kubelet;
  const options = { kubelet, confirmSeconds, ...(await buildJournalOptions(update)) };
  const activate = (more: Partial<ActivateOptions>) =>
    `${verb('activate')} ${revision} ${command(...activationOptions({ ...options, ...more }))} >/dev/null`;

  const index = revisionIndex(node.fileSet, readNodeScript(packageDir).complete);
  const images = startingImages(update);
  // an image that is missing here may still be pulled by the kubelet, with its own credentials
  const pull = images.length
    ? [`printf '%s\\n' ${command(...images)} | ${command('node', 'pull', endpoint)} >/dev/null || :`]
    : [];
  const runtime = changesRuntime(update) ? [activate({ onlyRuntime: true }), command('check_runtime', endpoint)] : [];
  // If both pods and the kubelet restart, the pods come first, and the kubelet follows in a second activation (`podsFirst`).
  const later = listRestartScopes(update).length > 1;

  const awaitHealth = (seconds: number, withKubelet: boolean) => {
    const { checks, stableSeconds } = healthChecks(update, withKubelet);
    return verb('await-health', node.nodeName, Math.ceil(seconds), stableSeconds, ...checks);
  };
  // The first wait may time out without a failure: the old kubelet may be the reason why the new pods are not ready.
  const podsFirst = later ? [`may_time_out ${awaitHealth(update.readySeconds / 2, false)}`, activate({})] : [];

  return {
    stage: hasActivationStarted(plan) ? [] : [command('stage_revision', index, node.digest, thisUser())],
    activate: [
      ...runtime,
      ...pull,
      activate({ later }),
      ...(plan.discardsKubeletCertificate ? [verb('renew-kubelet')] : []),
    ],
    await_health: update.checks === 'none' ? [] : [...podsFirst, awaitHealth(update.readySeconds, true)],
    commit: [`${verb('commit')} ${revision}`],
    roll_back: rollBackSteps(update, revision),
  };
}

export const awaitRollback = (nodeName: string, probes: readonly Probe[]): string =>
  verb('await-health', nodeName, ROLLBACK_TIMEOUT_SECONDS, 0, ...probes.map(responseCheck));

function rollBackSteps(update: Update, revision: string): readonly string[] {
  const { node, plan } = update;
  const hint = plan.recorded
    ? `its settings have not changed: ${suggest('bootstrap status')} shows what is wrong with ${node.name}`
    : `correct cluster.yaml, run ${suggest('bootstrap render')}, and deliver again`;
  const blame = `blame ${revision}`;
  const [blocker] = update.confirmSeconds ? (update.rollBackRisks ?? []) : ['it has no working revision to return to'];
  if (blocker)
    return [blame, command('echo', `${node.name} was not rolled back, because ${blocker}`), command('advise', hint)];

  const previous = plan.currentRevision ? `revision ${plan.currentRevision}` : 'its previous files';
  const isHealthy = awaitRollback(node.nodeName, passedBefore(update, installedManifests(update.report)));
  return [blame, `undo ${revision} ${command(previous, hint)} ${isHealthy}`];
}

/** The health probes that succeeded in the node's report, before the update. */
const passedBefore = ({ node, report }: Update, manifests?: ReturnType<typeof installedManifests>) =>
  healthProbes(node.fileSet, manifests).filter(({ url }) => hasPassed(report, url));

const COMPONENTS: readonly string[] = POD_COMPONENTS;

/** The arguments of `await-health`. Each check is a text of the form `COMPONENT KIND ARGUMENTS…`. */
function healthChecks(update: Update, withKubelet: boolean) {
  const { node, plan, report } = update;
  const { fileSet } = node;
  const hasCurl = !report.records('no-curl').length;
  const probes = update.checks === 'all' && hasCurl ? healthProbes(fileSet) : passedBefore(update);
  const restartsKubelet = withKubelet && (plan.kubelet !== 'none' || plan.unfinished !== undefined);

  // a worker that could not use the API before may wait for a load balancer, or for its control plane
  const lease = leaseUrl(fileSet);
  const hadApi = [lease, leaseUrl(fileSet, report)].some((url) => hasPassed(report, url));
  const hasApi = hadApi || probes.some(({ component }) => component === 'kube-apiserver');
  // The pods that this update starts. If an earlier run has activated the revision, the plan no longer lists them, so all count.
  const started = desiredPods(fileSet).filter(
    ({ component }) => plan.unfinished !== undefined || startingPods(plan).includes(component),
  );
  const runsAsBefore = (pod: string) =>
    plan.pods.some((each) => each.pod === pod && each.kind === 'restart') && !listReplacedPods(plan).includes(pod);

  // before the RBAC bindings exist, a kubelet denies the request, and caches that denial (see `mirrorPods`)
  const kubeletPods = update.hasRollbackTarget ? kubeletPodsUrl(fileSet) : undefined;
  const whenStarted = kubeletPods ? `started ${kubeletPods}` : 'started';
  const ofPods = started.flatMap(({ component, name: fullName, digest = '-' }) => {
    const { namespace, name } = parsePodName(fullName);
    // Control-plane components and kube-vip have other checks, and their mirror pods can become ready a minute late. So these
    // mirror pods only have to show that the pod has started.
    const hasOtherCheck = COMPONENTS.includes(component) || component === 'kube-vip';
    // in a new cluster, other pods may wait for the pod network
    if (!hasOtherCheck && !update.hasRollbackTarget) return [];
    const url = hasApi && apiUrl(fileSet, PATHS.pods.named(namespace, name));
    const state = namespace === 'kube-system' ? 'ready' : 'optional';
    const mirror = url ? [`${component} mirror ${url} ${digest} ${hasOtherCheck ? whenStarted : state}`] : [];
    return component === 'kube-vip' ? [...mirror, 'kube-vip process kube-vip'] : mirror;
  });

  // A new pod without a health endpoint, or a restarted kubelet, may still crash, so the checks must then pass for a while.
  const mayCrashLater = started.some(({ component }) => !COMPONENTS.includes(component) && !runsAsBefore(component));
  const heartbeat = restartsKubelet && hadApi ? [`kubelet heartbeat ${lease}`] : [];
  return {
    checks: [...(withKubelet ? ['kubelet service'] : []), ...probes.map(responseCheck), ...ofPods, ...heartbeat],
    stableSeconds: restartsKubelet || mayCrashLater ? MIN_READY_MS / 1000 : 0,
  };
}
