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

/** Milliseconds after the duration of a Lease within which a standby has taken it. */
const ELECTION_MS = scaled(10_000);

/** A Lease that expires within this time is not worth deleting. */
const SOON_MS = 120_000;

/** The pause between two attempts to acquire or renew a Lease varies, up to 2.2 retry periods. */
const MAX_RETRY_PERIODS = 2.5;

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
  // The processes that compete for the same Lease are checked together, with the longest duration that one of them uses.
  const elections = candidates.flatMap((candidate) => {
    const election = electionOf(candidate);
    const key = `${candidate.component} ${election?.namespace}/${election?.name}`;
    return election ? [[key, { candidate, election }] as const] : [];
  });

  const found = [...groupByKey(elections).values()].map(async (members): Promise<readonly Finding[]> => {
    const [longest] = members.toSorted((a, b) => b.election.durationMs - a.election.durationMs);
    if (!longest) return [];
    const { election } = longest;
    const competitors = members.map(({ candidate }) => candidate);

    const { name, namespace } = election;
    const [lease, denied] = await Promise.all([
      readLease(input.api, name, { namespace, signal: input.signal }),
      deniedUpdate(findDenial, competitors, election),
    ]);
    const lacksNamespace = !lease && !(await input.api.get(PATHS.namespaces.named(namespace), input));
    const why = lacksNamespace ? `the namespace ${namespace} of its Lease does not exist` : denied;
    const cannotLead = why
      ? competitors.map(({ node, component }) =>
          finding('error', 'cannot-lead', { why }, { node: node.name, component }),
        )
      : [];

    // while the name of the Lease changes, a process with the other Lease may lead
    const isOtherLeaseInUse = candidates.some(
      (each) => each.component === longest.candidate.component && !competitors.includes(each),
    );
    if (why && isOtherLeaseInUse) return cannotLead;

    const nodes = competitors.map(({ node }) => node);
    const clock = await readLeaseHolderClock(input.state, nodes, lease);
    if (clock !== undefined && isCurrent(lease, election, clock)) return cannotLead;
    return [...cannotLead, ...(await missingLeaderFindings(input, competitors, election, { lease, clock }))];
  });
  return (await Promise.all(found)).flat();
}

/** Why these processes may not update their Lease; '' if they may, or their user is unknown. */
async function deniedUpdate(findDenial: Authorizer, candidates: readonly Candidate[], { namespace, name }: Election) {
  const [user] = candidates.flatMap((each) => userOf(each) ?? []);
  if (!user) return '';

  const right = { user, verb: 'update', resource: 'coordination.k8s.io/leases', namespace, name };
  const isDenied = (await findDenial(right)) !== undefined;
  return isDenied ? `the user ${user} may not ${actionOf(right)}` : '';
}

/** Reports a missing leader, unless the Lease is renewed while it is watched. Its age is no proof: the holder's clock may be unknown. */
async function missingLeaderFindings(
  input: LeaderInput,
  candidates: readonly Candidate[],
  election: Election,
  { lease, clock }: { readonly lease: Lease | undefined; readonly clock: number | undefined },
): Promise<readonly Finding[]> {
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
  if (!pending.length) return [];

  const health = await Promise.all(candidates.map(({ client, component }) => client.health(component)));
  const standby = candidates.find((_, i) => health[i]?.ok);

  const { holderIdentity = '', leaseDurationSeconds = 0 } = lease?.spec ?? {};
  // standbys count from the time at which they saw the last change, whatever time the Lease has
  const elapsedMs = Math.max(0, ageOf(lease, clock ?? Date.now()) || 0);
  const leftMs = leaseDurationSeconds * 1000 - elapsedMs;
  const isHeld = holderIdentity !== '' && leftMs > 0;
  const evidence = {
    namespace: election.namespace,
    name: election.name,
    holder: lease && oneLine(holderIdentity, 100),
    isHolderUnreachable: holderIdentity !== '' && clock === undefined,
    heldForMs: isHeld && leaseDurationSeconds * 1000 > election.durationMs ? leftMs : undefined,
    isExpiring: isHeld && leftMs < SOON_MS,
    standby: standby?.node.name,
    error: standby ? await electionError(standby) : '',
  };
  return [finding('error', 'leader-missing', evidence, { component: candidates[0]?.component })];
}

/** client-go logs each failed attempt, and nothing while another process leads. */
const ELECTION_ERROR = /^E\d{4} .* leaderelection\.go:/;

/** The error of its last attempt to read or acquire its Lease; '' if that has not failed, or its log cannot be read. */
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
