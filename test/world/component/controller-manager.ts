import { readFileSync } from 'node:fs';
import type { ApiClient } from '../api-client.ts';
import { certificatesIn } from '../authorities.ts';
import { at, type Json, type JsonMap, listAt, mapAt, textAt } from '../json.ts';
import { onChange } from '../watched.ts';
import { lead } from './election.ts';
import { type Flags, fatal, flag } from './flags.ts';
import { kubeconfigClient } from './kubeconfig-client.ts';
import { mayBeSigned, type SigningPair, signed, signingPair } from './signing.ts';

const ROOT_CA = 'kube-root-ca.crt';

/**
 * The leader of the fake kube-controller-managers creates in every namespace the ConfigMap kube-root-ca.crt, with the content that
 * --root-ca-file had at startup (pkg/controller/certificates/rootcacertpublisher), and the service account `default`. It approves
 * certificates for kubelets and signs them with the current content of --cluster-signing-cert-file.
 */
export function controllerManager(flags: Flags): void {
  const api = kubeconfigClient(flag(flags, 'kubeconfig'));
  const rootFile = flag(flags, 'root-ca-file');
  const rootCA = rootFile ? readFileSync(rootFile, 'utf8') : undefined;
  const pair = followedPair(flags);
  lead(api, 'kube-controller-manager', async () => {
    const namespaces = await namesIn(api, '/api/v1/namespaces');
    if (rootCA !== undefined) await publishRoot(api, namespaces, rootCA);
    await makeAccounts(api, namespaces);
    await observeNetworkPods(api);
    const signer = pair();
    if (signer) await signRequests(api, signer);
  });
}

/** An invalid key pair is fatal at startup; later it is ignored (pkg/controller/certificates/signer/ca_provider.go). */
function followedPair(flags: Flags): () => SigningPair | undefined {
  const files = [flag(flags, 'cluster-signing-cert-file'), flag(flags, 'cluster-signing-key-file')] as const;
  if (!files[0] || !files[1]) return () => undefined;
  let pair: SigningPair;
  try {
    pair = signingPair(...files);
  } catch (error) {
    return fatal(
      `error starting "certificatesigningrequest-signing-controller": failed to start kubernetes.io/kube-apiserver-client-kubelet certificate controller: ${(error as Error).message}`,
    );
  }
  onChange(files, () => {
    try {
      pair = signingPair(...files);
    } catch (error) {
      console.error(`E dynamic_serving_content.go:145] ${(error as Error).message}`);
    }
  });
  return () => pair;
}

/** Lists objects like informers, which accept cached data. */
const itemsOf = async (api: ApiClient, path: string, fields = ''): Promise<readonly Json[]> =>
  listAt((await api.request(`${path}?resourceVersion=0&fieldSelector=${encodeURIComponent(fields)}`)).body, 'items');

const namesIn = async (api: ApiClient, path: string): Promise<readonly string[]> =>
  (await itemsOf(api, path)).map((item) => textAt(item, 'metadata', 'name'));

async function publishRoot(api: ApiClient, namespaces: readonly string[], text: string): Promise<void> {
  const there = new Map(
    (await itemsOf(api, '/api/v1/configmaps', `metadata.name=${ROOT_CA}`)).map((item) => [
      textAt(item, 'metadata', 'namespace'),
      item,
    ]),
  );
  const data = { 'ca.crt': text };
  for (const namespace of namespaces) {
    const path = `/api/v1/namespaces/${namespace}/configmaps`;
    const live = there.get(namespace);
    const object = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: ROOT_CA, namespace }, data };
    if (!live) await api.request(path, { method: 'POST', body: object });
    else if (textAt(live, 'data', 'ca.crt') !== text || Object.keys(mapAt(live, 'data')).length !== 1) {
      await api.request(`${path}/${ROOT_CA}`, { method: 'PUT', body: { ...(live as JsonMap), data } });
    }
  }
}

async function makeAccounts(api: ApiClient, namespaces: readonly string[]): Promise<void> {
  const there = (await itemsOf(api, '/api/v1/serviceaccounts', 'metadata.name=default')).map((item) =>
    textAt(item, 'metadata', 'namespace'),
  );
  for (const namespace of namespaces.filter((name) => !there.includes(name))) {
    await api.request(`/api/v1/namespaces/${namespace}/serviceaccounts`, {
      method: 'POST',
      body: { apiVersion: 'v1', kind: 'ServiceAccount', metadata: { name: 'default', namespace } },
    });
  }
}

/** The machines have their network without pods (machine/services.ts), so these DaemonSets run on no node. */
async function observeNetworkPods(api: ApiClient): Promise<void> {
  for (const daemonSet of await itemsOf(api, '/apis/apps/v1/daemonsets')) {
    const [namespace, name] = [textAt(daemonSet, 'metadata', 'namespace'), textAt(daemonSet, 'metadata', 'name')];
    if (at(daemonSet, 'status') || !['kube-proxy', 'kube-flannel-ds', 'kube-router-firewall'].includes(name)) continue;
    await api.request(`/apis/apps/v1/namespaces/${namespace}/daemonsets/${name}/status`, {
      method: 'PATCH',
      type: 'application/merge-patch+json',
      body: { status: { observedGeneration: 1, desiredNumberScheduled: 0 } },
    });
  }
}

async function signRequests(api: ApiClient, pair: SigningPair): Promise<void> {
  const path = '/apis/certificates.k8s.io/v1/certificatesigningrequests';
  for (const request of await itemsOf(api, path)) {
    if (at(request, 'status', 'certificate') || !mayBeSigned(request)) continue;
    const csr = Buffer.from(textAt(request, 'spec', 'request'), 'base64').toString('utf8');
    const certificate = await signed(csr, pair);
    if (!certificatesIn(certificate).length) continue;
    const approved = { type: 'Approved', status: 'True', reason: 'AutoApproved' };
    await api.request(`${path}/${textAt(request, 'metadata', 'name')}/status`, {
      method: 'PATCH',
      type: 'application/merge-patch+json',
      body: { status: { conditions: [approved], certificate: Buffer.from(certificate).toString('base64') } },
    });
  }
}
