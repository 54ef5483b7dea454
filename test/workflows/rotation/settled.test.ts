import { expect, test } from 'vitest';
import { AUTHENTICATION_PATH } from '../../../src/health/certificates/held.ts';
import { waitForAuthentication, waitForRootCas } from '../../../src/rollout/objects/wait-for-trust.ts';
import type { Pem } from '../../../src/util/secret.ts';
import { listsServer, object } from '../../support/api-lists.ts';
import { madeAuthority } from './authorities.ts';

const [old, fresh, proxy] = await Promise.all([madeAuthority(), madeAuthority(), madeAuthority('front-proxy')]);
const both = `${old.certificate}${fresh.certificate}` as Pem;
const signal = new AbortController().signal;
const waiting = (onPending: (pending: readonly string[]) => void = () => undefined, seconds = 10) => ({
  seconds,
  pauseMs: 5,
  signal,
  onPending,
});
const rootCa = (namespace: string, bundle: string) =>
  object('kube-root-ca.crt', { data: { 'ca.crt': bundle } }, namespace);
const authentication = (clients: string) =>
  object('extension-apiserver-authentication', {
    data: { 'client-ca-file': clients, 'requestheader-client-ca-file': proxy.certificate },
  });

test('every namespace must have the CAs, and pending ones are reported', async () => {
  const server = await listsServer();
  const going = object('going', { status: { phase: 'Terminating' } });
  server.list({
    namespaces: [object('a'), object('b'), going],
    configmaps: [rootCa('a', both), rootCa('b', old.certificate)],
  });
  const told: string[] = [];
  const late = await waitForRootCas(
    server.api,
    both,
    waiting((pending) => {
      told.push(...pending);
      server.list({ configmaps: [rootCa('a', both), rootCa('b', both)] });
    }),
  );
  expect(late).toEqual([]);
  expect(told).toEqual(['kube-root-ca.crt does not contain exactly the trusted CAs in 1 namespace: b']);
  // an additional CA is as wrong as a missing one
  expect(await waitForRootCas(server.api, fresh.certificate, waiting(undefined, 0))).toEqual([
    'kube-root-ca.crt does not contain exactly the trusted CAs in 2 namespaces: a and b',
  ]);
});

test('an API server that does not respond for a moment is retried', async () => {
  const server = await listsServer();
  server.list({ namespaces: [object('a')], configmaps: [rootCa('a', both)] });
  server.mishaps.push('cut', 503, 503);
  expect(await waitForRootCas(server.api, both, waiting())).toEqual([]);
});

test('the ConfigMap for aggregated API servers must contain at least, or exactly, these CAs', async () => {
  const server = await listsServer();
  const wanted = { 'client-ca-file': fresh.certificate, 'requestheader-client-ca-file': proxy.certificate };
  expect(await waitForAuthentication(server.api, wanted, waiting(undefined, 0))).toEqual([
    'extension-apiserver-authentication does not exist',
  ]);
  server.put(AUTHENTICATION_PATH, authentication(both));
  expect(await waitForAuthentication(server.api, wanted, waiting())).toEqual([]);
  expect(await waitForAuthentication(server.api, wanted, waiting(undefined, 0), 'exactly')).toEqual([
    'client-ca-file of extension-apiserver-authentication still contains another CA',
  ]);
});
