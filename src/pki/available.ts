import { type Pem, SecretPem, SecretText } from '../util/secret.ts';
import type { PkiInventory } from './inventory.ts';
import { makePki, type Pki } from './pki.ts';
import type { PkiStore } from './store.ts';
import { readToken, SERVICE_ACCOUNT } from './stored.ts';
import { CHAIN, findIssuers } from './trust/chain.ts';
import { certificatesIn, joinPem } from './x509/certificate.ts';

/** A `Pki` for commands that must work although `pki/` is incomplete or encrypted. */

/** The existing parts of the PKI, only for inspecting control-plane nodes: missing files are empty, and nothing is verified. */
export function availablePki(inventory: PkiInventory, store: PkiStore): Pki {
  // a checkout can have CRLF, which rendered files never have
  const readPublic = (path: string) => (store.read(path)?.text ?? '').replaceAll('\r\n', '\n') as Pem;
  const readSecret = (path: string) => {
    const file = store.read(path);
    return file && !file.isLocked ? file.text : '';
  };

  const authorities = inventory.authorities.map(({ name, path }) => {
    const certificate = readPublic(`${path}.crt`);
    const key = store.read(`${path}.key`) && new SecretPem(readSecret(`${path}.key`));
    const bundle = readPublic(`${path}-bundle.crt`) || certificate;
    const issuers = name === 'kubernetes' ? findIssuers(certificatesIn(bundle), certificatesIn(readPublic(CHAIN))) : [];
    const chain = joinPem(issuers);
    return [name, { certificate, key, bundle, ...(chain && { chain }) }] as const;
  });

  const leaves = inventory.leaves.map((entry) => {
    const pair = { certificate: readPublic(`${entry.path}.crt`), key: new SecretPem(readSecret(`${entry.path}.key`)) };
    return { entry, pair };
  });

  return makePki({
    authorities: new Map(authorities),
    serviceAccount: {
      key: new SecretPem(readSecret(SERVICE_ACCOUNT.key)),
      publicKeys: readPublic(SERVICE_ACCOUNT.publicKeys),
    },
    leaves,
    tokens: new Map(
      inventory.tokens.map(({ node, path }) => [node, readToken(readSecret(path)) ?? new SecretText('')]),
    ),
  });
}
