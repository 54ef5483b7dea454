import { SUBJECT_ALT_NAME } from './certificate.ts';
import { derContent, derElements } from './der.ts';
import { PemError, pemBlocks } from './pem-blocks.ts';

/** OID of the attribute extensionRequest (RFC 2985 section 5.4.2) in DER, as hex. */
const EXTENSION_REQUEST = '2a864886f70d01090e';

/**
 * Parses a signing request of a kubelet, which may contain only a subject and names. Its signature is not verified here, because
 * kube-apiserver accepts only requests signed with their own key (pkg/apis/certificates/validation/validation.go: validateCSR).
 * @returns its subject, and the value of the extension subjectAltName, in DER
 * @throws PemError if it is invalid, or requests anything else
 */
export function readSigningRequest(text: string): { readonly subject: Buffer; readonly names: Buffer } {
  const [block, ...others] = pemBlocks(text);
  if (block?.label !== 'CERTIFICATE REQUEST' || others.length) throw new PemError('contains no signing request');

  // CertificationRequestInfo, RFC 2986 section 4.1: version, subject, key, [0] attributes
  const [info] = derElements(block.der);
  const [, subject, , attributes] = info ? derElements(info) : [];
  const [extension, ...more] = attributes ? derElements(attributes).flatMap(extensionsIn) : [];
  if (!subject || !extension) throw new PemError('requests no names');

  const id = extension[0];
  const value = extension.at(-1);
  if (more.length || !id || !value || derContent(id).toString('hex') !== SUBJECT_ALT_NAME)
    throw new PemError('requests more than names');
  return { subject, names: derContent(value) };
}

function extensionsIn(attribute: Buffer): readonly (readonly Buffer[])[] {
  const [type, values] = derElements(attribute);
  if (!type || !values || derContent(type).toString('hex') !== EXTENSION_REQUEST)
    throw new PemError('requests more than names');
  return derElements(values).flatMap((extensions) => derElements(extensions).map(derElements));
}
