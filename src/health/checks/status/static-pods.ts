/**
 * The findings of `status` about the user's static pods, and about mirror pods: the copies of static pods that kubelets create in the
 * API.
 */

import { listPodsOn, type ReadingApi } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isMirrorPod, namespaceOf, type Pod } from '../../../kubernetes/api/objects.ts';
import { POD_COMPONENTS } from '../../../render/layout.ts';
import { nameOnNode, parsePodName, podNameOf } from '../../../render/static-pods/static-pod.ts';
import { onNode, suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import { digestIn } from '../../pods/manifest.ts';
import { mirrorPodOf } from '../../pods/mirror-pod.ts';
import type { DeclaredPod, ObservedPods } from '../../pods/observe.ts';
import { mirrorRejection, REJECTION_LINES } from '../../pods/rejections.ts';
import { comparePods, type DesiredPods, type PodProblem, type PodRow } from '../../pods/state.ts';
import { mirrorState, READINESS_MS } from '../../pods/verdict.ts';
import { isReached, type NodeState } from '../../state/node-state.ts';

/** Adds the mirror pods of the control plane that the API server rejects. Only the kubelet's log shows that. */
export async function withRejectedMirrors(state: NodeState, machines: readonly ManagedNode[]): Promise<NodeState> {
  const { node, pods } = state;
  const machine = machines.find(({ name }) => name === node);
  if (!machine || !pods || !isReached(state)) return state;

  const { manifests } = state.contact.facts;
  const installed = POD_COMPONENTS.filter((component) => manifests.includes(`${component}.yaml`));
  const missing = installed.filter((component) => !pods.has(component) || pods.get(component)?.isMissingInApi);
  if (!missing.length) return state;

  const log = await machine.agent.logs('kubelet', REJECTION_LINES).catch(() => '');
  const errors = missing.map((component) => [component, mirrorRejection(log, nameOnNode(component, node))] as const);
  return { ...state, rejectedMirrors: new Map(errors.filter(([, message]) => message)) };
}

/** @param pod without the node name */
export async function rejectedMirrorFinding(
  api: ReadingApi | undefined,
  node: string,
  pod: string,
  message: string,
): Promise<Finding> {
  const { namespace } = parsePodName(pod);
  // the messages of the LimitRanger do not name the object
  const isAboutLimits = /usage per (?:Container|Pod)|limit to request ratio|\.resources\.requests/.test(message);
  const path = `/api/v1/namespaces/${namespace}/limitranges`;
  const ranges = isAboutLimits ? await api?.list(path).catch(ignoreProbeError) : undefined;
  const limitRanges = (ranges ?? []).map((range) => oneLine(nameOf(range), 253));
  return finding('warning', 'mirror-rejected', { pod, namespace, message, limitRanges }, { node });
}

/** The pods of the cluster file that their kubelets were given, but do not run, or that have no mirror pod. */
export async function staticPodFindings(
  desired: DesiredPods,
  seen: ObservedPods,
  api: ReadingApi | undefined,
): Promise<readonly Finding[]> {
  const { rows, problems } = comparePods(desired, seen);
  const findings: Finding[] = [];
  for (const row of rows.filter(({ declared }) => declared && !declared.isStopped)) {
    const { node, pod } = row;
    const own = problems.filter((each) => each.node === node && each.component === pod);
    findings.push(...own.flatMap((problem) => downFinding(row, problem) ?? []));
    if (!own.some(({ code }) => code === 'no-mirror')) continue;

    const log = seen.nodes.find((each) => each.node === node)?.logs.get('kubelet') ?? '';
    const message = mirrorRejection(log, nameOnNode(pod, node));
    if (message) findings.push(await rejectedMirrorFinding(api, node, pod, message));
  }
  return findings;
}

function downFinding({ node, pod, declared, run }: PodRow, { code, message, hint }: PodProblem): Finding | undefined {
  // A pod whose file is not applied is reported with the revision of its node, so only pods by URL count here. And only if they
  // do not run: this copy of the cluster directory may just lack `serve/`.
  const isUnpublished = code === 'not-applied' && declared?.via === 'http' && run.state === 'absent';
  // A pod that runs the desired manifest is fine, even if it differs from `serve/` here: another copy has then published it.
  const isOlder = code === 'older' && digestIn(run.pod?.annotations) !== declared?.digest;
  if (code !== 'not-running' && !isOlder && !isUnpublished) return undefined;

  const severity = code === 'not-running' && !run.isYoung ? 'error' : 'warning';
  return finding(severity, 'static-pod-down', { pod, message, hint }, { node });
}

/** Judges the pods of the cluster file by their mirror pods. Nodes whose pods cannot be listed are left out. */
export async function staticPodFindingsThroughApi(
  api: ReadingApi,
  declared: readonly DeclaredPod[],
  signal: AbortSignal,
): Promise<readonly Finding[]> {
  const started = declared.filter(({ isStopped }) => !isStopped);
  const found = await mapConcurrent([...new Set(started.map(({ node }) => node))], async (node) => {
    const pods = await listPodsOn(api, node, signal).catch(ignoreProbeError);
    if (!pods) return [];

    const mirrors = new Map(pods.filter(isMirrorPod).map((pod) => [podNameOf(namespaceOf(pod), nameOf(pod)), pod]));
    const hint = `${suggest(`bootstrap pods list --node ${node}`)} shows more over SSH, and \`journalctl -u kubelet\` ${onNode(node)}`;
    return started
      .filter((each) => each.node === node)
      .flatMap(({ podName: pod }) => {
        const message = mirrorProblemText(mirrors.get(nameOnNode(pod, node)));
        return message ? [finding('warning', 'static-pod-down', { pod, message, hint }, { node })] : [];
      });
  });
  return found.flat();
}

function mirrorProblemText(pod: Pod | undefined): string | undefined {
  if (!pod)
    return 'has no mirror pod: it does not run, or the API server rejects that pod, as PodSecurity does outside of kube-system';

  const mirror = mirrorPodOf(pod);
  // with a volume that cannot be mounted, or an init container that fails, a pod is starting forever
  const age = Date.now() - Date.parse(pod.metadata?.creationTimestamp ?? '');
  const isStuck = mirror.phase === 'Pending' && age > READINESS_MS;
  if (!isStuck && ['running', 'starting'].includes(mirrorState(mirror))) return undefined;

  const reason = [mirror.waitingReason ?? mirror.phase, mirror.waitingMessage].filter(Boolean).join(': ');
  return `does not run: "${oneLine(reason, 400)}"`;
}
