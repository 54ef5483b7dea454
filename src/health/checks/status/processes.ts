import { isTurnedOff } from '../../../machines/node-facts.ts';
import { MANIFESTS } from '../../../render/layout.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { canRebuild, NO_DAMAGE } from '../../etcd/data/verdict.ts';
import { BALANCER_PODS } from '../../pods/containers.ts';
import { nameOnNode } from '../../pods/manifest.ts';
import { endsWithoutError, fatalMessage, lastMessage } from '../../pods/problems.ts';
import { judgePod } from '../../pods/verdict.ts';
import { isReached, type NodeState } from '../../state/node-state.ts';
import type { ClusterObservation } from './observe.ts';
import type { ComponentStatus, NodeStatus } from './status.ts';

/** The findings of the kubelet and of the static pods that are not the user's. */
export function processFindings(status: NodeStatus, seen: NodeState, observed: ClusterObservation): readonly Finding[] {
  const { components, unreachable, revision } = status;
  // if the node is unreachable, components that could not be checked are not separate problems
  const unhealthy = components.filter(
    ({ state }) => state !== 'ok' && (unreachable === undefined || state === 'failing'),
  );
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
  { etcd, members: nodes, data = NO_DAMAGE, needsRecovery }: ClusterObservation,
): Finding | undefined {
  const on = { component };
  const members = etcd.kind === 'seen' ? etcd.view.members : [];
  switch (cause) {
    case 'none':
      return undefined;
    case 'crashes':
      return crashFinding(component, detail, seen);
    case 'kubelet-stopped':
      return finding('error', cause, { detail, isDisabled: isReached(seen) && isTurnedOff(seen.contact.facts) }, on);
    case 'etcd-removed':
      return finding('error', cause, undefined, on);
    case 'etcd-damaged': {
      const fromMembers = data.damaged.size > 1 ? 'members-for-several' : 'members';
      // slow members still have their data, and may have a quorum
      const isOnlySlow = !needsRecovery && !data.disputed.length && hasSlowMember(etcd);
      const source = isOnlySlow || canRebuild(data, members, nodes.length) ? fromMembers : 'best-copy';
      const isEmpty = isReached(seen) && !seen.contact.facts.etcdData.length;
      return finding('error', cause, { detail, source, isEmpty }, on);
    }
    case 'etcd-blocked':
    case 'etcd-disputed':
      return finding('error', cause, { detail }, on);
    case 'quota-exceeded':
      return finding('error', cause, { quota: members.find(({ name }) => name === seen.node)?.dbSizeQuota }, on);
    default:
      return finding(
        state === 'starting' || state === 'unknown' ? 'warning' : 'error',
        cause,
        { detail: detail || state },
        on,
      );
  }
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
  const on = { component };
  const log = logs.get(component) ?? '';
  const [, port] = /:(\d+): bind: address already in use/.exec(fatalMessage(log)) ?? [];
  const [, process = '', id = ''] = machine.get('listener')?.find(([each]) => each === port) ?? [];
  // without `ss`, there are no listeners at all
  if (port && (process || !machine.has('listener')))
    return finding(
      'error',
      'port-in-use',
      { port: Number(port), process: oneLine(process, 40), id: oneLine(id, 10) },
      on,
    );

  const ending = [...(pods ?? [])].find(([name]) => name === component)?.[1].lastTermination?.reason;
  if (ending === 'OOMKilled' || startErrors.get(component)?.startsWith('OOMKilled'))
    return finding('error', 'out-of-memory', { detail }, on);

  const isWaiting = component !== 'kubelet' && machine.size > 0 && !containers.running.has(component);
  const isFromOutside = endsWithoutError(log) || FROM_OUTSIDE.test(lastMessage(log));
  return finding('error', isWaiting && isFromOutside ? 'back-off' : 'crashes', { detail }, on);
}

function balancerFindings(seen: NodeState): readonly Finding[] {
  if (!isReached(seen)) return [];

  const { node, runtime, logs, startErrors, containers, contact } = seen;
  return BALANCER_PODS.filter((pod) => contact.facts.manifests.includes(`${pod}.yaml`)).flatMap((pod) => {
    const on = { component: pod };
    const manifest = seen.manifests.find(({ path }) => path === `${MANIFESTS}/${pod}.yaml`);
    const wanted = { name: nameOnNode(pod, node), digest: manifest?.digest, containers: manifest?.containers ?? [] };
    const { state, restarts } = judgePod(wanted, { runtime, now: contact.facts.clock });
    const lacksProcess = !runtime && containers.running.size > 0 && !containers.running.has(pod);
    if (state === 'running' || (state === 'unknown' && !lacksProcess)) return [];
    const error = startErrors.get(pod);
    const message = lastMessage(logs.get(pod) ?? '');
    if (state === 'exited' || lacksProcess)
      return [
        crashFinding(
          pod,
          `has exited${restarts ? ` (restarts: ${restarts})` : ''}${message && `: "${message}"`}`,
          seen,
        ),
      ];
    if (error !== undefined)
      return [finding('error', /^\w*Image/.test(error) ? 'image' : 'not-started', { detail: error }, on)];
    return [finding('warning', 'starting', { detail: 'the kubelet has not started its pod' }, on)];
  });
}

function containerFindings({ components }: NodeStatus, { containers, drift }: NodeState): readonly Finding[] {
  const isOk = (name: string) => components.some(({ component, state }) => component === name && state === 'ok');
  return [
    ...(containers.isIdentityDamaged
      ? [finding('warning', 'kubelet-identity', undefined, { component: 'kubelet' })]
      : []),
    ...[...containers.frozen].map((component) => finding('error', 'frozen', undefined, { component })),
    ...[...containers.staleMounts].map(([component, path]) => {
      const areFilesMissing = drift.some((each) => each.path.startsWith(`${path}/`));
      return finding(
        isOk(component) ? 'warning' : 'error',
        'stale-mount',
        { path: oneLine(path), areFilesMissing },
        { component },
      );
    }),
  ];
}
