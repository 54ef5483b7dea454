import { expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import type { Pki } from '../../../src/pki/pki.ts';
import { listPendingKubeletCsrs } from '../../../src/workflows/apply/finish/kubelet-certificates.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

test('certificate requests of kubelets are still handled after spec.kubelet.serverCertificates was removed', async () => {
  const request = {
    metadata: { name: 'csr-1' },
    spec: { signerName: 'kubernetes.io/kubelet-serving', username: 'system:node:w7' },
  };
  const list = async (path: string) => (path.endsWith('/certificatesigningrequests') ? [request] : []);
  const found = await listPendingKubeletCsrs({ list } as unknown as ApiClient, clusterOf(specOf(1)), {} as Pki);
  expect(found.map(({ user }) => user)).toEqual(['system:node:w7']);
});
