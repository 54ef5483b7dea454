import { createPublicKey } from 'node:crypto';
import { watchObjects } from '../../clients/api-watch.ts';
import { leasePath } from '../../health/node-client.ts';
import { readyApi } from '../../operation/connections.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { privateKey } from '../../pki/keys.ts';
import { current, type Phase, removesTrust } from '../../pki/rotation/journal.ts';
import { NEW } from '../../pki/rotation/overlay.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Pem, SecretPem } from '../../util/secret.ts';
import { count } from '../../util/text.ts';
import { connectivity, type OldAuthority, type OldClientCheck, oldRefused } from './connectivity.ts';
import { verifyEncryptionPhase } from './encryption.ts';
import type { RotationContext } from './rotate.ts';
import { mintToken, resigned, tokenAccepted } from './tokens.ts';
import {
  awaitPhaseChecks,
  forgetOldAuthentication,
  polled,
  waitForAuthentication,
  waitForRootCas,
} from './wait-for-trust.ts';

const REPEAT = { hint: 'run the same command again: it repeats this check' };

/**
 * Does what a phase requires in addition to updating the control-plane nodes, and verifies that all components can connect to
 * each other.
 * @throws BootstrapError `failed` with the failed connections
 */
export async function actAfter(context: RotationContext, phase: Phase): Promise<void> {
  const { journal } = context;
  if (journal.encryption) return verifyEncryptionPhase(context);
  const isDropped = removesTrust(journal, phase);
  const isKey = journal.subjects.includes('service-account');
  await awaitPublishedTrust(context, isDropped);
  await awaitConnectivity(context);
  if (isKey) await proveTokens(context);
  if (isDropped) await (isKey ? tokensRefused(context) : certificatesRefused(context));
}

/** Waits until pods and aggregated API servers can read the trusted CAs in the API. */
async function awaitPublishedTrust(context: RotationContext, isDropped: boolean): Promise<void> {
  const { journal, pki, connections } = context;
  const bundle = (name: 'kubernetes' | 'front-proxy') =>
    journal.subjects.includes(name) ? pki.authorities.get(name)?.bundle : undefined;
  const [clients, frontProxy] = [bundle('kubernetes'), bundle('front-proxy')];
  if (clients === undefined && frontProxy === undefined) return;
  const api = await readyApi(connections);
  if (clients !== undefined) await awaitPhaseChecks(context, (options) => waitForRootCas(api, clients, options));
  const wanted = { 'client-ca-file': clients, 'requestheader-client-ca-file': frontProxy };
  await awaitPhaseChecks(context, (options) =>
    isDropped ? forgetOldAuthentication(api, wanted, options) : waitForAuthentication(api, wanted, 'at-least', options),
  );
}

async function awaitConnectivity(context: RotationContext): Promise<void> {
  const { connections, pki, run, journal } = context;
  const since = Date.parse(current(journal).placed ?? '');
  const input = { nodeClients: connections.nodeClients, pki, since, signal: run.signal };
  const leases = new Map<string, string>();
  let tried = 0;
  const look = async () => {
    const found = await connectivity(input, leases);
    tried = found.tried.length;
    return found.broken;
  };
  const servers = [...connections.nodeClients.values()];
  const watch = watchObjects(
    servers,
    servers.map(({ node }) => leasePath(node)),
  );
  await awaitPhaseChecks(context, (options) => polled({ ...options, pauseMs: 2000, watch }, look));
  run.note(`tested ${count(tried, 'connection')} between components: all work`);
}

/** Verifies that every kube-apiserver accepts new tokens of all others. */
async function proveTokens({ connections, signal }: RotationContext): Promise<void> {
  const refusing: string[] = [];
  for (const [signedBy, nodeClient] of connections.nodeClients) {
    const token = await mintToken(await nodeClient.api(), { signal });
    for (const [node, other] of connections.nodeClients) {
      if (!(await tokenAccepted(await other.api(), token, { signal })))
        refusing.push(`the apiserver of ${node} rejects a new token of the apiserver of ${signedBy}`);
    }
  }
  if (refusing.length) throw new BootstrapError('failed', refusing.join('\n'), REPEAT);
}

/** Waits until no server accepts a client certificate of a removed CA. */
async function certificatesRefused(context: RotationContext): Promise<void> {
  const { run, connections, pki, signal } = context;
  const text = ({ to, authority, seen }: OldClientCheck) =>
    `${to}: a client certificate of the old CA ${authority} ${seen}`;
  let results: readonly OldClientCheck[] = [];
  const look = async () => {
    results = await oldRefused({ nodeClients: connections.nodeClients, pki, signal }, givenUp(context));
    return results.filter(({ outcome }) => outcome === 'trusted' || outcome === 'unknown').map(text);
  };
  await awaitPhaseChecks(context, (options) => polled({ ...options, pauseMs: 2000 }, look));
  for (const result of results) if (result.outcome === 'unchecked') run.warn(text(result));
  if (results.some(({ outcome }) => outcome === 'refused'))
    run.note('all servers reject client certificates of the old CA');
}

/** The CAs that must no longer be trusted; in a rollback, the new ones. */
function givenUp({ run, journal }: RotationContext): readonly OldAuthority[] {
  return journal.subjects.flatMap((name): readonly OldAuthority[] => {
    if (name === 'service-account' || name === 'encryption') return [];
    const path = journal.direction === 'back' ? `${NEW}/${AUTHORITY_PATHS[name]}` : AUTHORITY_PATHS[name];
    const [certificate, key] = [run.store.read(`${path}.crt`), run.store.read(`${path}.key`)];
    return certificate ? [{ name, certificate: certificate.text as Pem, key: key && new SecretPem(key.text) }] : [];
  });
}

/** @throws BootstrapError `failed` with the servers that still accept tokens of the removed key */
async function tokensRefused({ run, journal, connections, signal }: RotationContext): Promise<void> {
  const stored = run.store.read(journal.direction === 'back' ? `${NEW}/sa.key` : 'sa.key');
  if (!stored) return;
  const key = privateKey(new SecretPem(stored.text));
  const trusting: string[] = [];
  for (const [node, nodeClient] of connections.nodeClients) {
    const api = await nodeClient.api();
    const old = resigned(await mintToken(api, { signal }), key, createPublicKey(key));
    if (await tokenAccepted(api, old, { signal })) trusting.push(node);
  }
  if (trusting.length)
    throw new BootstrapError(
      'failed',
      `the apiserver of ${trusting.join(', ')} still accepts tokens of the old key`,
      REPEAT,
    );
  run.note('all API servers reject tokens of the old key');
}
