/** Turns the verdicts of `components.ts` into findings, and adds those about load balancer pods, frozen containers and stale mounts. */

import { isTurnedOff } from '../../../machines/node-facts.ts';
import { MANIFESTS } from '../../../render/layout.ts';
import { nameOnNode } from '../../../render/static-pods/static-pod.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { canRebuild, NO_DAMAGE } from '../../etcd/data/verdict.ts';
import { BALANCER_PODS } from '../../pods/containers.ts';
import { endsWithoutError, fatalMessage, lastMessage } from '../../pods/problems.ts';
import { judgePod } from '../../pods/verdict.ts';
import { isReached, type NodeState, type ReachedNode } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';
import type { ComponentStatus, NodeStatus } from './status.ts';

/** The findings of the kubelet and of the static pods that are not the user's. */
export function processFindings(status: NodeStatus, seen: NodeState, observed: ClusterObservation): readonly Finding[] {
  const { components, unreachable, revision } = status;
  // if the node is unreachable, components that could not be checked are not separate problems
  const unhealthy = components.filter(
    ({ state }) => state !== 'ok' && (unreachable === undefined || state === 'failing'),
  );
  // Several missing manifests are reported as one finding.
  const missing = unhealthy.filter(({ cause }) => cause === 'manifest-missing').map(({ component }) => component);
  const separate = unhealthy.filter(({ cause }) => cause !== 'manifest-missing' || missing.length === 1);

  return [
    ...(missing.length > 1 ? [finding('error', 'manifests-missing', { components: missing })] : []),
    ...separate.flatMap((each) => componentFinding(each, seen, observed) ?? []),
    ...(revision.unfinished?.live ? [] : balancerFindings(seen)),
    ...containerFindings(status, seen),
  ];
}

function componentFinding(
  { component, state, cause, detail }: ComponentStatus,
  seen: NodeState,
  observed: ClusterObservation,
): Finding | undefined {
  const { etcd } = observed;
  const subject = { component };
  const members = etcd.kind === 'seen' ? etcd.view.members : [];

  switch (cause) {
    case 'none':
      return undefined;
    case 'crashes':
      return crashFinding(component, detail, seen);
    case 'kubelet-stopped':
      return finding(
        'error',
        cause,
        { detail, isDisabled: isReached(seen) && isTurnedOff(seen.contact.facts) },
        subject,
      );
    case 'etcd-removed':
      return finding('error', cause, undefined, subject);
    case 'etcd-damaged': {
      const source = sourceForRebuild(observed);
      const isEmpty = isReached(seen) && !seen.contact.facts.etcdData.length;
      return finding('error', cause, { detail, source, isEmpty }, subject);
    }
    case 'etcd-blocked':
    case 'etcd-disputed':
      return finding('error', cause, { detail }, subject);
    case 'quota-exceeded':
      return finding('error', cause, { quota: members.find(({ name }) => name === seen.node)?.dbSizeQuota }, subject);
    default: {
      const severity = state === 'starting' || state === 'unknown' ? 'warning' : 'error';
      return finding(severity, cause, { detail: detail || state }, subject);
    }
  }
}

/** A damaged member gets its data from the others if they may have a quorum. Otherwise, the best copy must be restored. */
function sourceForRebuild({ etcd, members: nodes, data = NO_DAMAGE, needsRecovery }: ClusterObservation) {
  const members = etcd.kind === 'seen' ? etcd.view.members : [];
  // slow members still have their data, and may have a quorum
  const isOnlySlow = !needsRecovery && !data.disputed.length && hasSlowMember(etcd);
  if (!isOnlySlow && !canRebuild(data, members, nodes.length)) return 'best-copy';
  return data.damaged.size > 1 ? 'members-for-several' : 'members';
}

function hasSlowMember(etcd: ClusterObservation['etcd']): boolean {
  if (etcd.kind === 'seen') return etcd.view.slowNodes.length > 0;
  return etcd.kind === 'silent' && Boolean(etcd.slow?.size);
}

/** Errors of Go's standard library, of etcd, client-go and kube-vip whose cause is outside of the process, and has a check of its own. */
const FROM_OUTSIDE =
  /no space left on device|read-only file system|address already in use|cannot assign requested address|connection refused|deadline exceeded|leader ?election lost|lost leadership|failed to renew lease/i;

/** Distinguishes crashes by the error that the process has exited with. */
function crashFinding(
  component: string,
  detail: string,
  { logs, machine, pods, startErrors, containers }: NodeState,
): Finding {
  const subject = { component };
  const log = logs.get(component) ?? '';
  const [, port] = /:(\d+): bind: address already in use/.exec(fatalMessage(log)) ?? [];
  const [, process = '', id = ''] = machine.get('listener')?.find(([each]) => each === port) ?? [];
  // If no process listens there now, the conflict is over. Without `ss`, the listeners are unknown, so the log is trusted.
  if (port && (process || !machine.has('listener'))) {
    const evidence = { port: Number(port), process: oneLine(process, 40), id: oneLine(id, 10) };
    return finding('error', 'port-in-use', evidence, subject);
  }

  const [, pod] = [...(pods ?? [])].find(([name]) => name === component) ?? [];
  const terminationReason = pod?.lastTermination?.reason;
  if (terminationReason === 'OOMKilled' || startErrors.get(component)?.startsWith('OOMKilled'))
    return finding('error', 'out-of-memory', { detail }, subject);

  // If the cause was outside of the process, the container only waits for the kubelet to start it again.
  const isWaiting = component !== 'kubelet' && machine.size > 0 && !containers.running.has(component);
  const isFromOutside = endsWithoutError(log) || FROM_OUTSIDE.test(lastMessage(log));
  return finding('error', isWaiting && isFromOutside ? 'back-off' : 'crashes', { detail }, subject);
}

function balancerFindings(seen: NodeState): readonly Finding[] {
  if (!isReached(seen)) return [];

  const installed = BALANCER_PODS.filter((pod) => seen.contact.facts.manifests.includes(`${pod}.yaml`));
  return installed.flatMap((pod) => balancerFinding(pod, seen) ?? []);
}

function balancerFinding(pod: string, seen: ReachedNode): Finding | undefined {
  const { node, runtime, logs, startErrors, containers, contact } = seen;
  const manifest = seen.manifests.find(({ path }) => path === `${MANIFESTS}/${pod}.yaml`);
  const desired = { name: nameOnNode(pod, node), digest: manifest?.digest, containers: manifest?.containers ?? [] };
  const { state, restarts } = judgePod(desired, { runtime, now: contact.facts.clock });
  // If the runtime was not queried, the running processes show whether the pod runs.
  const lacksProcess = !runtime && containers.running.size > 0 && !containers.running.has(pod);
  if (state === 'running' || (state === 'unknown' && !lacksProcess)) return undefined;

  if (state === 'exited' || lacksProcess) {
    const exited = restarts ? `has exited (restarts: ${restarts})` : 'has exited';
    const message = lastMessage(logs.get(pod) ?? '');
    return crashFinding(pod, message ? `${exited}: "${message}"` : exited, seen);
  }

  const subject = { component: pod };
  const error = startErrors.get(pod);
  if (error === undefined)
    return finding('warning', 'starting', { detail: 'the kubelet has not started its pod' }, subject);
  return finding('error', /^\w*Image/.test(error) ? 'image' : 'not-started', { detail: error }, subject);
}

function containerFindings({ components }: NodeStatus, { containers, drift }: NodeState): readonly Finding[] {
  const isOk = (name: string) => components.some(({ component, state }) => component === name && state === 'ok');

  const found: Finding[] = [];
  if (containers.isIdentityDamaged)
    found.push(finding('warning', 'kubelet-identity', undefined, { component: 'kubelet' }));
  for (const component of containers.frozen) found.push(finding('error', 'frozen', undefined, { component }));
  for (const [component, path] of containers.staleMounts) {
    const areFilesMissing = drift.some((each) => each.path.startsWith(`${path}/`));
    const severity = isOk(component) ? 'warning' : 'error';
    found.push(finding(severity, 'stale-mount', { path: oneLine(path), areFilesMissing }, { component }));
  }
  return found;
}
