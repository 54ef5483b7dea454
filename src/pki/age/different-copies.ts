import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { SecretPem } from '../../util/secret.ts';
import { AGE_SUFFIX, readAsItIs } from '../store.ts';
import { certificatesIn } from '../x509/certificate.ts';
import { matchesCertificate } from '../x509/keys.ts';
import { unlessDamaged } from '../x509/pem-blocks.ts';
import { openedText } from './age.ts';

/**
 * An interrupted run, or `git restore` after `pki decrypt`, can leave an encrypted and an unencrypted copy of a key.
 * @param plain absolute paths
 * @throws BootstrapError `refused` if they are not the same key
 */
export function rejectDifferentCopies(plain: readonly string[], { show }: { show(path: string): string }): void {
  const different = plain.filter(
    (file) => readAsItIs(file + AGE_SUFFIX) && decryptedTextOf(file) !== readAsItIs(file)?.text,
  );
  const [first] = different;
  if (first === undefined) return;

  const unused = different.flatMap(unusedCopyOf).map((file) => shellQuoted(show(file)));
  throw new BootstrapError('refused', `${show(first)} and ${show(first + AGE_SUFFIX)} are different keys`, {
    hint: unused.length
      ? `\`rm ${unused.join(' ')}\` removes the keys that do not match their certificates`
      : 'move the wrong one out of pki/, and keep it until you are sure that no node uses it',
  });
}

const decryptedTextOf = (file: string): string | undefined => openedText(readAsItIs(file + AGE_SUFFIX)?.text ?? '');

/** The copy of a leaf's key that does not match its certificate, if the other one does. Keys of CAs cannot be issued again. */
function unusedCopyOf(file: string): readonly string[] {
  const [certificate] = certificatesIn(readAsItIs(file.replace(/\.key$/, '.crt'))?.text ?? '');
  if (!certificate || certificate.x509.ca) return [];

  const matches = (text = '') => unlessDamaged(() => matchesCertificate(certificate, new SecretPem(text)));
  if (matches(decryptedTextOf(file))) return [file];
  return matches(readAsItIs(file)?.text) ? [file + AGE_SUFFIX] : [];
}
