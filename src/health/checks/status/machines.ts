/** The findings of `status` about the machine of a node. `machine` is the node's report: lines of values, looked up by their keyword. */

import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isReady } from '../../../kubernetes/api/objects.ts';
import { sameAddress } from '../../../kubernetes/values/addresses.ts';
import { startsAtBoot } from '../../../machines/node-facts.ts';
import type { Records } from '../../../machines/node-script.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { advertiseAddress } from '../../../render/view/common.ts';
import { oneLine } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { hasRunningContainer } from '../../pods/verdict.ts';
import { brokenRequirements } from '../../preflight/checks.ts';
import type { ReachedNode } from '../../state/node-state.ts';
import { diskFindings } from './disks.ts';
import { addressesOf, flannelFindings } from './flannel.ts';
import type { ClusterObservation } from './observe.ts';
import type { NodeStatus } from './status.ts';

/** What Kubernetes needs of a machine: its container runtime, disks, address and kernel settings. */
export function machineFindings(
  status: NodeStatus,
  seen: ReachedNode,
  observed: ClusterObservation,
  desired: NodeFiles | undefined,
): readonly Finding[] {
  return [
    ...runtimeFindings(seen),
    ...bootFindings(status, seen),
    ...diskFindings(seen, desired),
    ...settingFindings(seen, observed),
  ];
}

/** The systemd unit of the container runtime; undefined if it has none that is known. */
function runtimeUnit(machine: Records) {
  const fields = machine.get('runtime-unit')?.[0] ?? [];
  const [unit = '', load = '', active = '', enabled = ''] = fields.map((each) => oneLine(each, 40));
  // a masked or disabled unit was turned off on purpose
  const off = (['masked', 'disabled'] as const).find((state) => state === load || state === enabled);
  return load === 'loaded' || load === 'masked' ? { unit, off, active } : undefined;
}

/** A runtime that has restarted without its data knows none of the processes that still run. */
function hasLostContainers({ runtime, machine, containers }: ReachedNode): boolean {
  const knowsNone = runtime?.source === 'crictl' && !runtime.problem && !runtime.pods.some(hasRunningContainer);
  return machine.has('runtime-lost') || (knowsNone && containers.running.size > 1);
}

/** How gRPC and Go report timeouts. Any other error of crictl does not show that the runtime hangs. */
const IS_TIMEOUT = /deadline ?exceeded|timed out|i\/o timeout/i;

function runtimeFindings(seen: ReachedNode): readonly Finding[] {
  if (hasLostContainers(seen)) return [finding('error', 'runtime-lost', undefined)];

  const { runtime, machine } = seen;
  const service = runtimeUnit(machine);
  const why = runtime?.problem;
  const isStopped = service !== undefined && service.active !== 'active' && runtime?.source !== 'crictl';
  if (why === undefined && !isStopped) return [];

  if (service && !service.off && ['inactive', 'failed'].includes(service.active))
    return [finding('error', 'runtime-stopped', { unit: service.unit, state: service.active })];
  if (service?.active === 'active' && why !== undefined && (runtime?.timedOut || IS_TIMEOUT.test(why)))
    return [finding('error', 'runtime-hangs', { unit: service.unit, why })];

  return [runtimeFailure(machine, why)];
}

/**
 * A runtime that `apply` cannot simply start or restart.
 * @param why the error of crictl
 */
function runtimeFailure(machine: Records, why: string | undefined): Finding {
  const service = runtimeUnit(machine);
  const unit = service?.unit ?? (/\bcrio\b/.test(why ?? '') ? 'crio' : 'containerd');
  const unitState = service?.off ? `${service.active} and ${service.off}` : service?.active;
  const logLine = machine.get('runtime-error')?.[0]?.[0] ?? '';
  const logged = oneLine(logLine.replace(/^time=\S+ level=\S+ msg=/, ''), 400);

  return finding('error', 'runtime-fails', {
    unit,
    ...(logged && { logged }),
    why: why ?? `${unit}.service is ${unitState}`,
    ...(service?.off && { state: service.off }),
  });
}

function bootFindings({ components }: NodeStatus, { contact }: ReachedNode): readonly Finding[] {
  const { kubelet } = contact.facts;
  const isRunning = components.some(({ component, state }) => component === 'kubelet' && state === 'ok');
  return isRunning && !startsAtBoot(kubelet)
    ? [finding('warning', 'not-at-boot', { state: kubelet.enabled }, { component: 'kubelet' })]
    : [];
}

function settingFindings(seen: ReachedNode, observed: ClusterObservation): readonly Finding[] {
  const { machine } = seen;
  const { cluster } = observed;
  const node = cluster && allNodes(cluster).find(({ name }) => name === seen.node);
  if (!node || !machine.size) return [];

  const address = advertiseAddress(node);
  const found = [
    ...addressFindings(machine, address),
    ...brokenRequirements(cluster, node, machine),
    ...adjustForCilium(forwardingFindings(seen, cluster), seen, observed),
    ...flannelFindings(seen, observed),
  ];
  if (lacksServiceRoute(machine, observed))
    found.push(finding('warning', 'no-service-route', { range: cluster.networking.serviceSubnets[0] ?? '', address }));
  return found;
}

function addressFindings(machine: Records, address: string): readonly Finding[] {
  const actual = addressesOf(machine);
  const [first] = actual;
  if (!first || actual.some((each) => sameAddress(each.address, address))) return [];

  const others = actual.filter(({ device }) => device === first.device).map((each) => each.address);
  return [finding('warning', 'address-missing', { address, others })];
}

/**
 * Cilium's agent enables IP forwarding when it starts. So with Cilium, the findings about disabled forwarding are kept only if
 * the agent is known to run. If it has not started yet, that is reported instead.
 */
function adjustForCilium(
  forwarding: readonly Finding[],
  { node, machine }: ReachedNode,
  { cluster, podNetwork }: ClusterObservation,
): readonly Finding[] {
  if (cluster?.networking.plugin !== 'cilium' || !forwarding.length) return forwarding;

  const name = node.toLowerCase();
  const isNodeReady = podNetwork?.objects?.some((each) => nameOf(each) === name && isReady(each));
  const isReported = podNetwork?.findings.some((each) => each.cause === 'cilium-agent' && each.node === name);
  if (!isNodeReady || isReported) return [];

  // just after a reboot, the API still shows the previous agent as ready
  const hasStarted = addressesOf(machine).some(({ device }) => device === 'cilium_host');
  return hasStarted ? forwarding : [finding('error', 'cilium-agent', { why: '', isStarting: true, pod: '' })];
}

function forwardingFindings({ machine, contact }: ReachedNode, cluster: Cluster): readonly Finding[] {
  if (contact.facts.kubelet.active !== 'active') return [];

  // the kubelet's unit sets both for flannel (templates/kubelet/20-bootstrap.conf.hbs)
  const isSetByKubelet = cluster.networking.plugin === 'flannel' && cluster.controlPlaneNodes.length > 0;
  const disabled: ('ip_forward' | 'br_netfilter')[] = [];
  if (machine.get('forward')?.[0]?.[0] === '0') disabled.push('ip_forward');
  // An empty first value means that the module exists, but is not loaded.
  if (isSetByKubelet && machine.get('no-bridge-filter')?.[0]?.[0] === '') disabled.push('br_netfilter');
  return disabled.map((setting) => finding('warning', 'forwarding-off', { setting, isSetByKubelet }));
}

/** Machines without internet access may have been set up without a default route, so only a difference between nodes counts. */
function lacksServiceRoute(machine: Records, { nodes }: ClusterObservation): boolean {
  const routeOf = (records: Records) => records.get('service-route')?.[0]?.[0];
  return routeOf(machine) === 'no' && nodes.some((other) => routeOf(other.machine) === 'yes');
}
