import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { isNamed } from '../checks/fit.ts';
import { AUTHORITY_PATHS, type AuthorityEntry, checkExternalCa, type PkiInventory } from '../inventory.ts';
import type { PkiStore } from '../store.ts';
import { failWith, readGivenAuthority } from '../stored.ts';
import { CHAIN, findIssuers } from '../trust/chain.ts';
import { checkGivenAuthority, type GivenAuthority } from '../trust/given-authority.ts';
import {
  type Certificate,
  certificatesIn,
  hasCertificate,
  hasSameKey,
  isSelfIssued,
  subjectText,
} from '../x509/certificate.ts';
import { pemBlocks, unlessDamaged } from '../x509/pem-blocks.ts';
import { inspectFiles } from './files.ts';
import { type Journal, NEW } from './journal.ts';
import { trustedBundle } from './overlay.ts';

/** Reads and checks a CA that the user supplies for a rotation, instead of a generated one. */

/** A file that the user has named. */
export interface NamedText {
  readonly name: string;
  readonly text: string;
}

/**
 * Reads the CA of `--new-ca`, with the rules of `init --pki`.
 * @param certificates may also contain the issuers and the key
 * @throws BootstrapError if the cluster would not work with it
 */
export function readNewAuthority(
  entry: AuthorityEntry,
  inventory: PkiInventory,
  certificates: NamedText,
  keyFile: NamedText | undefined,
): GivenAuthority {
  const parts = splitOffKey(certificates);
  const files = new Map([
    [`${entry.path}.crt`, parts.certificates],
    [`${entry.path}.key`, keyFile ?? parts.key],
  ]);

  const { certificate, key, bundle } = readGivenAuthority(entry, {
    directory: certificates.name,
    shown: (path) => files.get(path)?.name ?? path,
    read: (path) => {
      const file = files.get(path);
      return file && { text: file.text, mode: 0o600 };
    },
  });
  if (!certificate) throw new Error('a CA file without a certificate was not rejected');

  const issuers = findIssuers([certificate], bundle);
  const unrelated = bundle.find((each) => !hasCertificate([certificate, ...issuers], each));
  if (unrelated) {
    const message = `${certificates.name}: contains ${subjectText(unrelated)}, which is not an issuer of ${subjectText(certificate)}`;
    throw new BootstrapError('usage', message, { hint: 'pass one CA, with its complete chain or without a chain' });
  }

  const given = { name: entry.name, file: certificates.name, certificate, key, issuers };
  failWith(checkGivenAuthority(given, inventory, new Date()), given.file);
  if (!key) failWith(checkExternalCa(inventory, entry.name, given.file), given.file);
  return given;
}

function splitOffKey(file: NamedText): { readonly certificates: NamedText; readonly key?: NamedText } {
  const blocks = unlessDamaged(() => pemBlocks(file.text)) ?? [];
  const keyBlocks = blocks.filter(({ label }) => /PRIVATE KEY$|^EC PARAMETERS$/.test(label));
  if (!keyBlocks.length) return { certificates: file };

  const otherBlocks = blocks.filter((each) => !keyBlocks.includes(each));
  const fileWith = (some: typeof blocks) => ({ ...file, text: some.map(({ pem }) => pem).join('') });
  return { certificates: fileWith(otherBlocks), key: fileWith(keyBlocks) };
}

const readAll = (store: PkiStore, ...files: readonly string[]): readonly Certificate[] =>
  files.flatMap((file) => certificatesIn(store.read(file)?.text ?? ''));

/**
 * @param store without the overlay of a rotation
 * @throws BootstrapError `refused` if certificates of the old CA would still be valid with the new one
 */
export function rejectSameTrust({ name, file, certificate }: GivenAuthority, store: PkiStore): void {
  const path = AUTHORITY_PATHS[name];
  const old = readAll(store, `${path}.crt`);
  if (old.some((each) => hasSameKey(each, certificate))) {
    const message = `${file}: has the key of the current CA ${name}, so there is nothing to rotate`;
    const hint = `to renew the CA with this certificate, run ${suggest(`bootstrap certs import ${file}`)}`;
    throw new BootstrapError('refused', message, { hint });
  }

  const issuersOfOld = findIssuers(old, [certificate, ...readAll(store, `${path}-bundle.crt`, CHAIN)]);
  if (hasCertificate(issuersOfOld, certificate)) {
    const message = `${file}: has issued the current CA ${name}, whose certificates would stay valid`;
    throw new BootstrapError('refused', message, { hint: 'pass a new intermediate CA instead' });
  }
}

/** Whether a rotation has exactly this new CA. */
export function isPrepared({ name, certificate, key }: GivenAuthority, store: PkiStore): boolean {
  const path = `${NEW}/${AUTHORITY_PATHS[name]}`;
  if (!hasCertificate(readAll(store, `${path}.crt`), certificate)) return false;
  return !key || store.read(`${path}.key`) !== undefined;
}

/**
 * The effects of a prepared rotation that the user may not expect.
 * @param store without the overlay of the rotation
 */
export function warnAboutNewAuthority(
  { name, path, subject }: AuthorityEntry,
  store: PkiStore,
  journal: Journal,
): readonly Diagnostic[] {
  const [old, fresh] = readAll(store, `${path}.crt`, `${NEW}/${path}.crt`);
  if (!old || !fresh) return [];

  const warnings: Diagnostic[] = [];
  const options = `--new-ca ${name}=FILE --new-ca-key ${name}=FILE`;

  const isGenerated = (ca: Certificate) => isSelfIssued(ca) && isNamed(ca.subject, subject);
  if (!isGenerated(old) && isGenerated(fresh)) {
    const text = `a self-signed CA will replace your own CA ${subjectText(old)}`;
    warnings.push(warning(text, `to use your next CA instead, pass it before the phase "trust": ${options}`));
  }

  if (store.read(`${path}.key`) && !store.read(`${NEW}/${path}.key`)) {
    const kubelets = name === 'kubernetes' ? ', and kubelets can no longer renew their own' : '';
    const text = `the new CA ${name} has no key here: you must sign all its certificates${kubelets}`;
    warnings.push(warning(text, `to let bootstrap sign them, pass the key before the phase "trust": ${options}`));
  }

  const others = readAll(store, `${path}-bundle.crt`).filter((ca) => !hasSameKey(ca, old) && !hasSameKey(ca, fresh));
  const remaining = certificatesIn(trustedBundle(inspectFiles(store, journal, name), 'distrust'));
  const kept = others.filter((ca) => hasCertificate(remaining, ca));
  const removed = others.filter((ca) => !kept.includes(ca));
  const bundle = store.shown(`${path}-bundle.crt`);
  if (removed.length) {
    const text = `the phase "distrust" also removes the issuer ${listed(removed.map(subjectText))} from ${bundle}`;
    warnings.push(warning(text, 'if clients of another CA below it need access, add that CA to this file'));
  }
  if (kept.length) {
    const text = `${listed(kept.map(subjectText))} will still be trusted after the rotation`;
    warnings.push(
      warning(text, `if no client needs it, delete it from ${bundle}, and run ${suggest('bootstrap apply')}`),
    );
  }

  return warnings;
}
