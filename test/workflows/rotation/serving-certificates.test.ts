import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { createServer } from 'node:tls';
import { expect, onTestFinished, test } from 'vitest';
import { foundFile } from '../../../src/node-files/node-files.ts';
import { beginJournal, enterPhase, markWorkersDone } from '../../../src/pki/rotation/journal.ts';
import { KUBELET_CONFIG } from '../../../src/render/layout.ts';
import type { RotationContext } from '../../../src/workflows/rotation/context.ts';
import {
  checkServingCertificates,
  renewServingCertificates,
} from '../../../src/workflows/rotation/serving-certificates.ts';
import { clusterOf } from '../../support/render-fixtures.ts';
import { type MadeAuthority, madeAuthority } from './authorities.ts';

const [old, fresh, other] = await Promise.all([madeAuthority(), madeAuthority(), madeAuthority()]);

const FILES = new Map([
  ['ca.crt', { text: old.certificate }],
  ['rotation/new/ca.crt', { text: fresh.certificate }],
]);

const cluster = clusterOf({
  nodes: [
    { name: 'cp1', addresses: ['192.0.2.11'] },
    { name: 'w1', role: 'worker', addresses: ['192.0.2.21'] },
  ],
});

/** A worker after the phase issue, whose kubelet gets a certificate of the new CA when it restarts. */
async function kubeletWith(issuer: MadeAuthority, { isExternal = false, isApproved = true, settings = '' } = {}) {
  const tls = async (ca: MadeAuthority) => {
    const { certificate, key } = await ca.issue({ commonName: 'system:node:w1' });
    return { cert: certificate, key: key.reveal() };
  };
  const server = createServer(await tls(issuer), (socket) => socket.on('error', () => {})).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const config = foundFile(KUBELET_CONFIG, Buffer.from(`serverTLSBootstrap: true\nport: ${port}\n${settings}`), {
    kind: 'kubelet',
  });
  const removed: string[] = [];
  const ignore = async () => {};
  const restartKubeletWithout = async (file: string) => {
    removed.push(file);
    server.setSecureContext(isApproved ? await tls(fresh) : {});
  };
  const request = {
    metadata: { name: 'csr-1' },
    spec: { signerName: 'kubernetes.io/kubelet-serving', username: 'system:node:w1' },
  };
  const context = {
    api: { list: async (path: string) => (path.endsWith('/certificatesigningrequests') ? [request] : []) },
    journal: markWorkersDone(enterPhase(beginJournal(['kubernetes'], new Date()), 'issue', new Date()), ['w1']),
    run: {
      signal: new AbortController().signal,
      note: ignore,
      waiting: ignore,
      settings: { settleMs: 0, times: { readySeconds: 5 } },
      store: {
        directory: '/nonexistent/pki',
        shown: (path: string) => `/nonexistent/pki/${path}`,
        read: (path: string) => FILES.get(path),
      },
      config: {
        cluster: {
          ...cluster,
          workers: cluster.workers.map((worker) => ({ ...worker, addresses: ['127.0.0.1'] })),
        },
      },
    },
    rendered: {
      fileSets: [{ node: 'w1', files: [config] }],
      identities: { authorities: new Map([['kubernetes', isExternal ? {} : fresh]]) },
    },
    connections: {
      controlPlane: [],
      workers: [{ name: 'w1', agent: { lock: ignore, unlock: ignore, restartKubeletWithout } }],
      routesTo: (_: string, address: unknown) => [async () => address],
    },
  } as unknown as RotationContext;
  return { context, removed };
}

test('a serving certificate of the old CA is noticed, and replaced once', async () => {
  const { context, removed } = await kubeletWith(old);
  const evidence = { problems: [], findings: [], unverified: [] };
  for (const _ of [1, 2]) {
    await checkServingCertificates(context, evidence);
    await renewServingCertificates(context);
  }
  expect(evidence.findings).toMatchObject([{ object: 'Node w1', severity: 'error' }]);
  expect(removed).toEqual(['/var/lib/kubelet/pki/kubelet-server-current.pem']);
});

test('without SSH, a kubelet that listens only on loopback is unverified', async () => {
  const { context } = await kubeletWith(fresh, { settings: 'address: 127.0.0.1\n' });
  const evidence = { problems: [], findings: [], unverified: [] };
  await checkServingCertificates(context, evidence);
  expect(evidence.unverified).toEqual(['the serving certificates of the kubelets of w1']);
});

test('a certificate of a different signer is kept', async () => {
  const { context, removed } = await kubeletWith(other);
  await renewServingCertificates(context);
  expect(removed).toEqual([]);
});

test('if the cluster cannot sign a new certificate, the old one is kept and blocks the rotation', async () => {
  const { context, removed } = await kubeletWith(old, { isExternal: true });
  await expect(renewServingCertificates(context)).rejects.toThrow('sign its request with the external CA');
  expect(removed).toEqual([]);
});

test('a request that only the user can approve stops every run', async () => {
  const { context, removed } = await kubeletWith(old, { isApproved: false });
  for (const _ of [1, 2])
    await expect(renewServingCertificates(context)).rejects.toThrow('kubectl certificate approve csr-1');
  expect(removed).toHaveLength(1);
});
