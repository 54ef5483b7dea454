/** Queries each etcd member for its status. `quorum.ts` combines these reports, and decides on them. */

import type { CallOptions } from '../../clients/api-client.ts';
import {
  type EndpointStatus,
  type EtcdAlarm,
  type EtcdMember,
  endpointStatus,
  etcdAlarms,
  etcdMembers,
  etcdRead,
} from '../../clients/etcd-client.ts';
import type { HttpClient } from '../../clients/https-client.ts';
import { failureIn, ignoreProbeError, ProbeError, seenIn } from '../../clients/probe-error.ts';
import { BootstrapError, isTimeout } from '../../util/errors.ts';
import type { EtcdProbeDepth, NodeClient } from '../connect/node-client.ts';

/** The observed state of the etcd member of one node. */
export interface MemberReport {
  readonly node: string;
  /** The name of the member (--name). */
  readonly member: string;
  /** Undefined if it did not respond. */
  readonly status: EndpointStatus | undefined;
  /** The members that it reports; undefined if it did not. */
  readonly members: readonly EtcdMember[] | undefined;
  readonly alarms: readonly EtcdAlarm[];
  /** Whether a read through the quorum succeeded. */
  readonly serves: boolean;
  /** No process listens at its client URL. After any other error, the member may still be running. */
  readonly isDead: boolean;
  readonly problem: string | undefined;
  /** `problem` is a timeout: of a request to the member, or of the connection to its node. */
  readonly timedOut: boolean;
}

/** A member that could not be queried, for example because its node is unreachable. */
export function unreachableMember(node: string, problem: string, member = node, timedOut = false): MemberReport {
  return {
    node,
    member,
    status: undefined,
    members: undefined,
    alarms: [],
    serves: false,
    isDead: false,
    problem,
    timedOut,
  };
}

interface ReportOptions extends CallOptions {
  /** The name of the member; default: the node's name. */
  readonly member?: string;
  /**
   * Checks on the node itself whether a process listens on the port (`listens`), because a forwarded port does not show it.
   * Without it, a member behind a forwarded port never counts as dead.
   */
  readonly listens?: () => Promise<boolean | undefined>;
}

/**
 * Collects everything that decisions about the quorum need. Takes up to twice the timeout of a call.
 * @throws only the signal's reason
 */
export async function etcdReport(
  node: string,
  etcd: HttpClient,
  { member = node, listens, ...options }: ReportOptions = {},
): Promise<MemberReport> {
  let status: EndpointStatus;
  try {
    status = await endpointStatus(etcd, options);
  } catch (error) {
    const silent = unreachableMember(node, seenIn(error), member, isTimeout(error));
    return { ...silent, isDead: await isSurelyDead(error, listens) };
  }

  // The leader ID 0 means that there is no leader. A request to the quorum would then only time out.
  const hasLeader = status.leaderId !== '0';
  // a learner does not serve reads through the quorum
  const mayServe = hasLeader && !status.isLearner;
  const [readFailure, members, alarms] = await Promise.all([
    mayServe ? etcdRead(etcd, options).then(() => undefined, failureIn) : undefined,
    readMemberList(etcd, hasLeader, options).catch(ignoreProbeError),
    hasLeader ? readAlarms(etcd, status, options) : alarmsIn(status),
  ]);

  const problem = hasLeader ? readFailure?.seen : 'it has no leader';
  const timedOut = readFailure?.problem === 'timeout';
  return {
    node,
    member,
    status,
    members,
    alarms,
    serves: mayServe && readFailure === undefined,
    isDead: false,
    problem,
    timedOut,
  };
}

/** The list of the quorum if possible, otherwise the member's own copy. */
function readMemberList(etcd: HttpClient, hasLeader: boolean, options: CallOptions) {
  const readLocal = () => etcdMembers(etcd, 'local', options);
  if (!hasLeader) return readLocal().catch(() => undefined);
  // `seenIn` describes a failed request, and rethrows any other error.
  return etcdMembers(etcd, 'linearizable', options).catch((error) => (seenIn(error) ? readLocal() : undefined));
}

async function readAlarms(
  etcd: HttpClient,
  status: EndpointStatus,
  options: CallOptions,
): Promise<readonly EtcdAlarm[]> {
  // members list alarms in their errors, so without errors there are no alarms
  if (!status.errors.length) return [];
  // If the request fails, the alarms are parsed from the status. `seenIn` rethrows errors that are not failed requests.
  return etcdAlarms(etcd, options).catch((error) => (seenIn(error) ? alarmsIn(status) : []));
}

/**
 * A refused connection shows that no process listens. A forwarded connection is closed (`hung-up`) for other reasons too, so the
 * node is asked then.
 */
async function isSurelyDead(error: unknown, listens: ReportOptions['listens']): Promise<boolean> {
  if (!(error instanceof ProbeError)) return false;
  if (error.problem === 'refused') return true;
  return error.problem === 'hung-up' && (await listens?.()) === false;
}

/** Parses the errors of a status, such as `memberID:10276657743932975437 alarm:NOSPACE`. The ID 0 stands for all members. */
function alarmsIn(status: EndpointStatus): readonly EtcdAlarm[] {
  return status.errors.flatMap((text) => {
    const [, memberId = '0', alarm] = /(?:memberID:(\d+) +)?alarm:(\w+)/.exec(text) ?? [];
    return alarm ? [{ memberId, alarm }] : [];
  });
}

/**
 * The state of the etcd members of all nodes. Members on other machines, such as that of a removed node, are queried
 * through one of the nodes.
 */
export async function etcdReports(
  nodes: readonly string[],
  nodeClients: ReadonlyMap<string, NodeClient>,
  how: EtcdProbeDepth,
): Promise<readonly MemberReport[]> {
  const reports = await Promise.all(
    nodes.map(
      async (node) => (await nodeClients.get(node)?.etcd(how)) ?? unreachableMember(node, 'its node cannot be reached'),
    ),
  );

  // The member list comes from a member with a quorum if possible. `others` are the members in it that belong to none of
  // `nodes`.
  const source = reports.find(({ serves }) => serves) ?? reports.find(({ members }) => members?.length);
  const hasReport = ({ id, name }: EtcdMember) =>
    reports.some(({ status, member }) => (status ? status.memberId === id : member === name));
  // A member without a name has never started, so it cannot be queried.
  const others = source?.members?.filter((member) => member.name !== '' && !hasReport(member));
  if (!source || !others?.length) return reports;

  const through = nodeClients.get(source.node);
  const ofOthers = await Promise.all(others.map((member) => reportThrough(through, member)));
  return [...reports, ...ofOthers];
}

async function reportThrough(through: NodeClient | undefined, { name, clientUrls }: EtcdMember): Promise<MemberReport> {
  try {
    const etcd = await through?.etcdClient(clientUrls[0] ?? '');
    return etcd ? await etcdReport(name, etcd) : unreachableMember(name, 'was not checked');
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return unreachableMember(name, error.message, name, error.timedOut);
  }
}
