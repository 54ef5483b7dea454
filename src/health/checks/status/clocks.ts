/** Compares the clocks of the nodes with this machine's. A node judges certificates by its own clock. */

import { BACKDATED_MS } from '../../../pki/x509/x509.ts';
import { timeInWords } from '../../../util/text.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { CLOCK_WARNING_MS } from '../../preflight/hardware.ts';
import type { NodeState } from '../../state/node-state.ts';
import type { ClockSkew, NodeStatus } from './status.ts';

/**
 * The difference between the node's clock and this machine's. The node's clock was read at some time between sending and
 * receiving, so the middle is the best estimate, with an error of up to half the round trip.
 */
export function clockSkew({ contact }: NodeState): ClockSkew | undefined {
  if (contact.kind !== 'reached') return undefined;

  const { sent, received } = contact.clock;
  // `+ 0` turns -0, which rounding can produce and JSON does not have, into 0
  const milliseconds = Math.round(contact.facts.clock - (sent + received) / 2) + 0;
  const uncertainty = Math.ceil(Math.abs(received - sent) / 2);
  const isOff = Math.abs(milliseconds) - uncertainty > CLOCK_WARNING_MS;
  return { milliseconds, uncertainty, isOff };
}

/**
 * The time on a node, by which its processes judge certificates.
 * @param now by this machine's clock, which is used unless the node's is certainly different
 */
export function clockOf(nodes: readonly NodeState[], name: string | undefined, now: number): number {
  const node = nodes.find((each) => each.node === name);
  const skew = node && clockSkew(node);
  return skew?.isOff ? now + skew.milliseconds : now;
}

/** Smaller differences and uncertainties are not shown. */
const MIN_SHOWN_SKEW_MS = 50;
const MIN_SHOWN_UNCERTAINTY_MS = 100;

/** `1.4 s ahead (± 0.2 s)`, `3 s behind this machine's`. */
export function skewInWords({ milliseconds, uncertainty }: ClockSkew, whose?: string): string {
  const isPrecise = uncertainty < MIN_SHOWN_UNCERTAINTY_MS;
  if (Math.abs(milliseconds) < MIN_SHOWN_SKEW_MS && isPrecise && whose === undefined) return 'right';

  const behind = whose === undefined ? 'behind' : `behind ${whose}`;
  const ahead = whose === undefined ? 'ahead' : `ahead of ${whose}`;
  const words = `${timeInWords(milliseconds)} ${milliseconds < 0 ? behind : ahead}`;
  return isPrecise ? words : `${words} (± ${timeInWords(uncertainty)})`;
}

/** Clocks that are certainly wrong. If all nodes differ from this machine by the same amount, this machine's clock is blamed. */
export function clockFindings(nodes: readonly NodeStatus[]): readonly Finding[] {
  const clocks = nodes.flatMap(({ node, clock }) => (clock ? [{ node, clock }] : []));
  const off = clocks.filter(({ clock }) => clock.isOff);
  const first = off[0];
  if (!first) return [];

  const skews = off.map(({ clock }) => clock.milliseconds);
  const spread = Math.max(...skews) - Math.min(...skews);
  const slack = 2 * Math.max(...off.map(({ clock }) => clock.uncertainty));
  const areAllOff = off.length > 1 && off.length === clocks.length;
  const doNodesAgree = spread - slack <= CLOCK_WARNING_MS;
  if (areAllOff && doNodesAgree) {
    const skew = { ...first.clock, milliseconds: -first.clock.milliseconds };
    return [finding('warning', 'local-clock', { skew: skewInWords(skew, 'those of all nodes') })];
  }

  return off.map(({ node, clock }) => {
    // New certificates are backdated. With a larger skew than that, they may be rejected as not valid yet.
    const severity = Math.abs(clock.milliseconds) - clock.uncertainty > BACKDATED_MS ? 'error' : 'warning';
    return finding(severity, 'clock', { skew: skewInWords(clock, "this machine's") }, { node });
  });
}
