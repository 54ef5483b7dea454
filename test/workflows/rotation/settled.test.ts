import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { renderClusterDirectory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { AUTHENTICATION_PATH } from '../../../src/health/certificates/held.ts';
import { readJournal } from '../../../src/pki/rotation/overlay.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { waitForAuthentication, waitForRootCas } from '../../../src/rollout/objects/wait-for-trust.ts';
import type { Pem } from '../../../src/util/secret.ts';
import { unpublishOldCas, waitForPodCas } from '../../../src/workflows/rotation/cas.ts';
import type { PhaseContext } from '../../../src/workflows/rotation/context.ts';
import { copies } from '../../output/script/copies.ts';
import { listsServer, object } from '../../support/api-lists.ts';
import { objectsServer } from '../../support/objects-server.ts';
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
  const reported: string[] = [];
  const late = await waitForRootCas(
    server.api,
    both,
    waiting((pending) => {
      reported.push(...pending);
      server.list({ configmaps: [rootCa('a', both), rootCa('b', both)] });
    }),
  );
  expect(late).toEqual([]);
  expect(reported).toEqual(['kube-root-ca.crt does not contain exactly the trusted CAs in 1 namespace: b']);
  // an additional CA is as wrong as a missing one
  expect(await waitForRootCas(server.api, fresh.certificate, waiting(undefined, 0))).toEqual([
    'kube-root-ca.crt does not contain exactly the trusted CAs in 2 namespaces: a and b',
  ]);
});

test('an API server that does not respond for a moment is retried', async () => {
  const server = await listsServer();
  server.list({ namespaces: [object('a')], configmaps: [rootCa('a', both)] });
  server.failures.push('cut', 503, 503);
  expect(await waitForRootCas(server.api, both, waiting())).toEqual([]);
});

test('the ConfigMap for aggregated API servers must contain these CAs, and may contain others', async () => {
  const server = await listsServer();
  const wanted = { 'client-ca-file': fresh.certificate, 'requestheader-client-ca-file': proxy.certificate };
  expect(await waitForAuthentication(server.api, wanted, waiting(undefined, 0))).toEqual([
    'extension-apiserver-authentication does not exist',
  ]);
  server.put(AUTHENTICATION_PATH, authentication(both));
  expect(await waitForAuthentication(server.api, wanted, waiting())).toEqual([]);
  server.put(AUTHENTICATION_PATH, authentication(old.certificate));
  expect(await waitForAuthentication(server.api, wanted, waiting(undefined, 0))).toEqual([
    'client-ca-file of extension-apiserver-authentication lacks a trusted CA',
  ]);
});

/** A directory in the last phase of a rotation, without SSH. */
async function inDistrust(spec: object = {}) {
  const { ann, run } = await copies(spec);
  const before = readFileSync(join(ann, 'pki/ca.crt'), 'utf8');
  for (let i = 0; i < 3; i++) await run(ann, 'certs rotate-ca kubernetes --next-phase --yes --accept-losses');

  const workspace = workspaceFor({ dir: ann });
  const config = await loadChecked(workspace, {});
  const store = openPlainStore(ann);
  const rendered = await renderClusterDirectory(workspace, config, { dryRun: true });
  const context = { run: { workspace, config, store }, journal: readJournal(store), rendered } as PhaseContext;
  return { context, before, after: readFileSync(join(ann, 'pki/rotation/new/ca.crt'), 'utf8') };
}

test("with the user's root-ca-file, pods may trust more CAs than the cluster's, but not the removed one", async () => {
  const path = '/etc/kubernetes/pki/for-pods.crt';
  const own = {
    controllerManager: { extraArgs: { 'root-ca-file': path } },
    files: [{ path, content: proxy.certificate }],
  };
  const server = await listsServer();
  const isSettled = async ({ context }: { context: PhaseContext }, bundle: string) => {
    server.list({ namespaces: [object('a')], configmaps: [rootCa('a', bundle)] });
    return !(await waitForPodCas(context, server.api, waiting(undefined, 0))).length;
  };

  const withFile = await inDistrust(own);
  expect(await isSettled(withFile, withFile.after + proxy.certificate)).toBe(true);
  expect(await isSettled(withFile, withFile.after + withFile.before)).toBe(false);
  expect(await isSettled(withFile, proxy.certificate)).toBe(false);

  const withDefault = await inDistrust();
  expect(await isSettled(withDefault, withDefault.after)).toBe(true);
  expect(await isSettled(withDefault, withDefault.after + proxy.certificate)).toBe(false);
});

test('the last phase removes only the old CA from the API, so the user need not delete the ConfigMap', async () => {
  const { context, before, after } = await inDistrust();
  const server = await objectsServer();
  server.put(AUTHENTICATION_PATH, { data: { 'client-ca-file': before + old.certificate + after } });
  expect(await unpublishOldCas(context, server.api, waiting())).toEqual([]);
  expect((await server.api.get(AUTHENTICATION_PATH))?.data).toEqual({ 'client-ca-file': old.certificate + after });
});
