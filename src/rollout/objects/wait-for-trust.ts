import type { ApiClient } from '../../clients/api-client.ts';
import { poll } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type ConfigMap, type Namespace, PATHS } from '../../kubernetes/api/objects.ts';
import { trustsAll } from '../../pki/trust/trust-bundles.ts';
import type { Pending } from '../../util/failed-check.ts';
import type { Pem } from '../../util/secret.ts';
import { count, listed } from '../../util/text.ts';
import type { WaitOptions } from '../../util/wait.ts';

export const ROOT_CA = 'kube-root-ca.crt';
export const AUTHENTICATION = 'extension-apiserver-authentication';
export const AUTHENTICATION_PATH = PATHS.configMaps.named('kube-system', AUTHENTICATION);

/** Kubernetes creates no ConfigMaps in a namespace that is being deleted. */
export const isActiveNamespace = ({ status }: Namespace): boolean => status?.phase !== 'Terminating';

/**
 * Waits until kube-root-ca.crt contains exactly these CAs in every namespace. The leading kube-controller-manager writes it, and
 * reads its --root-ca-file only at startup.
 * @returns what is still pending after the timeout; empty on success
 * @throws BootstrapError `failed` if interrupted
 */
export function waitForRootCas(api: ApiClient, wanted: Pem, options: WaitOptions): Promise<readonly Pending[]> {
  const path = PATHS.configMaps.all;
  const fieldSelector = `metadata.name=${ROOT_CA}`;

  return poll({ ...options, watch: watchObjects(api, [{ path, fieldSelector }]) }, async (call) => {
    const [namespaces, configMaps] = await Promise.all([
      api.list(PATHS.namespaces.all, call),
      api.list(path, { ...call, query: { fieldSelector } }),
    ]);

    const upToDate = configMaps.filter((one) => trustsAll(one.data?.['ca.crt'] ?? '', wanted, 'exactly'));
    const upToDateNamespaces = new Set(upToDate.map((one) => one.metadata?.namespace));
    const outdated = namespaces
      .filter((one) => isActiveNamespace(one) && !upToDateNamespaces.has(nameOf(one)))
      .map(nameOf);
    if (!outdated.length) return [];
    return [
      `${ROOT_CA} does not contain exactly the trusted CAs in ${count(outdated.length, 'namespace')}: ${listed(outdated.sort())}`,
    ];
  });
}

/** The CAs that aggregated API servers should trust, by field of the ConfigMap; undefined = not checked. */
type DesiredAuthentication = Readonly<Record<'client-ca-file' | 'requestheader-client-ca-file', Pem | undefined>>;

/** Waits until the ConfigMap for aggregated API servers contains these CAs. Like `waitForRootCas`. */
export function waitForAuthentication(
  api: ApiClient,
  wanted: DesiredAuthentication,
  options: WaitOptions,
  how: 'at-least' | 'exactly' = 'at-least',
): Promise<readonly Pending[]> {
  return poll({ ...options, watch: watchObjects(api, [AUTHENTICATION_PATH]) }, async (call) =>
    unsettledAuthentication(await api.get(AUTHENTICATION_PATH, call), wanted, how),
  );
}

function unsettledAuthentication(
  configMap: ConfigMap | undefined,
  wanted: DesiredAuthentication,
  how: 'at-least' | 'exactly',
): readonly string[] {
  if (!configMap) return [`${AUTHENTICATION} does not exist`];

  return Object.entries(wanted).flatMap(([field, ca]) => {
    const bundle = configMap.data?.[field] ?? '';
    if (ca === undefined || trustsAll(bundle, ca, how)) return [];
    const problem = trustsAll(bundle, ca, 'at-least') ? 'still contains another CA' : 'lacks a trusted CA';
    return [`${field} of ${AUTHENTICATION} ${problem}`];
  });
}

/**
 * Removes the old CA from the ConfigMap for aggregated API servers. kube-apiservers only add their CAs to it and never remove one
 * that has not expired (measured with 1.36.2; pkg/controlplane/controller/clusterauthenticationtrust). So the ConfigMap is
 * deleted, and a kube-apiserver re-creates it within a minute. All kube-apiservers must already have stopped trusting the old CA,
 * or they would add it again.
 * @throws also ProbeError if it cannot be deleted
 */
export async function forgetOldAuthentication(
  api: ApiClient,
  wanted: DesiredAuthentication,
  options: WaitOptions,
): Promise<readonly Pending[]> {
  const call = { signal: options.signal };
  const configMap = await api.get(AUTHENTICATION_PATH, call);
  if (!unsettledAuthentication(configMap, wanted, 'exactly').length) return [];

  await api.delete(AUTHENTICATION_PATH, call);
  return waitForAuthentication(api, wanted, options, 'exactly');
}
