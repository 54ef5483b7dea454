import type { AuthorityName } from '../../pki/pki.ts';
import { ENCRYPTION_PROVIDERS, ETCD_PKI, PKI } from '../layout.ts';

/**
 * A generation records one change of the cluster's CAs or keys. The cluster directory, the nodes and the API each keep the list of
 * generations, which shows whether a copy of the directory is out of date. This is the file on a node (templates/node/node.sh).
 */
export const NODE_GENERATIONS_FILE = '/var/lib/bootstrap/generations';

/** CA bundles on a node, including kubeadm's; none contain keys. */
export const BUNDLES: readonly (readonly [AuthorityName, string])[] = [
  ['kubernetes', `${PKI}/ca-bundle.crt`],
  ['kubernetes', `${PKI}/ca.crt`],
  ['etcd', `${ETCD_PKI}/ca-bundle.crt`],
  ['etcd', `${ETCD_PKI}/ca.crt`],
  ['front-proxy', `${PKI}/front-proxy-ca-bundle.crt`],
  ['front-proxy', `${PKI}/front-proxy-ca.crt`],
];

export const TOKEN_KEYS = `${PKI}/sa.pub`;

/** The files that show which CAs and keys a node trusts. They contain no secrets. */
export const TRUST_PATHS: readonly string[] = [...BUNDLES.map(([, path]) => path), TOKEN_KEYS, ENCRYPTION_PROVIDERS];

/** These files, and the node's list of generations. */
export const RECORD_PATHS: readonly string[] = [NODE_GENERATIONS_FILE, ...TRUST_PATHS];
