/**
 * Checks the leader elections of kube-controller-manager and kube-scheduler. Each runs on all control-plane nodes, but only the process
 * that holds a Lease in the API works. It renews the Lease every few seconds; the others, the standbys, take it over when it expires.
 */

import type { ApiClient } from '../../../clients/api-client.ts';
import { type Lease, PATHS } from '../../../kubernetes/api/objects.ts';
import { groupByKey, oneLine } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { factsRequest } from '../../connect/managed-node.ts';
import { lastMessage } from '../../pods/problems.ts';
import { type ClusterState, readLeaseHolderClock } from '../../state/cluster-state.ts';
import { readLease } from '../../state/node-objects.ts';
import { type Candidate, type Election, electionOf, userOf } from './candidates.ts';
import { type Authorizer, actionOf } from './rights.ts';

interface LeaderInput {
  readonly api: Pick<ApiClient, 'get'>;
  readonly state: Pick<ClusterState, 'readMachine'>;
  readonly signal: AbortSignal;
}

/** Milliseconds that a standby may need to take over a Lease that has expired. */
const ELECTION_MS = scaled(10_000);

/** A Lease that expires within this time is not worth deleting. */
const SOON_MS = 120_000;

/** The pause between two attempts to acquire or renew a Lease varies, up to 2.2 retry periods. */
const MAX_RETRY_PERIODS = 2.5;

/** Milliseconds since the last renewal; NaN if there is no Lease, or it was never renewed. */
const ageOf = (lease: Lease | undefined, now: number): number => now - Date.parse(lease?.spec?.renewTime ?? '');

/**
 * Whether a leader renews this Lease, or has so recently that an election can still be in progress.
 * @param now the time on the machine of the Lease's holder
 */
export function isCurrent(lease: Lease | undefined, { durationMs }: Election, now: number): boolean {
  const age = ageOf(lease, now);
  const hasConfiguredDuration = (lease?.spec?.leaseDurationSeconds ?? 0) * 1000 <= durationMs;
  return hasConfiguredDuration && age > -ELECTION_MS && age < durationMs + ELECTION_MS;
}

/**
 * Whether each component has a leader, and whether its other processes could become one.
 * @throws ProbeError
 */
export async function checkLeaders(
  input: LeaderInput,
  findDenial: Authorizer,
  candidates: readonly Candidate[],
): Promise<readonly Finding[]> {
  const found = contestsOf(candidates).map((contest) => checkContest(input, findDenial, contest));
  return (await Promise.all(found)).flat();
}

/** The processes of one component that compete for the same Lease. */
interface Contest {
  readonly competitors: readonly Candidate[];
  /** The settings of the competitor with the longest lease duration. */
  readonly election: Election;
  /** Other processes of the component use a different Lease, or none. That happens while this setting is rolled out. */
  readonly hasOutsiders: boolean;
}

/** Groups the processes by their Lease. Processes that run without an election are left out. */
function contestsOf(candidates: readonly Candidate[]): readonly Contest[] {
  const withLeaseKeys = candidates.flatMap((candidate) => {
    const election = electionOf(candidate);
    if (!election) return [];
    return [[`${candidate.component} ${election.namespace}/${election.name}`, { candidate, election }] as const];
  });

  return [...groupByKey(withLeaseKeys).values()].flatMap((group) => {
    const [longest] = group.toSorted((a, b) => b.election.durationMs - a.election.durationMs);
    if (!longest) return [];

    const competitors = group.map(({ candidate }) => candidate);
    const hasOutsiders = candidates.some(
      (each) => each.component === longest.candidate.component && !competitors.includes(each),
    );
    return [{ competitors, election: longest.election, hasOutsiders }];
  });
}

async function checkContest(
  input: LeaderInput,
  findDenial: Authorizer,
  { competitors, election, hasOutsiders }: Contest,
): Promise<readonly Finding[]> {
  const { name, namespace } = election;
  const [lease, denial] = await Promise.all([
    readLease(input.api, name, { namespace, signal: input.signal }),
    deniedUpdate(findDenial, competitors, election),
  ]);

  // Can these processes acquire the Lease at all?
  const lacksNamespace = !lease && !(await input.api.get(PATHS.namespaces.named(namespace), input));
  const why = lacksNamespace ? `the namespace ${namespace} of its Lease does not exist` : denial;
  const cannotLead = why
    ? competitors.map(({ node, component }) => finding('error', 'cannot-lead', { why }, { node: node.name, component }))
    : [];
  // One of the other processes may lead, so this Lease does not show that the leader is missing.
  if (why && hasOutsiders) return cannotLead;

  // Does a leader renew it? The holder writes its own time into the Lease, so only its clock shows the age.
  const nodes = competitors.map(({ node }) => node);
  const holderNow = await readLeaseHolderClock(input.state, nodes, lease);
  if (holderNow !== undefined && isCurrent(lease, election, holderNow)) return cannotLead;

  if (await awaitRenewal(input, election, lease)) return cannotLead;
  return [...cannotLead, await missingLeaderFinding(competitors, election, lease, holderNow)];
}

/** Why these processes may not update their Lease; '' if they may, or their user is unknown. */
async function deniedUpdate(findDenial: Authorizer, candidates: readonly Candidate[], { namespace, name }: Election) {
  const [user] = candidates.flatMap((each) => userOf(each) ?? []);
  if (!user) return '';

  const right = { user, verb: 'update', resource: 'coordination.k8s.io/leases', namespace, name };
  const isDenied = (await findDenial(right)) !== undefined;
  return isDenied ? `the user ${user} may not ${actionOf(right)}` : '';
}

/** Watches a Lease for the time between two renewals, and returns whether it was renewed. This needs no clock of a node. */
async function awaitRenewal(input: LeaderInput, election: Election, lease: Lease | undefined): Promise<boolean> {
  const checkRenewal = async () => {
    const latest = await readLease(input.api, election.name, {
      namespace: election.namespace,
      signal: input.signal,
      readAgain: true,
    });
    return checkResult(latest?.spec?.renewTime === lease?.spec?.renewTime ? ['a renewal'] : []);
  };
  const seconds = scaled(Math.min(10, (MAX_RETRY_PERIODS * election.retryMs) / 1000));
  const pending = await waitFor(checkRenewal, { seconds, signal: input.signal });
  return !pending.length;
}

/**
 * Describes a Lease that is not renewed: its last holder, how long it still blocks the others, and why a healthy standby does not take it.
 * @param holderNow the time on the machine of the Lease's holder; undefined if it is unknown
 */
async function missingLeaderFinding(
  candidates: readonly Candidate[],
  election: Election,
  lease: Lease | undefined,
  holderNow: number | undefined,
): Promise<Finding> {
  const health = await Promise.all(candidates.map(({ client, component }) => client.health(component)));
  const standby = candidates.find((_, i) => health[i]?.ok);

  const { holderIdentity = '', leaseDurationSeconds = 0 } = lease?.spec ?? {};
  // Standbys count from the moment at which they saw the last change, so a renewal time in the future does not extend the Lease.
  const elapsedMs = Math.max(0, ageOf(lease, holderNow ?? Date.now()) || 0);
  const leftMs = leaseDurationSeconds * 1000 - elapsedMs;
  const isHeld = holderIdentity !== '' && leftMs > 0;
  const evidence = {
    namespace: election.namespace,
    name: election.name,
    holder: lease && oneLine(holderIdentity, 100),
    isHolderUnreachable: holderIdentity !== '' && holderNow === undefined,
    heldForMs: isHeld && leaseDurationSeconds * 1000 > election.durationMs ? leftMs : undefined,
    isExpiring: isHeld && leftMs < SOON_MS,
    standby: standby?.node.name,
    error: standby ? await electionError(standby) : '',
  };
  return finding('error', 'leader-missing', evidence, { component: candidates[0]?.component });
}

/** client-go logs each failed attempt, and nothing while another process leads. */
const ELECTION_ERROR = /^E\d{4} .* leaderelection\.go:/;

/** The error of a process's last attempt to read or acquire its Lease; '' if that has not failed, or its log cannot be read. */
export async function electionError(candidate: Candidate): Promise<string> {
  const { node, component } = candidate;
  const [log] = await node.agent.containerLogs(component, { lines: 30 }).catch(() => []);
  const line = log?.lines.findLast(({ text }) => ELECTION_ERROR.test(text));
  if (!line) return '';

  const facts = await node.agent.facts(factsRequest(node)).catch(() => undefined);
  if (!facts) return '';

  const pauseMs = MAX_RETRY_PERIODS * (electionOf(candidate)?.retryMs ?? 0);
  const isOfLastAttempt = facts.clock - Date.parse(line.time) < pauseMs;
  return isOfLastAttempt ? lastMessage(line.text) : '';
}
