import { type ApiClient, bodyOf, isSuccess } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { nameOf } from '../../kubernetes/manifest.ts';
import { type Lease, PATHS } from '../../kubernetes/objects.ts';
import { listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { type Finding, finding } from '../causes/table.ts';
import { factsRequest, type ManagedNode } from '../managed-node.ts';
import { nameOnNode } from '../manifest.ts';
import { leasePath, type NodeClient } from '../node-client.ts';
import { mirrorPods } from '../pods/mirror-pod.ts';
import { fatalMessage, KUBELET_LINES, lastError } from '../pods/problems.ts';
import { type Candidate, candidatesOn, disabledWork, type Elected, electionOf } from './candidates.ts';
import { checkGenerations, checkScheduling, idleControllers, leaderQueues } from './controllers.ts';
import {
  exitText,
  hasJustExited,
  isRenewed,
  keepsExiting,
  reportFindings,
  silenceOf,
  TWO_RENEWALS_MS,
} from './kubelet.ts';
import { checkLeaders, electionError, readLease } from './leaders.ts';
import { authorizerOf, checkAdminRights, checkDefaultBindings, checkRights } from './rights.ts';
import { checkAdmission, checkWorkloads, type WorkloadInput } from './workloads.ts';

/**
 * Whether the components do their work, according to what they leave behind: Leases, conditions, generations, events and logs. `status`,
 * rollouts and the end of a command use these checks. They change nothing, and their requests do not grow with the number of pods.
 */

export interface WorkInput extends WorkloadInput {
  readonly api: ApiClient;
  /** The connected control-plane nodes, whose clients must know their manifests. */
  readonly controlPlane: readonly ManagedNode[];
  readonly nodeClients: ReadonlyMap<string, NodeClient>;
}

async function candidatesOf({ controlPlane, nodeClients }: WorkInput): Promise<readonly Candidate[]> {
  const found = controlPlane.map((node) => {
    const client = nodeClients.get(node.name);
    return client ? candidatesOn(node, client) : [];
  });
  return (await Promise.all(found)).flat();
}

/** A check that the API does not answer finds nothing: the checks of the API servers report that. */
const findingsOf = async (checks: readonly Promise<readonly Finding[]>[]): Promise<readonly Finding[]> =>
  (await Promise.all(checks.map((check) => check.catch(ignoreProbeError)))).flatMap((found) => found ?? []);

/** The work of the scheduler, the controllers, kube-proxy, flannel and CoreDNS, as this API server shows it. */
export async function checkClusterWork(input: WorkInput): Promise<readonly Finding[]> {
  const { api, cluster, signal } = input;
  const candidates = await candidatesOf(input);
  const denial = authorizerOf(api, signal);
  const found = await findingsOf([
    checkServedVersions(input),
    checkDefaultBindings(api, signal),
    checkAdminRights(denial),
    checkRights(denial, cluster, candidates),
    checkLeaders(input, denial, candidates),
    checkScheduling(input),
    checkGenerations(input, candidates),
    checkWorkloads(input),
  ]);
  return [...found, ...candidates.flatMap(disabledWork)];
}

/** The scheduler and the controllers start only when they can list the objects of these versions. */
const NEEDED_VERSIONS = ['apps/v1', 'coordination.k8s.io/v1', 'discovery.k8s.io/v1', 'policy/v1', 'storage.k8s.io/v1'];

async function checkServedVersions({ api, signal }: WorkInput): Promise<readonly Finding[]> {
  const answer = await api.request('GET', '/apis', { signal });
  const groups = isSuccess(answer) ? listAt(bodyOf(answer), 'groups') : [];
  const served = groups.flatMap((group) => listAt(group, 'versions')).map((each) => textAt(each, 'groupVersion'));
  const versions = NEEDED_VERSIONS.filter((version) => !served.includes(version));
  return served.length && versions.length ? [finding('error', 'api-not-served', { versions })] : [];
}

/** For an API server with new settings: whether it admits the pods of the cluster itself. */
export const checkPodAdmission = (input: WorkInput) => findingsOf([checkAdmission(input)]);

/**
 * Whether a kubelet is still the same process, reports through the API, and has a Node that is ready.
 * @param isApiNew its API server has restarted: the kubelet must have renewed its Lease since then
 * @throws BootstrapError if the node cannot be read
 */
export async function checkKubeletWork(
  { api, signal }: Pick<WorkInput, 'api' | 'signal'>,
  node: ManagedNode,
  isApiNew = false,
): Promise<readonly Finding[]> {
  const { name, agent } = node;
  const server = nameOnNode('kube-apiserver', name);
  const [{ kubeletProcess: process, clock }, object, lease, mirrors] = await Promise.all([
    agent.facts(factsRequest(node)),
    api.get(PATHS.nodes.named(name.toLowerCase()), { signal }).catch(ignoreProbeError),
    api.get(leasePath(name), { signal }).catch(ignoreProbeError),
    isApiNew ? mirrorPods(api, [server], { node: name, pods: [] }, { signal }).catch(ignoreProbeError) : undefined,
  ]);
  const readLog = () => agent.logs('kubelet', KUBELET_LINES);
  if (process && hasJustExited(process)) {
    const evidence = { detail: exitText(process, await readLog()) };
    const isLoop = keepsExiting(process) && process.restarts > 0;
    return [finding('error', isLoop ? 'crashes' : 'starting', evidence, { node: name, component: 'kubelet' })];
  }
  if (!object) return [];
  const started = mirrors?.get(server)?.startedAt ?? '';
  const isUnheard = Date.parse(lease?.spec?.renewTime ?? '') < Date.parse(started);
  const silenceMs = silenceOf(lease, clock);
  const error = silenceMs !== undefined || isUnheard ? lastError(await readLog()) : '';
  const unheard = isUnheard ? [finding('error', 'kubelet-silent', { ageMs: undefined, error })] : [];
  const isRenewing = isRenewed(lease, clock);
  const report = reportFindings({ object, silenceMs: isUnheard ? undefined : silenceMs, isRenewing, error });
  return [...unheard, ...report].map((each) => ({ ...each, node: name }));
}

/** The Nodes whose kubelets have missed two renewals of their Lease, sooner than their conditions show it. Also those of other tools. */
export async function silentNodes({ api, signal }: Pick<WorkInput, 'api' | 'signal'>): Promise<ReadonlySet<string>> {
  const leases = (await api.list(PATHS.leases.in('kube-node-lease'), { signal }).catch(ignoreProbeError)) ?? [];
  const timeOf = ({ spec }: Lease) => Date.parse(spec?.renewTime ?? '');
  const newest = Math.max(...leases.map(timeOf));
  return new Set(leases.filter((lease) => newest - timeOf(lease) > TWO_RENEWALS_MS).map(nameOf));
}

/** Whether these new processes of a node fail to read their Leases, for whatever reason. */
export async function checkStandbys(input: WorkInput, node: string, components: readonly string[]) {
  const own = (await candidatesOf(input)).filter(
    (each) => each.node.name === node && components.includes(each.component) && electionOf(each),
  );
  const found = own.map(async (candidate) => {
    const error = await electionError(candidate);
    const on = { node, component: candidate.component };
    return error ? [finding('error', 'cannot-lead', { why: `"${error}"`, isFromLog: true }, on)] : [];
  });
  return (await Promise.all(found)).flat();
}

/** Whether a controller manager leads, and has controllers that have never worked. */
export async function hasIdleControllers(input: WorkInput): Promise<boolean> {
  const queues = await leaderQueues(await candidatesOf(input));
  return Boolean(queues?.size) && (await idleControllers(input, queues)).length > 0;
}

/**
 * For a component whose processes have all restarted. Some settings take effect only in a leader, so one must be seen at work.
 * @returns a check, whose `text` is what has not been seen yet, or '' once it has; and the duration of the Lease
 */
export function newLeaderCheck(component: Elected) {
  const renewals = new Set<string | undefined>();
  let leaseSeconds = 0;
  return async (input: WorkInput) => {
    const candidates = (await candidatesOf(input)).filter((each) => each.component === component);
    const [election] = candidates.flatMap((each) => electionOf(each) ?? []);
    const lease = election && (await readLease(input, election).catch(ignoreProbeError));
    renewals.add(lease?.spec?.holderIdentity ? lease.spec.renewTime : undefined);
    const queues = await leaderQueues(candidates);
    const isLed = !election || (renewals.size > 1 && Boolean(lease?.spec?.holderIdentity));
    const idle = await idleControllers(input, queues);
    leaseSeconds = Math.max(leaseSeconds, lease?.spec?.leaseDurationSeconds ?? 0);
    if (isLed && !idle.length) return { component, text: '', leaseSeconds };
    const logs = await Promise.all(
      candidates.map(({ node }) => node.agent.logs(component, 5, 'fatal').catch(() => '')),
    );
    const error = logs.map(fatalMessage).find(Boolean);
    const what =
      isLed && queues?.size ? `its leader does not run the ${listed(idle)} controller` : 'no leader works yet';
    return { component, text: error ? `${what}; a process has exited: "${error}"` : what, leaseSeconds };
  };
}
