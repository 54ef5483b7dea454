import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import type { TLSSocket } from 'node:tls';
import { expect, test } from 'vitest';
import { beginJournal, enterPhase } from '../../../src/pki/rotation/journal.ts';
import type { PhaseContext } from '../../../src/workflows/rotation/context.ts';
import { checkTrustedCas } from '../../../src/workflows/rotation/manual/check-servers.ts';
import { listening } from '../../support/probe-servers.ts';
import { clusterOf, render } from '../../support/render-fixtures.ts';
import { type MadeAuthority, madeAuthority } from './authorities.ts';

const [old, fresh] = await Promise.all([madeAuthority(), madeAuthority()]);

const FILES = new Map([
  ['ca.crt', { text: old.certificate }],
  ['rotation/new/ca.crt', { text: fresh.certificate }],
  ['rotation/new/ca.key', { text: fresh.key.reveal() }],
]);

/** Checks a worker in the phase trust. A kubelet that trusts these CAs responds at the port in its flag `--port`. */
async function check(trusted: readonly MadeAuthority[], config = {}) {
  const client = await old.issue({ commonName: 'kubernetes-super-admin' });
  const tls = { cert: client.certificate, key: client.key.reveal(), ca: trusted.map(({ certificate }) => certificate) };
  const server = createServer({ ...tls, requestCert: true, rejectUnauthorized: false }, ({ socket }, response) =>
    response.writeHead((socket as TLSSocket).authorized ? 200 : 401).end(),
  );
  await listening(server);

  const kubelet = { config, extraArgs: { port: (server.address() as AddressInfo).port } };
  const spec = {
    nodes: [
      { name: 'cp1', addresses: ['192.0.2.11'] },
      { name: 'w1', role: 'worker', addresses: ['192.0.2.21'], kubelet },
    ],
  };
  const workers = clusterOf(spec).workers.map((worker) => ({ ...worker, addresses: ['127.0.0.1'] }));
  const context = {
    journal: enterPhase(beginJournal(['kubernetes'], new Date()), 'trust', new Date()),
    run: {
      signal: new AbortController().signal,
      store: { directory: '/nonexistent/pki', shown: (path: string) => path, read: (path: string) => FILES.get(path) },
      config: { cluster: { controlPlaneNodes: [], workers } },
    },
    rendered: { fileSets: (await render(spec)).fileSets.slice(1), identities: { superAdmin: client } },
  } as unknown as PhaseContext;

  const evidence = { problems: [], findings: [], unverified: [] };
  await checkTrustedCas(context, evidence);
  return evidence;
}

test('a kubelet that trusts both CAs is verified', async () => {
  expect(await check([old, fresh])).toEqual({ problems: [], findings: [], unverified: [] });
});

test('a kubelet that trusts only the old CA is reported', async () => {
  expect((await check([old])).findings).toMatchObject([
    { object: 'Node w1', severity: 'error', message: expect.stringContaining('does not trust both CAs') },
  ]);
});

test('a kubelet that listens only on loopback is unverified, although a kubelet responds on this machine', async () => {
  const { unverified } = await check([old, fresh], { address: '127.0.0.1' });
  expect(unverified).toEqual([expect.stringContaining('kubelet of w1')]);
});
