import { readFileSync } from 'node:fs';
import { connections, sendRequest } from './identity.ts';

/**
 * Sends service-account tokens to every API server, every 500 ms: an existing one, and a new one that any of the API servers has just
 * signed.
 *
 *     node bearer.ts KUBECONFIG TOKEN-FILE NODE=ADDRESS...
 *
 * Runs until its stdin closes, then prints the result as JSON (`Borne`).
 */
type State = 'accepted' | 'refused' | 'silent';

export interface TokenResults {
  readonly rounds: number;
  readonly minted: number;
  /** New tokens accepted by an API server, counted for each API server. */
  readonly accepted: number;
  /** The times and names of ready API servers that rejected a new token. */
  readonly freshRefused: readonly string[];
  /** Each change in how an API server treats the old token, in milliseconds since 1970. */
  readonly old: Readonly<Record<string, readonly { readonly at: number; readonly state: State }[]>>;
}

const EVERY = 500;
const TIMEOUT_MS = 5000;
const SELF = '/apis/authentication.k8s.io/v1/selfsubjectreviews';
const REVIEW = { apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' };
const TOKENS = '/api/v1/namespaces/default/serviceaccounts/default/token';

const [kubeconfig = '', tokenFile = '', ...rest] = process.argv.slice(2);
const given = readFileSync(tokenFile, 'utf8').trim();
const endpoint = connections(kubeconfig);
const nodes = rest.map((text) => {
  const [name = '', address = ''] = text.split('=');
  return { name, base: new URL(`https://${address}:6443`) };
});

/** Authenticates to an API server with a token, over a new connection without a client certificate. */
async function tokenState(base: URL, token: string): Promise<State> {
  const { agent, close } = endpoint.anonymous();
  const headers = { authorization: `Bearer ${token}` };
  try {
    const question = { method: 'POST', path: SELF, body: REVIEW, headers, retryFor: TIMEOUT_MS };
    const { status } = await sendRequest({ base, agent }, question);
    if (status === 201) return 'accepted';
    // an API server that is still starting rejects all tokens
    const ready = await sendRequest({ base, agent }, { method: 'GET', path: '/readyz', retryFor: TIMEOUT_MS });
    return status === 401 && ready.status === 200 ? 'refused' : 'silent';
  } catch {
    return 'silent';
  } finally {
    close();
  }
}

async function createToken(): Promise<string | undefined> {
  const body = { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec: { expirationSeconds: 600 } };
  try {
    const { status, text } = await sendRequest(endpoint.renew(), {
      method: 'POST',
      path: TOKENS,
      body,
      retryFor: TIMEOUT_MS,
    });
    return status === 201 ? JSON.parse(text).status.token : undefined;
  } catch {
    return undefined;
  }
}

let isOver = false;
process.stdin.resume().on('end', () => {
  isOver = true;
});

const numbers = { rounds: 0, minted: 0, accepted: 0 };
const freshRefused: string[] = [];
const old = new Map<string, { at: number; state: State }[]>(nodes.map(({ name }) => [name, []]));
process.stderr.write('bearing\n');
while (!isOver) {
  const began = performance.now();
  const fresh = await createToken();
  numbers.rounds += 1;
  if (fresh) numbers.minted += 1;
  await Promise.all(
    nodes.map(async ({ name, base }) => {
      const [ofOld, ofFresh] = await Promise.all([
        tokenState(base, given),
        fresh ? tokenState(base, fresh) : undefined,
      ]);
      const seen = old.get(name);
      if (seen?.at(-1)?.state !== ofOld) seen?.push({ at: Date.now(), state: ofOld });
      if (ofFresh === 'accepted') numbers.accepted += 1;
      if (ofFresh === 'refused') freshRefused.push(`${new Date().toISOString().slice(11, 23)} ${name}`);
    }),
  );
  await new Promise((resolve) => setTimeout(resolve, Math.max(0, EVERY - (performance.now() - began))));
}
process.stdout.write(JSON.stringify({ ...numbers, freshRefused, old: Object.fromEntries(old) } satisfies TokenResults));
process.exit(0);
