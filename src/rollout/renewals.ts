import { isDeepStrictEqual } from 'node:util';
import { readManifest } from '../kubernetes/api/manifest.ts';
import type { RollbackGuards } from '../machines/rollback-guards.ts';
import { type NodeFile, type NodeFiles, stateOf } from '../node-files/node-files.ts';
import { type CertificateFacts, factsIn } from '../pki/x509/facts.ts';
import { ENDPOINTS_FILE, KUBELET_KUBECONFIG } from '../render/layout.ts';
import { ADMIN_KUBECONFIG } from '../render/node-files.ts';
import { isOfPki, withoutDigests } from '../rules/renewal.ts';
import type { FileChange } from './plan/types.ts';
import { isRenewal } from './renewed-files.ts';
import { isTrust } from './rotated-files.ts';

/**
 * Recognizes the file changes that only renew certificates. A rollback keeps those files, and they do not count as new
 * settings.
 */

/** The fields of a certificate chain that a renewal does not change. */
const identityOf = (chain: readonly CertificateFacts[]) =>
  chain.map(({ subject, sans, issuer, algorithm }) => ({ subject, sans, issuer, algorithm }));

/**
 * The certificates that differ only by a renewal, with their keys and admin.conf. Empty if a CA changes too.
 * @param newer which side of the changes has the renewed certificates, that is, those that expire later
 */
export function findRenewedPaths(changes: readonly FileChange[], newer: 'before' | 'after'): readonly string[] {
  const rewritten = changes.filter((change) => change.kind === 'change' && change.rewritten);
  if (rewritten.some(({ path }) => isTrust(path))) return [];

  const renewed = rewritten
    .filter((change) => isRenewedCertificate(change, newer))
    .map(({ path }) => certificateAndKey(rewritten, path))
    // a pair whose owner or mode changes does not count: after a rollback, the process may run as a user who cannot read it
    .filter((pair) => pair.every(keepsPermissions))
    .flat();

  // admin.conf also contains the API endpoint, so its change counts as a renewal only if the endpoint stays the same
  const movesApi = rewritten.some(({ path }) => path === ENDPOINTS_FILE || path === KUBELET_KUBECONFIG);
  const admin = renewed.length && !movesApi ? rewritten.filter(({ path }) => path === ADMIN_KUBECONFIG) : [];
  return [...renewed, ...admin].map(({ path }) => path);
}

function isRenewedCertificate({ path, certificates }: FileChange, newer: 'before' | 'after'): boolean {
  if (!certificates || !isOfPki(path)) return false;

  const [fresh] = certificates[newer];
  const [old] = certificates[newer === 'after' ? 'before' : 'after'];
  if (!fresh || !old || fresh.notAfter < old.notAfter) return false;
  return isDeepStrictEqual(identityOf(certificates.before), identityOf(certificates.after));
}

function certificateAndKey(changes: readonly FileChange[], certificatePath: string): readonly FileChange[] {
  const keyPath = certificatePath.replace(/\.crt$/, '.key');
  return changes.filter(({ path }) => path === certificatePath || path === keyPath);
}

const keepsPermissions = ({ before, after }: FileChange): boolean =>
  before?.owner === after?.owner && before?.mode === after?.mode;

/** Whether the changes consist of these renewed files, and of the restarts that they need. */
export const isOnlyRenewal = (changes: readonly FileChange[], renewed: readonly string[]): boolean =>
  renewed.length > 0 &&
  changes.every((change) => renewed.includes(change.path) || (change.effect.kind === 'manifest' && isRenewal(change)));

/** A rollback keeps renewed certificates, unless nothing else has changed: then they may be the cause of the failure. */
export function guardRenewals(changes: readonly FileChange[]): RollbackGuards {
  const renewed = findRenewedPaths(changes, 'after');
  return {
    certificates: isOnlyRenewal(changes, renewed) ? [] : renewed,
    isRenewal: changes.length > 0 && changes.every(isRenewal),
  };
}

/**
 * Whether two file sets differ at most by renewals.
 * @param userPaths files of the user, which are compared exactly
 */
export function hasSameSettings(a: NodeFiles, b: NodeFiles, userPaths: ReadonlySet<string>): boolean {
  const settingsOf = (file: NodeFile) => {
    const { path, content, effect } = file;
    const pod = effect.kind === 'manifest' && readManifest(content);
    if (pod) return withoutDigests(pod);

    const isRenewable = isOfPki(path) && !isTrust(path) && !userPaths.has(path);
    if (!isRenewable) return stateOf(file);
    // a renewal replaces keys and admin.conf completely, so they are not compared
    return path.endsWith('.crt') ? identityOf(factsIn(content)) : undefined;
  };

  const settingsByPath = ({ files }: NodeFiles) => new Map(files.map((file) => [file.path, settingsOf(file)]));
  return isDeepStrictEqual(settingsByPath(a), settingsByPath(b));
}
