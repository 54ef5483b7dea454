/** Tests connections from a node, for the network checks of `health/checks/network`. */

import { oneLine } from '../util/text.ts';
import { runScript, type ScriptOptions } from './node-script.ts';
import type { Transport } from './transport.ts';

/** An address that a node connects to. */
export interface ProbeTarget {
  readonly protocol: 'tcp' | 'udp';
  readonly address: string;
  readonly port: number;
  /** Sent once connected; without it, the probe succeeds if packets arrive there. */
  readonly request?: Buffer;
  /**
   * Tests whether large packets arrive, with a large HTTP request instead of `request`. Only the error `ONLY_SMALL` shows that
   * they do not; ignore other errors.
   */
  readonly isLarge?: boolean;
}

/** A small request got its response, but a large one did not. */
export const ONLY_SMALL = 'only small packets';

/** The response, empty without a request; or why there is none. */
export type ProbeOutcome = { readonly response: Buffer } | { readonly error: string };

export type ProbeResult = ProbeOutcome & {
  /** The UID of the pod whose network namespace was used; undefined if the node itself has connected. */
  readonly pod?: string;
  /** If the pod got no response: the same probe from the node itself. */
  readonly fromNode?: ProbeOutcome;
};

/**
 * Connects to these targets in parallel, from a pod of the node if possible (`templates/node/probe.sh`). It changes nothing there.
 * @param pods UIDs of the preferred pods
 * @returns a result for each target; undefined if the node has no bash, which opens the connections
 * @throws BootstrapError if the node is unreachable
 */
export async function probeFrom(
  transport: Transport,
  targets: readonly ProbeTarget[],
  options: ScriptOptions,
  pods: readonly string[] = [],
): Promise<readonly ProbeResult[] | undefined> {
  const args = [pods.join(','), ...targets.map(targetArgument)];
  const records = await runScript(transport, options, { name: 'probe.sh', verb: 'probe', args, seconds: 60 });
  if (records.has('no-bash')) return undefined;

  const pod = records.get('pod')?.[0]?.[0];
  // the line with the result of a target begins with its index
  return targets.map((_, i) => {
    const [outcome = 'no result', fromNode] = records.get(String(i))?.[0] ?? [];
    return {
      ...outcomeOf(outcome),
      ...(pod && { pod }),
      ...(fromNode !== undefined && { fromNode: outcomeOf(fromNode) }),
    };
  });
}

/** The path with which bash connects, then `=` and the request, or `+` for a large one. */
function targetArgument({ protocol, address, port, request, isLarge }: ProbeTarget): string {
  let argument = `/dev/${protocol}/${address}/${port}`;
  if (request) argument += `=${[...request].map(escapeByte).join('')}`;
  if (isLarge) argument += '+';
  return argument;
}

const escapeByte = (byte: number): string => `\\x${byte.toString(16).padStart(2, '0')}`;

const HEX_BYTES = /^( ?[0-9a-f]{2})* ?$/;

function outcomeOf(text: string): ProbeOutcome {
  if (HEX_BYTES.test(text)) return { response: Buffer.from(text.replaceAll(' ', ''), 'hex') };

  // `bash: line 1: /dev/tcp/10.96.0.1/443: No route to host`
  const reason = oneLine(text.replace(/^.*: /, ''));
  return { error: reason.replace(/^[A-Z](?=[a-z])/, (first) => first.toLowerCase()) };
}
