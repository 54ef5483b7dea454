/** Runs `templates/node/preflight.sh` on a machine. `health/preflight` judges its report. */

import type { HostPort } from '../kubernetes/values/addresses.ts';
import { type Records, runScript, type ScriptOptions } from './node-script.ts';
import type { Transport } from './transport.ts';

export interface PreflightQuestions {
  /** The container runtime socket, as configured in the kubelet. */
  readonly criSocket: string;
  /** A host name that the machine must resolve; undefined = none. */
  readonly name: string | undefined;
  /** Ports that its pods will use. */
  readonly ports: readonly number[];
  /** Addresses of other nodes that it must be able to connect to. */
  readonly peers: readonly HostPort[];
  /** The future etcd data directory; undefined if the node has no etcd member. */
  readonly etcdDataDir: string | undefined;
  /** The address of a Service, to which a node with kube-proxy needs a route. */
  readonly service?: string | undefined;
}

/** The report of a machine. */
export interface MachineReport {
  readonly node: string;
  /** The fields of its lines by their first word (`templates/node/preflight.sh`). */
  readonly lines: Records;
  /** How far its clock is ahead of this machine's, and the maximum error, in milliseconds. */
  readonly skew: number;
  readonly uncertainty: number;
}

/**
 * Changes nothing on the machine.
 * @throws BootstrapError if it does not respond
 */
export async function inspectMachine(
  transport: Transport,
  { criSocket, name, ports, peers, etcdDataDir }: PreflightQuestions,
  options: ScriptOptions,
): Promise<MachineReport> {
  const args = [socketPath(criSocket), name ?? '', ports.join(' '), peerList(peers), etcdDataDir ?? ''];
  const sentAt = Date.now();
  const lines = await runScript(transport, options, { name: 'preflight.sh', verb: 'look', args, seconds: 60 });

  // the script reads the clock first, so the reading is close to the time at which the request was sent
  const [seconds, nanoseconds] = lines.get('clock')?.[0] ?? [];
  const clock = Number(seconds) * 1000 + Number(nanoseconds) / 1e6;
  return { node: transport.node, lines, skew: clock - sentAt, uncertainty: Date.now() - sentAt };
}

const socketPath = (endpoint: string): string => endpoint.replace(/^unix:\/\//, '');
const peerList = (peers: readonly HostPort[]): string => peers.map(({ host, port }) => `${host}@${port}`).join(' ');

/**
 * Repeats the checks that apply to a node of a running cluster.
 * @param verb `diagnose` runs only the slow ones, which are needed to find the cause of a problem
 * @throws BootstrapError if it does not respond
 */
export function recheckMachine(
  transport: Transport,
  verb: 'recheck' | 'diagnose',
  { criSocket, name = '', peers, etcdDataDir = '', service = '' }: PreflightQuestions,
  options: ScriptOptions,
): Promise<Records> {
  const args = [socketPath(criSocket)];
  if (verb === 'recheck') args.push(name, peerList(peers), etcdDataDir, service);
  return runScript(transport, options, { name: 'preflight.sh', verb, args, seconds: 60 });
}
