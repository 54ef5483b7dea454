import type { Pem, SecretPem, SecretText } from '../util/secret.ts';
import type { LeafEntry } from './inventory.ts';
import type { Endpoints } from './records/endpoints.ts';
import type { Replacement } from './records/replacement.ts';
import type { BucketKeys } from './secrets/bucket-keys.ts';
import type { Encryption } from './secrets/encryption.ts';
import type { StoredAuthority } from './stored.ts';
import type { Certificate } from './x509/certificate.ts';

/**
 * The types of a cluster's complete keys and certificates in memory. `ensure.ts` builds them, and `src/render` puts them into the files
 * of nodes.
 */

export type AuthorityName = 'kubernetes' | 'etcd' | 'front-proxy';

/** A CA: the certificate that issues, and all certificates that are trusted. */
export interface Authority {
  readonly certificate: Pem;
  /** Undefined if it is not in the cluster directory. */
  readonly key: SecretPem | undefined;
  /** All trusted certificates. The order is stable during a rotation, because a different order would restart processes. */
  readonly bundle: Pem;
  /** Issuers of the cluster CA that are not trusted, if any are known (`CHAIN`). */
  readonly chain?: Pem;
}

export interface KeyPair {
  readonly certificate: Pem;
  readonly key: SecretPem;
}

/** Certificates and keys of a node by use. There are none for etcd if it is external. */
export const NODE_LEAVES = [
  'apiserver',
  'apiserver-kubelet-client',
  'front-proxy-client',
  'apiserver-etcd-client',
  'etcd/server',
  'etcd/peer',
  'etcd/healthcheck-client',
  'admin',
  'controller-manager',
  'scheduler',
  'kube-vip',
  'kubelet',
  'kubelet-server',
] as const;

export type NodeLeaf = (typeof NODE_LEAVES)[number];

/** All certificates and keys of the cluster. */
export interface Pki {
  readonly authorities: ReadonlyMap<AuthorityName, Authority>;
  readonly serviceAccount: {
    readonly key: SecretPem;
    /** One or more PUBLIC KEY blocks: the keys whose tokens are accepted. */
    readonly publicKeys: Pem;
  };
  /** The key pairs in `admin.conf` and `super-admin.conf` of the cluster directory. */
  readonly admin: KeyPair;
  readonly superAdmin: KeyPair;
  /** Node name → leaf → key pair. */
  readonly nodes: ReadonlyMap<string, ReadonlyMap<NodeLeaf, KeyPair>>;
  /** Authenticates `bootstrap serve` and the nodes to each other; undefined if no kubelet gets static pods by URL. */
  readonly serve:
    | {
        /** The serving certificate, issued by the cluster CA. */
        readonly pair: KeyPair;
        /** Node name → its token, for all nodes of any role. */
        readonly tokens: ReadonlyMap<string, SecretText>;
      }
    | undefined;
  /** The current and previous API endpoints; undefined if the endpoint has never changed. */
  readonly endpoints?: Endpoints;
  /** Set while a machine is replaced with user-data. */
  readonly replacement?: Replacement | undefined;
  /** Logins for registries by name, as `USER:PASSWORD`; undefined if only certificates and their keys were loaded. */
  readonly logins?: ReadonlyMap<string, SecretText>;
  readonly bucket?: BucketKeys | undefined;
  /** The encryption of resources in etcd; undefined if only certificates and their keys were loaded. */
  readonly encryption?: Encryption;
}

/** A CA with its certificate. */
export interface CertifiedAuthority extends Omit<StoredAuthority, 'hasBundleFile'> {
  readonly certificate: Certificate;
}

/** The parts of a Pki, in the order of the inventory. */
export interface PkiParts extends Pick<Pki, 'authorities' | 'serviceAccount'> {
  readonly leaves: readonly { readonly entry: LeafEntry; readonly pair: KeyPair }[];
  /** Node name → its token for `bootstrap serve`. */
  readonly tokens: ReadonlyMap<string, SecretText>;
}

export function makePki({ authorities, serviceAccount, leaves, tokens }: PkiParts): Pki {
  const nodes = new Map<string, Map<NodeLeaf, KeyPair>>();
  let admin: KeyPair | undefined;
  let superAdmin: KeyPair | undefined;
  let serve: KeyPair | undefined;

  for (const { entry, pair } of leaves) {
    if (entry.use.kind === 'admin') admin = pair;
    else if (entry.use.kind === 'super-admin') superAdmin = pair;
    else if (entry.use.kind === 'serve') serve = pair;
    else {
      const { node, leaf } = entry.use;
      const pairs = nodes.get(node) ?? new Map<NodeLeaf, KeyPair>();
      pairs.set(leaf, pair);
      nodes.set(node, pairs);
    }
  }

  if (!admin || !superAdmin) throw new Error('an inventory without administrators');
  return { authorities, serviceAccount, admin, superAdmin, nodes, serve: serve && { pair: serve, tokens } };
}
