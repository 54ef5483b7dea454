import { canonicalAddress, canonicalHost } from '../kubernetes/values/addresses.ts';
import { type Endpoints, parseEndpoints } from '../pki/records/endpoints.ts';
import { factsIn, hostIn } from '../pki/x509/facts.ts';
import { API_SERVER_CERTIFICATE, ENDPOINTS_FILE } from '../render/layout.ts';

/**
 * Reads the names and endpoints at which clients can reach the API server of a node, from its certificate and its
 * record of endpoints.
 */

/** Endpoint information in the files of a control-plane node. */
export interface Reachable {
  /** DNS names and addresses in the API server's certificate; empty without a certificate. */
  readonly names: readonly string[];
  /** Undefined if the endpoint of the cluster has never changed. */
  readonly endpoints: Endpoints | undefined;
}

export const REACHABLE_PATHS: readonly string[] = [API_SERVER_CERTIFICATE, ENDPOINTS_FILE];

export function reachableBy(files: readonly { readonly path: string; readonly text: string }[]): Reachable {
  const textOf = (path: string) => files.find((each) => each.path === path)?.text;
  const [certificate] = factsIn(textOf(API_SERVER_CERTIFICATE));
  const known = textOf(ENDPOINTS_FILE);
  return {
    names: namesOf(certificate?.sans ?? []),
    endpoints: known === undefined ? undefined : parseEndpoints(known),
  };
}

/** The names of a certificate in a canonical form. */
export function namesOf(sans: readonly string[]): readonly string[] {
  return sans.map((san) => canonicalHost(hostIn(san)));
}

/** Whether a certificate with these names is valid for a host. */
export function isFor(names: readonly string[], host: string): boolean {
  const name = canonicalHost(host);
  if (names.includes(name)) return true;

  const isDnsName = canonicalAddress(host) === undefined;
  // a wildcard matches exactly one label (RFC 6125 section 6.4.3)
  return isDnsName && names.includes(name.replace(/^[^.]+/, '*'));
}
