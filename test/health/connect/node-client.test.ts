import { expect, test } from 'vitest';
import { openNodeClient } from '../../../src/health/connect/node-client.ts';
import type { Transport } from '../../../src/machines/transport.ts';
import type { Pki } from '../../../src/pki/pki.ts';
import { readCertificate } from '../../../src/pki/x509/certificate.ts';
import { testAuthority } from '../../support/probe-pki.ts';
import { httpsServer } from '../../support/probe-servers.ts';

const ETCD = `spec:
  containers:
    - name: etcd
      command: [etcd, --listen-client-urls=https://127.0.0.1:2379, --listen-peer-urls=https://10.0.0.11:2380]
`;

test('the certificate of each server of a node is read, even if it requires a client certificate', async () => {
  const authority = await testAuthority();
  const [leaf, own] = [await authority.issue(), await authority.issue()];
  const old = await authority.issue({ made: -20, validity: 10 });
  const clientCa = authority.ca;
  const servers = new Map([
    [2379, await httpsServer({ leaf, clientCa, maxVersion: 'TLSv1.2' }, () => undefined)],
    [2380, await httpsServer({ leaf: old, clientCa }, () => undefined)],
    [10_250, { host: '127.0.0.1', port: 1 }],
  ]);
  const forward: Transport['forward'] = async (_, port) => servers.get(port) ?? { host: '', port: 0 };
  const pki = {
    authorities: new Map([['etcd', { bundle: authority.ca }]]),
    nodes: new Map([['cp1', new Map([['etcd/healthcheck-client', own]])]]),
  } as unknown as Pki;
  const client = openNodeClient({ node: 'cp1', forward } as Transport, pki, new AbortController().signal);
  client.learn([{ path: '/etc/kubernetes/manifests/etcd.yaml', text: ETCD }]);
  const { fingerprint } = readCertificate(leaf.certificate);
  expect(await client.certificate('etcd')).toMatchObject({ port: 2379, certificate: { fingerprint } });
  const expired = readCertificate(old.certificate).fingerprint;
  expect(await client.certificate('etcd-peer')).toMatchObject({ port: 2380, certificate: { fingerprint: expired } });
  expect(await client.certificate('kubelet', 10_250)).toMatchObject({ certificate: 'connection refused' });
  expect(await client.certificate('kube-scheduler')).toBeUndefined();
});
