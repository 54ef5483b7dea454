/**
 * Verifies the end of a CA rotation: connects to each server with a test certificate of the removed CA, which it must
 * reject.
 */

import { randomBytes } from 'node:crypto';
import { poll } from '../../clients/api-retry.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import type { AuthorityName, KeyPair } from '../../pki/pki.ts';
import { inspectFiles, keepsKey, readPrivateKey } from '../../pki/rotation/files.ts';
import { type Journal, sidesOf } from '../../pki/rotation/journal.ts';
import { knownCertificates } from '../../pki/rotation/overlay.ts';
import { CAS } from '../../pki/rotation/phases.ts';
import type { PkiStore } from '../../pki/store.ts';
import { findIssuers } from '../../pki/trust/chain.ts';
import { certificatesIn, joinPem, readCertificate } from '../../pki/x509/certificate.ts';
import { issueClient } from '../../pki/x509/x509.ts';
import type { Pem, SecretPem } from '../../util/secret.ts';
import { listed } from '../../util/text.ts';
import { problemIn } from './connectivity.ts';
import type { RotationContext } from './context.ts';
import { ConnectivityError, type ConnectivityInput, serversOf, TEST_USER } from './servers.ts';
import { awaitPhaseChecks } from './wait.ts';

/** Waits until no server accepts a client certificate of a removed CA. */
export async function awaitOldClientsRejected({ run, journal, rendered, connections }: RotationContext): Promise<void> {
  const input = { nodeClients: connections.nodeClients, pki: rendered.identities, signal: run.signal };
  const removed = readRotatedAuthorities(run.store, journal, 'removed');
  const text = ({ to, authority, seen }: OldClientCheck) =>
    `${to}: a client certificate of the old CA ${authority} ${seen}`;

  let results: readonly OldClientCheck[] = [];
  const listPending = async () => {
    results = await checkOldClients(input, removed);
    return results.filter(({ outcome }) => outcome === 'trusted' || outcome === 'unknown').map(text);
  };
  await awaitPhaseChecks(run, (options) => poll({ ...options, pauseMs: 2000 }, listPending));

  for (const result of results) if (result.outcome === 'unchecked') run.warn(text(result));
  const tested = new Set(results.filter(({ outcome }) => outcome === 'refused').map(({ authority }) => authority));
  const which = tested.size < removed.length ? ` ${listed([...tested])}` : '';
  if (tested.size) run.note(`all servers reject client certificates of the old CA${which}`);
}

/**
 * The CAs that a rotation removes, or those that it keeps.
 * @param store without the overlay of the rotation
 */
export function readRotatedAuthorities(
  store: PkiStore,
  journal: Journal,
  side: 'removed' | 'kept',
): readonly OldAuthority[] {
  return CAS.filter((name) => journal.subjects.includes(name)).flatMap((name) => {
    const files = inspectFiles(store, journal, name);
    if (keepsKey(files)) return [];

    const which = sidesOf(journal)[side];
    const certificate = (files.read(files.paths.certificate[which])?.text ?? '') as Pem;
    const issuers = joinPem(findIssuers(certificatesIn(certificate), knownCertificates(files)));
    return { name, certificate, issuers, key: certificate ? readPrivateKey(files, which) : undefined };
  });
}

/** A short-lived client certificate with its chain: a server that trusts only an issuer of the CA accepts it too. */
export async function issueTestClient({ name, certificate, issuers }: OldAuthority, key: SecretPem): Promise<KeyPair> {
  // the name that --requestheader-allowed-names accepts
  const commonName = name === 'front-proxy' ? 'front-proxy-client' : TEST_USER;
  const issuing = { serial: randomBytes(16), now: new Date(), validity: VALIDITY_MS };
  const pair = await issueClient({ certificate, key }, { commonName }, issuing);
  return { ...pair, certificate: `${pair.certificate}${readCertificate(certificate).pem}${issuers ?? ''}` as Pem };
}

/** A CA to test servers with: usually the one that must no longer be trusted. */
export interface OldAuthority {
  readonly name: AuthorityName;
  readonly certificate: Pem;
  readonly issuers?: Pem;
  /** Undefined if it is external, or if it or the certificate is lost: then nothing can be tested. */
  readonly key: SecretPem | undefined;
}

/** How a server reacted to a client certificate of the old CA. */
export interface OldClientCheck {
  readonly authority: AuthorityName;
  /** The name of the server. */
  readonly to: string;
  /**
   * - `unknown`: the response was inconclusive.
   * - `unchecked`: it cannot be tested, now or later.
   */
  readonly outcome: 'refused' | 'trusted' | 'unknown' | 'unchecked';
  /** What happened to the certificate, for messages: `gets 401`. */
  readonly seen: string;
}

/** Validity of the test certificates in milliseconds, short in case they leak. */
const VALIDITY_MS = 5 * 60_000;

/**
 * Connects to every server that trusted an old CA, with a client certificate of that CA generated in memory. Each server must
 * also accept a valid one; otherwise a rejection would prove nothing.
 * @param input belongs to the phase that distrusts the old CA
 * @throws only if interrupted
 */
export async function checkOldClients(
  input: ConnectivityInput,
  old: readonly OldAuthority[],
): Promise<readonly OldClientCheck[]> {
  return (await Promise.all(old.map((authority) => checkOldAuthority(input, authority)))).flat();
}

async function checkOldAuthority(input: ConnectivityInput, old: OldAuthority): Promise<readonly OldClientCheck[]> {
  const { name: authority, certificate, key } = old;
  const unchecked = (seen: string) => [{ authority, to: 'all servers', outcome: 'unchecked', seen } as const];
  const missing = certificate ? 'key' : 'certificate';
  if (!key) return unchecked(`cannot be created, because the ${missing} of that CA is not in this cluster directory`);
  if (readCertificate(certificate).notAfter <= Date.now())
    return unchecked('is rejected in any case, because that CA has expired');

  const pair = await issueTestClient(old, key);
  const servers = serversOf(input).filter((server) => server.authority === authority);
  return Promise.all(
    servers.map(async ({ name: to, client, connect }): Promise<OldClientCheck> => {
      try {
        if (!(await connect(client.pair))) throw new ConnectivityError('the response is 401');
      } catch (error) {
        if (input.signal.aborted) throw error;
        const seen = `cannot be tested, because a valid one is rejected too: ${problemIn(error)}`;
        return { authority, to, outcome: 'unknown', seen };
      }

      return { authority, to, ...(await tryClient(() => connect(pair), input.signal)) };
    }),
  );
}

/** How a server that has just accepted a valid client reacts to another one. */
export async function tryClient(
  connect: () => Promise<string>,
  signal: AbortSignal,
): Promise<Pick<OldClientCheck, 'outcome' | 'seen'>> {
  try {
    const user = await connect();
    return user ? { outcome: 'trusted', seen: `is accepted as ${user}` } : { outcome: 'refused', seen: 'gets 401' };
  } catch (error) {
    if (signal.aborted) throw error;
    // a valid certificate was accepted just before, so the server rejects this one
    const isRefused = error instanceof ProbeError && (error.problem === 'tls' || error.problem === 'broken');
    return { outcome: isRefused ? 'refused' : 'unknown', seen: `cannot connect: ${problemIn(error)}` };
  }
}
