import { asText, at, type Tree } from './tree.ts';

/**
 * The version of new cluster files. It always includes the profile `protections`, which has safe defaults such as the encryption
 * of Secrets. Other profiles and the cluster file can override them.
 */
export const API_VERSION = 'bootstrap/v1beta1';

/** The previous version. It has the same fields, but turns no protection on by default. New clusters cannot use it. */
export const OLD_API_VERSION = 'bootstrap/v1alpha1';

export type ApiVersion = typeof API_VERSION | typeof OLD_API_VERSION;

/** The version of a cluster file. A missing or unknown one counts as the old version here; the schema check reports it. */
export const apiVersionOf = (document: Tree | undefined): ApiVersion =>
  asText(at(document, ['apiVersion'])) === API_VERSION ? API_VERSION : OLD_API_VERSION;
