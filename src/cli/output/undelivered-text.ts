import type { Undelivered } from '../../pki/records/undelivered.ts';
import { DAY_MS } from '../../util/time-units.ts';
import { describeUrgent, HOW_TO_DELIVER, isUrgent, undeliveredText } from '../../workflows/certs/undelivered.ts';
import type { Io } from '../io.ts';

/** Reports undelivered certificates: they were renewed in the cluster directory, but nodes may still use the previous ones. */

export const undeliveredData = (undelivered: readonly Undelivered[]) =>
  undelivered.map(({ node, notAfter, state, certificates }) => ({
    node,
    notAfter: new Date(notAfter).toISOString(),
    state,
    certificates,
  }));

/** Warns if installed certificates expire soon, also with --quiet. */
export function warnOfUndelivered(io: Io, undelivered: readonly Undelivered[]): void {
  const text = describeUrgent(undelivered);
  if (text) io.warn(text);
}

/** Like {@link warnOfUndelivered}, but also reports certificates that have time left. */
export function reportRenewal(io: Io, undelivered: readonly Undelivered[]): void {
  // the normal text result already lists the next steps; quiet and data output do not
  const steps = io.quiet || io.isData ? HOW_TO_DELIVER : [];
  if (undelivered.some(isUrgent)) {
    warnOfUndelivered(io, undelivered);
    return;
  }

  // If the previous certificates are less than a day old, they expire at about the same time as the renewed ones, so nothing is
  // reported.
  const older = undelivered.filter(({ notBefore }) => notBefore < Date.now() - DAY_MS);
  if (older.length) io.err([`${undeliveredText(older)}, if these machines exist`, ...steps].join('\n  '));
}
