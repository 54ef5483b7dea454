import { type ApiClient, isSuccess, reasonOf } from '../../clients/api-client.ts';
import { patchObject, poll, retryFor } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { AUTHENTICATION, AUTHENTICATION_FIELDS, AUTHENTICATION_PATH } from '../../health/certificates/held.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { type ConfigMap, type Namespace, PATHS } from '../../kubernetes/api/objects.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { certificatesOf, trustsAll } from '../../pki/trust/trust-bundles.ts';
import { type Certificate, joinPem } from '../../pki/x509/certificate.ts';
import type { Pending } from '../../util/failed-check.ts';
import type { Pem } from '../../util/secret.ts';
import { count, listed } from '../../util/text.ts';
import type { WaitOptions } from '../../util/wait.ts';

/**
 * Kubernetes publishes the trusted CAs in ConfigMaps: in `kube-root-ca.crt` for pods, and in one more for aggregated
 * API servers. After a rotation or a restore, these functions wait until those have the desired CAs.
 */

export const ROOT_CA = 'kube-root-ca.crt';

/** Kubernetes creates no ConfigMaps in a namespace that is being deleted. */
export const isActiveNamespace = ({ status }: Namespace): boolean => status?.phase !== 'Terminating';

/**
 * Waits until kube-root-ca.crt contains exactly these CAs in every namespace. The leading kube-controller-manager writes it, and
 * reads its --root-ca-file only at startup.
 * @param isAllowed the additional CAs that it may contain
 * @returns what is still pending after the timeout; empty on success
 * @throws BootstrapError `failed` if interrupted
 */
export function waitForRootCas(
  api: ApiClient,
  desired: Pem,
  options: WaitOptions,
  isAllowed: (ca: Certificate) => boolean = () => false,
): Promise<readonly Pending[]> {
  const isUpToDate = (bundle: string) =>
    trustsAll(bundle, desired, 'at-least') &&
    certificatesOf(bundle).every((ca) => isAllowed(ca) || trustsAll(desired, ca.pem, 'at-least'));
  const path = PATHS.configMaps.all;
  const fieldSelector = `metadata.name=${ROOT_CA}`;

  return poll({ ...options, watch: watchObjects(api, [{ path, fieldSelector }]) }, async (call) => {
    const [namespaces, configMaps] = await Promise.all([
      api.list(PATHS.namespaces.all, call),
      api.list(path, { ...call, query: { fieldSelector } }),
    ]);

    const upToDate = configMaps.filter((one) => isUpToDate(one.data?.['ca.crt'] ?? ''));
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

/** Waits until the ConfigMap for aggregated API servers contains these CAs. Returns and throws like `waitForRootCas`. */
export function waitForAuthentication(
  api: ApiClient,
  desired: DesiredAuthentication,
  options: WaitOptions,
): Promise<readonly Pending[]> {
  return poll({ ...options, watch: watchObjects(api, [AUTHENTICATION_PATH]) }, async (call) =>
    unsettledAuthentication(await api.get(AUTHENTICATION_PATH, call), desired),
  );
}

function unsettledAuthentication(configMap: ConfigMap | undefined, desired: DesiredAuthentication): readonly string[] {
  if (!configMap) return [`${AUTHENTICATION} does not exist`];

  return Object.entries(desired).flatMap(([field, ca]) => {
    const bundle = configMap.data?.[field] ?? '';
    if (ca === undefined || trustsAll(bundle, ca, 'at-least')) return [];
    return [`${field} of ${AUTHENTICATION} lacks a trusted CA`];
  });
}

/**
 * Removes these CAs from the ConfigMap for aggregated API servers, and keeps all others. kube-apiservers only add their CAs to
 * it, and never remove one that has not expired (measured with 1.36.2; pkg/controlplane/controller/clusterauthenticationtrust).
 * All of them must already have stopped trusting these CAs, or they would add them again. Returns and throws like
 * `waitForRootCas`.
 */
export function removeFromAuthentication(
  api: Pick<ApiClient, 'what' | 'request' | 'get'>,
  isRemoved: (ca: Certificate, authority: AuthorityName) => boolean,
  options: WaitOptions,
): Promise<readonly Pending[]> {
  return poll({ pauseMs: 500, ...options }, async (call) => {
    const configMap = await api.get(AUTHENTICATION_PATH, call);
    const changed = AUTHENTICATION_FIELDS.flatMap(([field, authority]) => {
      const all = certificatesOf(configMap?.data?.[field] ?? '');
      const kept = all.filter((ca) => !isRemoved(ca, authority));
      return kept.length < all.length ? [[field, joinPem(kept)] as const] : [];
    });
    if (!changed.length) return [];

    // with the version, the patch cannot drop a CA that an API server has just added
    const metadata = { resourceVersion: configMap?.metadata?.resourceVersion ?? '' };
    const patch = { metadata, data: Object.fromEntries(changed) };
    const response = await patchObject(api, AUTHENTICATION_PATH, patch, retryFor(0, options.signal));
    // the next round verifies the result
    const why = isSuccess(response) ? 'an API server adds it again' : reasonOf(response);
    return changed.map(([field]) => `${field} of ${AUTHENTICATION} still contains a removed CA: ${why}`);
  });
}
