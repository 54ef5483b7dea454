import { findUntrusted, type Held, hasOldMember, heldInFiles } from '../../../health/certificates/held.ts';
import { certificateName } from '../../../health/certificates/inventory.ts';
import { quorumOf } from '../../../health/etcd/quorum.ts';
import { lifeState } from '../../../pki/checks/life.ts';
import type { ClusterTrust } from '../../../pki/trust/retired.ts';
import { hasCertificate } from '../../../pki/x509/certificate.ts';
import type { Rejection } from '../../../rules/rejection.ts';
import { manualPage, suggest } from '../../../util/advice.ts';
import { isoSeconds, listed } from '../../../util/text.ts';
import type { InstalledFiles } from './reports.ts';
import type { DeliverySource } from './source.ts';
import { renderedCertificates } from './stale-files.ts';

/**
 * Checks of the delivery script that a node can use its certificates afterwards. An old member is an etcd member whose certificates are
 * from before a rotation of its CA, for example because its machine was reverted to a disk snapshot.
 */

/** The certificates in the rendered files of a node, each with its path (`place`). */
const heldInSource = (source: DeliverySource, node: string): readonly Held[] =>
  heldInFiles((path) => renderedCertificates(path, source.read(node, path)));

/** Rejects new certificates that are not valid by the clock of their node. */
export function invalidCertificateRejections(
  source: DeliverySource,
  node: string,
  { clock, certificatesIn }: InstalledFiles,
): readonly Rejection[] {
  // Only certificates that the node does not have yet are checked. Bundles are skipped, because they may list a CA that is not
  // in use.
  const added = heldInSource(source, node).filter(
    ({ place, certificate }) => !place.endsWith('-bundle.crt') && !hasCertificate(certificatesIn(place), certificate),
  );

  const andRender = source.isCopy ? ` and ${suggest(source.renderCommand)}` : '';
  const problems = [
    ['expired', 'have expired', `run ${suggest('bootstrap certs renew')}${andRender}`],
    [
      'not-yet-valid',
      'are not valid yet',
      `check this machine's clock, and run ${suggest('bootstrap certs renew')}${andRender}`,
    ],
  ] as const;

  return problems.flatMap(([state, problem, fix]) => {
    const invalid = added.filter(({ certificate }) => lifeState(certificate, clock) === state);
    if (!invalid.length) return [];

    const names = listed(invalid.map(({ place }) => certificateName(place).replace('/etc/kubernetes/', '')));
    const message = `certificates for ${node} ${problem} by its clock, which shows ${isoSeconds(clock)}: ${names}`;
    return [{ field: 'pki/', message, hint: `if that time is wrong, correct the node's clock. Otherwise, ${fix}` }];
  });
}

/** Whether the etcd member of this node is from before a rotation of its CA. */
export const isOldMember = (report: InstalledFiles | undefined, trust: ClusterTrust): boolean =>
  report !== undefined && hasOldMember(findUntrusted(heldInFiles(report.certificatesIn), trust));

/**
 * If the old members form a quorum, they may have run as a cluster of their own, with other data. They may then get the current
 * CA only if all members are old, and all get it together.
 * @param members the control-plane nodes
 * @param old the nodes with an old member
 */
export function oldQuorumRejections(
  members: readonly string[],
  old: readonly string[],
  chosen: readonly string[],
): readonly Rejection[] {
  if (old.length < quorumOf(members.length) || !old.some((node) => chosen.includes(node))) return [];

  const cause = `etcd on ${listed(old)} has certificates from before a rotation of its CA`;
  const together = `run the delivery script for ${members.join(' ')} together`;
  const others = members.filter((node) => !old.includes(node));
  if (!others.length)
    return old.every((node) => chosen.includes(node)) ? [] : [{ field: 'pki/', message: cause, hint: together }];

  const hint = `to keep the older data, revert ${listed(others)} too, and ${together}. To keep the newer data, see ${manualPage('docs/guides/disaster-recovery.md')}#a-reverted-machine`;
  return [{ field: 'pki/', message: `${cause}, and may have other data than the other members`, hint }];
}
