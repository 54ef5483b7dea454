import { addressText, contains, parseCidr } from '../../kubernetes/values/addresses.ts';
import { listed } from '../../util/text.ts';
import type { LeafEntry } from '../inventory.ts';
import type { Certificate } from './certificate.ts';
import { derContent, derElements } from './der.ts';

/** Name constraints (RFC 5280 section 4.2.1.10) limit the names for which a CA may issue certificates. A company's CA often has them. */

/** The extension nameConstraints (2.5.29.30, RFC 5280 section 4.2.1.10), by its OID in DER without tag and length. */
const NAME_CONSTRAINTS = '551d1e';

/** Tags of subtrees and of GeneralNames. */
const PERMITTED = 0xa0;
const EMAIL = 0x81;
const DNS = 0x82;
const SUBJECT = 0xa4;
const URI = 0x86;
const IP = 0x87;

/** The names in a certificate. `path` is set for a certificate of the inventory, and missing for one that was parsed. */
type Names = Pick<LeafEntry, 'dnsNames' | 'addresses'> & { readonly path?: string };

/**
 * Why certificates with these names would not be valid if this CA issued them. Go also applies the constraints of a trusted CA to
 * all of its certificates.
 * @returns the constraint and the first name that it excludes; undefined if there is none
 */
export function findExcludedName(authority: Certificate, leaves: readonly Names[]): string | undefined {
  const trees = subtreesOf(authority);
  const hasUnknownNameType = trees.some(({ names }) => names.some(([tag = 0]) => ![EMAIL, DNS, URI, IP].includes(tag)));
  // Go rejects other types of names only in a critical extension (crypto/x509, parseNameConstraintsExtension)
  if (hasUnknownNameType && authority.criticalExtensions.includes(NAME_CONSTRAINTS))
    return 'has name constraints for subjects or other types of names, which Kubernetes does not support';
  return findExcludedHost(authority, leaves);
}

/** The permitted or the excluded names of a CA, in DER. */
interface Subtrees {
  readonly isPermitted: boolean;
  readonly names: readonly Buffer[];
}

function subtreesOf({ extensions }: Certificate): readonly Subtrees[] {
  const extension = extensions.get(NAME_CONSTRAINTS);
  return (extension ? derElements(extension) : []).map((list) => ({
    isPermitted: list[0] === PERMITTED,
    names: derElements(list).flatMap((tree) => derElements(tree).slice(0, 1)),
  }));
}

/** Whether the CA permits only subjects below certain names, such as that of a company. */
export const limitsSubjects = (authority: Certificate): boolean =>
  subtreesOf(authority).some(
    ({ isPermitted, names }) =>
      isPermitted && names.some((name) => name[0] === SUBJECT && derElements(derContent(name)).length > 0),
  );

/** Like `findExcludedName`, but only for the constraints on DNS names and addresses. */
export function findExcludedHost(authority: Certificate, leaves: readonly Names[]): string | undefined {
  const trees = subtreesOf(authority);
  if (!trees.length) return undefined;

  for (const { path, dnsNames, addresses } of leaves) {
    const verbPhrase = path === undefined ? 'has' : `${path}.crt needs`;
    for (const name of [...dnsNames, ...addresses]) {
      const violated = findViolated(trees, name, addresses.includes(name) ? IP : DNS);
      if (violated) return `has a name constraint that ${violated}, but the certificate ${verbPhrase} the name ${name}`;
    }
  }
  return undefined;
}

/** Describes the first constraint that does not allow a name. */
function findViolated(trees: readonly Subtrees[], name: string, type: typeof IP | typeof DNS): string | undefined {
  const matches = type === IP ? isInRange : isInDomain;
  for (const { isPermitted, names } of trees) {
    const constraints = names.filter(([tag]) => tag === type).map((each) => constraintText(type, derContent(each)));
    if (!constraints.length) continue;

    const matching = constraints.filter((each) => matches(name, each));
    if (isPermitted && !matching.length) return `permits only ${listed(constraints)}`;
    if (!isPermitted && matching.length) return `excludes ${matching[0] || 'all names'}`;
  }
  return undefined;
}

function isInDomain(name: string, constraint: string): boolean {
  const host = name.toLowerCase();
  const domain = constraint.toLowerCase();
  return !domain || host === domain || host.endsWith(domain.startsWith('.') ? domain : `.${domain}`);
}

function isInRange(address: string, constraint: string): boolean {
  const range = parseCidr(constraint);
  return !('error' in range) && contains(range, address);
}

/** A domain, or an address and its mask as a CIDR. */
function constraintText(type: number, constraint: Buffer): string {
  if (type === DNS) return constraint.toString('latin1');

  // the first half is the address, the second half its mask: 4 bytes each for IPv4, 16 for IPv6
  const hex = constraint.toString('hex');
  const address = BigInt(`0x0${hex.slice(0, hex.length / 2)}`);
  const mask = BigInt(`0x0${hex.slice(hex.length / 2)}`);
  const family = constraint.length === 8 ? 4 : 6;
  const prefixLength = mask.toString(2).replaceAll('0', '').length;
  return `${addressText(address, family)}/${prefixLength}`;
}
