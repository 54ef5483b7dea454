/**
 * Whether the components do their work, according to what they leave behind: Leases, conditions, generations, events and logs. `status`,
 * rollouts and the end of a command use these checks. They change nothing, and their requests do not grow with the number of pods.
 */

import { type ApiClient, bodyOf, isSuccess } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { requireFact, toFact } from '../../../util/fact.ts';
import { listAt, textAt } from '../../../util/json.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import { KUBELET_LINES, lastError } from '../../pods/problems.ts';
import { judgeKubelet } from '../../readiness/kubelet.ts';
import type { ClusterState } from '../../state/cluster-state.ts';
import { readLease, readNode } from '../../state/node-objects.ts';
import { findRecordedTestFailures } from '../smoke-test-record.ts';
import { type Candidate, candidatesOn, disabledWork, electionOf } from './candidates.ts';
import { checkGenerations, checkScheduling } from './controllers.ts';
import { exitText, hasJustExited, keepsExiting, reportFindings } from './kubelet.ts';
import { checkLeaders, electionError } from './leaders.ts';
import { authorizerOf, checkAdminRights, checkDefaultBindings, checkRights } from './rights.ts';
import { checkWorkloads, type WorkloadInput } from './workloads.ts';

export interface WorkInput extends WorkloadInput {
  readonly api: ApiClient;
  /** The connected control-plane nodes, whose clients must know their manifests. */
  readonly controlPlane: readonly ManagedNode[];
  readonly state: Pick<ClusterState, 'nodeClients' | 'readMachine'>;
}

/** The schedulers and controller managers of the connected nodes: the candidates in leader elections. */
async function candidatesOf({ controlPlane, state }: WorkInput): Promise<readonly Candidate[]> {
  const found = controlPlane.map((node) => {
    const client = state.nodeClients.get(node.name);
    return client ? candidatesOn(node, client) : [];
  });
  return (await Promise.all(found)).flat();
}

/** Collects the findings of all checks. A check whose API request fails is skipped; `listUnknown` reports such requests. */
async function findingsOf(checks: readonly Promise<readonly Finding[]>[]): Promise<readonly Finding[]> {
  const results = await Promise.all(checks.map((check) => check.catch(ignoreProbeError)));
  return results.flatMap((found) => found ?? []);
}

/** The work of the scheduler, the controllers, kube-proxy, flannel and CoreDNS, as this API server shows it. */
export async function checkClusterWork(input: WorkInput): Promise<readonly Finding[]> {
  const { api, cluster, signal } = input;
  const candidates = await candidatesOf(input);
  const authorizer = authorizerOf(api, signal);

  const found = await findingsOf([
    checkServedVersions(input),
    checkDefaultBindings(api, signal),
    checkAdminRights(authorizer),
    checkRights(authorizer, cluster, candidates),
    checkLeaders(input, authorizer, candidates),
    checkScheduling(input),
    checkGenerations(input, candidates),
    checkWorkloads(input),
    findRecordedTestFailures(api),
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

/**
 * Whether a kubelet is still the same process, reports through the API, and has a Node that is ready.
 * @throws BootstrapError if the node cannot be read
 */
export async function checkKubeletWork(
  { api, state, signal }: Pick<WorkInput, 'api' | 'state' | 'signal'>,
  node: ManagedNode,
): Promise<readonly Finding[]> {
  const { name, agent } = node;
  const [machine, object, lease] = await Promise.all([
    state.readMachine(node),
    toFact(readNode(api, name, { signal })),
    toFact(readLease(api, name, { signal })),
  ]);
  const { kubeletProcess: process, clock } = requireFact(machine).facts;
  const readLog = () => agent.logs('kubelet', KUBELET_LINES);

  if (process && hasJustExited(process)) {
    const evidence = { detail: exitText(process, await readLog()) };
    const isLoop = keepsExiting(process) && process.restarts > 0;
    return [finding('error', isLoop ? 'crashes' : 'starting', evidence, { node: name, component: 'kubelet' })];
  }

  if (!object.isKnown || !object.value) return [];
  const heartbeat = judgeKubelet({ lease, clock });
  const error = heartbeat.kind === 'silent' ? lastError(await readLog()) : '';
  const findings = reportFindings({ object: object.value, heartbeat, error });
  return findings.map((each) => ({ ...each, node: name }));
}

/**
 * Reports those of the given components of a node whose log shows a failing leader election. A standby (a process that is not
 * the leader) with such an error could not take over.
 */
export async function checkStandbys(input: WorkInput, node: string, components: readonly string[]) {
  const standbys = (await candidatesOf(input)).filter(
    (each) => each.node.name === node && components.includes(each.component) && electionOf(each),
  );

  const found = standbys.map(async (candidate) => {
    const error = await electionError(candidate);
    const on = { node, component: candidate.component };
    return error ? [finding('error', 'cannot-lead', { why: `"${error}"`, isFromLog: true }, on)] : [];
  });
  return (await Promise.all(found)).flat();
}
