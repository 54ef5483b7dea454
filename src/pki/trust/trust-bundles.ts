import type { Pem } from '../../util/secret.ts';
import { type Certificate, certificatesIn, isIssuedBy } from '../x509/certificate.ts';
import { pemBlocks, unlessDamaged } from '../x509/pem-blocks.ts';

/** Checks which CAs a PEM bundle trusts. The bundles need not come from bootstrap, so they can contain invalid parts. */

/**
 * The CA that a rotation removes (`old`) and the CA that it keeps (`fresh`), each as PEM with usually one certificate. In a rollback they
 * are swapped: `old` is then the newly generated CA.
 */
export interface CaPair {
  readonly old: Pem;
  readonly fresh: Pem;
}

/**
 * Whether a bundle trusts the old CA, but not the new one. CAs are compared by name and key, because all certificates of the same
 * CA verify the same leaf certificates.
 * @param bundle PEM from any source; invalid parts are ignored, like in Go
 */
export function trustsOnlyOld(bundle: string, { old, fresh }: CaPair): boolean {
  const trusted = certificatesOf(bundle);
  const trusts = (pem: Pem) => certificatesOf(pem).some((ca) => includesCa(trusted, ca));
  return trusts(old) && !trusts(fresh);
}

/** Whether a bundle trusts all of these CAs; with `exactly`, also whether it trusts no others. */
export function trustsAll(bundle: string, desired: Pem, how: 'at-least' | 'exactly'): boolean {
  const trusted = certificatesOf(bundle);
  const expected = certificatesOf(desired);
  if (!expected.every((ca) => includesCa(trusted, ca))) return false;
  return how === 'at-least' || trusted.every((ca) => includesCa(expected, ca));
}

/** Whether one of these CAs has signed a certificate. */
export const comesFrom = (leaf: Certificate, ca: Pem): boolean =>
  certificatesOf(ca).some((issuer) => isIssuedBy(leaf, issuer));

/** The valid certificates in a text from any source; everything else is ignored. */
export function certificatesOf(text: string): readonly Certificate[] {
  const blocks = unlessDamaged(() => pemBlocks(text)) ?? [];
  return blocks.flatMap(({ pem }) => certificatesIn(pem));
}

const includesCa = (all: readonly Certificate[], ca: Certificate): boolean =>
  all.some((each) => each.subject.equals(ca.subject) && each.publicKeyInfo.equals(ca.publicKeyInfo));
