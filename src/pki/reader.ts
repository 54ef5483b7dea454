import { BootstrapError } from '../util/errors.ts';
import type { Authority, KeyPair } from './pki.ts';
import { type Issuing, issueClient } from './x509/x509.ts';

const USER_NAME = /^[A-Za-z0-9][\w.@-]{0,39}$/;

/** The group for read-only access; templates/cluster/readers.yaml defines its rights. */
export const READERS = 'bootstrap:readers';

/**
 * Issues a key and a certificate for a person.
 * @param name the user, for the audit log. A reader's name gets a prefix, because RBAC could give rights to the plain name.
 *   An admin gets no group: certificates cannot be revoked, but a right that is bound to the name can be removed again.
 * @throws BootstrapError `usage` for an invalid name, `failed` if the key of the cluster CA is not here
 */
export async function issueUserCertificate(
  { certificate, key }: Authority,
  name: string,
  role: 'reader' | 'admin',
  issuing: Issuing,
): Promise<KeyPair> {
  const subject = role === 'admin' ? { commonName: name } : { commonName: readerUser(name), organization: READERS };
  if (!USER_NAME.test(name))
    throw new BootstrapError('usage', `${JSON.stringify(name)} is not a valid name for the certificate`, {
      hint: 'use up to 40 letters, digits and . _ - @',
    });
  if (!key)
    throw new BootstrapError('failed', 'the key of the cluster CA is not here, so no certificate can be signed', {
      hint: `copy it to pki/ca.key for this run, or let your CA sign a client certificate for ${role === 'admin' ? '' : `O=${READERS}, `}CN=${subject.commonName}`,
    });

  return issueClient({ certificate, key }, subject, issuing);
}

/** The user name of a reader in Kubernetes. */
export const readerUser = (name: string): string => `bootstrap:reader:${name}`;
