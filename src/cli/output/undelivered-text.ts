import { day, leftInWords } from '../../pki/checks/life.ts';
import { UNDELIVERED, type Undelivered } from '../../pki/records/undelivered.ts';
import { listed } from '../../util/text.ts';
import { DAY_MS } from '../../util/time-units.ts';
import type { Io } from '../io.ts';

export const undeliveredData = (undelivered: readonly Undelivered[]) =>
  undelivered.map(({ node, notAfter, state, certificates }) => ({
    node,
    notAfter: new Date(notAfter).toISOString(),
    state,
    certificates,
  }));

export const isUrgent = ({ state }: Undelivered): boolean => state !== 'ok';

/** When the installed certificates of these nodes expire. */
function undeliveredText(undelivered: readonly Undelivered[]): string {
  const nodes = listed(
    undelivered.map(({ node }) => node),
    5,
  );
  const first = Math.min(...undelivered.map(({ notAfter }) => notAfter));
  return `renewed certificates have not been seen on ${nodes}: the installed ones expire on ${day(first)} (${leftInWords(first, Date.now())})`;
}

const HOW_TO_DELIVER = [
  'over SSH, run `bootstrap certs renew --apply`. Without SSH, see docs/guides/certs.md#renew-without-ssh',
  `the scripts in nodes/.delivery record their delivery, and \`bootstrap certs check --live\` confirms any other; without access to the nodes, delete pki/${UNDELIVERED}`,
];

/** Warns if installed certificates expire soon, also with --quiet. */
export function warnOfUndelivered(io: Io, undelivered: readonly Undelivered[]): void {
  const urgent = undelivered.filter(isUrgent);
  if (urgent.length) io.warn([undeliveredText(urgent), ...HOW_TO_DELIVER].join('\n  '));
}

/** Like {@link warnOfUndelivered}, but also reports certificates that have time left. */
export function reportRenewal(io: Io, undelivered: readonly Undelivered[]): void {
  // the normal text result already lists the next steps; quiet and data output do not
  const steps = io.quiet || io.isData ? HOW_TO_DELIVER : [];
  if (undelivered.some(isUrgent)) {
    warnOfUndelivered(io, undelivered);
    return;
  }

  // certificates from the same day expire with their successors
  const older = undelivered.filter(({ notBefore }) => notBefore < Date.now() - DAY_MS);
  if (older.length) io.err([`${undeliveredText(older)}, if these machines exist`, ...steps].join('\n  '));
}
