import { asText, at, type Tree } from './tree.ts';

/** The version of new cluster files. Its lowest layer is the profile `protections`. */
export const API_VERSION = 'bootstrap/v1beta1';

/** The same fields, but only the protections that the file or its profiles state. It cannot create a cluster. */
export const OLD_API_VERSION = 'bootstrap/v1alpha1';

export type ApiVersion = typeof API_VERSION | typeof OLD_API_VERSION;

/** The schema reports a missing or unknown version. Until it is corrected, the other checks assume no protections. */
export const apiVersionOf = (document: Tree | undefined): ApiVersion =>
  asText(at(document, ['apiVersion'])) === API_VERSION ? API_VERSION : OLD_API_VERSION;
