/** Messages about certificates that were renewed in the cluster directory, but are not installed on their nodes yet. */

import { day, leftInWords } from '../../pki/checks/life.ts';
import { UNDELIVERED, type Undelivered } from '../../pki/records/undelivered.ts';
import { manualPage, suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';

export const isUrgent = ({ state }: Undelivered): boolean => state !== 'ok';

/** When the installed certificates of these nodes expire. */
export function undeliveredText(undelivered: readonly Undelivered[]): string {
  const nodes = listed(
    undelivered.map(({ node }) => node),
    5,
  );
  const first = Math.min(...undelivered.map(({ notAfter }) => notAfter));
  return `renewed certificates have not been seen on ${nodes}: the installed ones expire on ${day(first)} (${leftInWords(first, Date.now())})`;
}

export const HOW_TO_DELIVER = [
  `over SSH, run ${suggest('bootstrap certs renew --apply')}. Without SSH, see ${manualPage('docs/guides/certs.md')}#renew-without-ssh`,
  `the scripts in nodes/.delivery record their delivery, and ${suggest('bootstrap certs check --live')} confirms any other; without access to the nodes, delete pki/${UNDELIVERED}`,
];

/** Undefined unless installed certificates expire soon. */
export function describeUrgent(undelivered: readonly Undelivered[]): string | undefined {
  const urgent = undelivered.filter(isUrgent);
  return urgent.length ? [undeliveredText(urgent), ...HOW_TO_DELIVER].join('\n  ') : undefined;
}
