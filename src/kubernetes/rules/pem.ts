import { createPrivateKey, createPublicKey, X509Certificate } from 'node:crypto';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { type FlagCheck, needs } from './rule.ts';
import type { KnownFile, Settings } from './settings.ts';

/** Checks that the files in flags contain the expected certificates and keys. The rule tables of all components use it. */

type Content = 'certificate' | 'private key' | 'public key';

const PARSERS: Readonly<Record<Content, (pem: string) => unknown>> = {
  certificate: (pem) => new X509Certificate(pem),
  'private key': createPrivateKey,
  // also accepts certificates and private keys, which contain a public key
  'public key': createPublicKey,
};

function isParsed(text: string, content: Content): boolean {
  try {
    return PARSERS[content](text) !== undefined;
  } catch {
    return false;
  }
}

/** Reports a file without a certificate or key. Missing files have other findings. */
export function contentProblem(settings: Settings, path: string, content: Content): ValueProblem {
  const file = settings.file(path);
  if (!file) return false;

  const { is, text } = file;
  if (is === 'other')
    return (
      text !== undefined && !isParsed(text, content) && withHint(`${path} contains no valid ${content}`, 'use PEM')
    );
  // certificates and private keys also provide a public key
  return is !== content && content !== 'public key' && `${path} contains a ${is}, not a ${content}`;
}

/** Reports files that are not a certificate and its private key. */
export function keyPairProblem(settings: Settings, certificate: string, key: string): ValueProblem {
  const problem = contentProblem(settings, certificate, 'certificate') || contentProblem(settings, key, 'private key');
  if (problem) return problem;

  if (mayBePair(settings.file(certificate), settings.file(key))) return false;
  return withHint(`${key} is not the private key of ${certificate}`, 'use files that belong together');
}

/** False only if they certainly do not belong together. Generated files are compared by `pair`, and the user's by their text. */
function mayBePair(certificate: KnownFile | undefined, key: KnownFile | undefined): boolean {
  if (certificate?.pair !== undefined && key?.pair !== undefined) return certificate.pair === key.pair;
  if (certificate?.text === undefined || key?.text === undefined) return true;
  return new X509Certificate(certificate.text).checkPrivateKey(createPrivateKey(key.text));
}

/** For flags with paths of files that must contain a certificate or key. */
export const holds =
  (content: Content): FlagCheck =>
  (_, settings, flag) =>
    settings.all(flag).map((path) => contentProblem(settings, path, content));

/** For the private key of the certificate in another flag. If only one of them is set, the program does not use it. */
export const isKeyOf =
  (certificate: string): FlagCheck =>
  (key, settings) =>
    key !== '' && settings.text(certificate) !== '' && keyPairProblem(settings, settings.text(certificate), key);

/** For a certificate and its private key, which must be set together. */
export const keyPair = (certificate: string, key: string) => ({
  [certificate]: needs(key),
  [key]: [needs(certificate), isKeyOf(certificate)],
});
