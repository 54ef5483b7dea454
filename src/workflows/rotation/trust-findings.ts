/**
 * Finds the API objects that contain the old CA but not the new one, such as ConfigMaps and webhooks. Part of the
 * survey of a rotation (survey.ts).
 */

import { AUTHENTICATION, AUTHENTICATION_PATH, bundlesInClusterInfo } from '../../health/certificates/held.ts';
import { fullName, nameOf } from '../../kubernetes/api/manifest.ts';
import {
  type ApiObject,
  type ConfigMap,
  decodeBase64,
  PATHS,
  type Secret,
  type WebhookConfiguration,
} from '../../kubernetes/api/objects.ts';
import { type CaPair, trustsOnlyOld } from '../../pki/trust/trust-bundles.ts';
import { isActiveNamespace, ROOT_CA } from '../../rollout/objects/wait-for-trust.ts';
import { suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';
import { type ApiReader, listForRotation, type RotationDiagnostic } from './findings.ts';

/** An object in the API that contains trusted CAs. */
interface TrustPlace extends Omit<RotationDiagnostic, 'message'> {
  /** Trusted certificates as PEM, by the name of the field. */
  readonly bundles: Readonly<Record<string, string | undefined>>;
  /** The text that follows `trusts only the old CA` in the message. It gets the names of the fields that lack the new CA. */
  readonly detail: (fields: string) => string;
}

/** A finding if the place trusts the old CA but not the new one. */
function checkPlace(
  { bundles, detail, ...finding }: TrustPlace,
  pair: CaPair | undefined,
): readonly RotationDiagnostic[] {
  if (!pair) return [];

  const fields = Object.keys(bundles).filter((field) => trustsOnlyOld(bundles[field] ?? '', pair));
  if (!fields.length) return [];

  const message = `trusts only the old CA${detail(listed(fields))}`;
  return [{ ...finding, message }];
}

/** Checks the CAs with which aggregated API servers (metrics-server, …) verify clients and the kube-apiserver. */
export async function surveyAuthentication(
  { api, signal }: ApiReader,
  kubernetes: CaPair | undefined,
  frontProxy: CaPair | undefined,
): Promise<readonly RotationDiagnostic[]> {
  const configMap = await api.get(AUTHENTICATION_PATH, { signal });
  const place = (field: string, clients: string): TrustPlace => ({
    code: AUTHENTICATION,
    object: `ConfigMap kube-system/${AUTHENTICATION}`,
    bundles: { [field]: configMap?.data?.[field] },
    detail: (fields) => ` in ${fields}: aggregated apiservers would reject ${clients}`,
    hint: `the apiservers update it within a minute; if not, ${suggest('bootstrap status')} shows why`,
    severity: 'error',
  });

  return [
    ...checkPlace(place('client-ca-file', 'client certificates'), kubernetes),
    ...checkPlace(place('requestheader-client-ca-file', 'the apiserver'), frontProxy),
  ];
}

/** Checks all other objects in the API that contain the cluster CA. */
export async function surveyClusterCa(
  reader: ApiReader,
  pair: CaPair,
  tokenSecrets: readonly Secret[],
): Promise<readonly RotationDiagnostic[]> {
  // the numbers are page sizes
  const [clusterInfo, namespaces, rootCas, validating, mutating, apiServices, crds] = await Promise.all([
    reader.api.get(PATHS.configMaps.named('kube-public', 'cluster-info'), { signal: reader.signal }),
    listForRotation(reader, PATHS.namespaces.all, 500),
    listForRotation(reader, PATHS.configMaps.all, 500, `metadata.name=${ROOT_CA}`),
    listForRotation(reader, PATHS.validatingWebhooks.all, 50),
    listForRotation(reader, PATHS.mutatingWebhooks.all, 50),
    listForRotation(reader, PATHS.apiServices.all, 200),
    // a single CRD may have a megabyte: keep the pages small
    listForRotation(reader, PATHS.crds.all, 5),
  ]);

  const places = [
    clusterInfoPlace(clusterInfo),
    ...tokenSecrets.map(tokenSecretPlace),
    ...validating.map((each) => webhookPlace('ValidatingWebhookConfiguration', each)),
    ...mutating.map((each) => webhookPlace('MutatingWebhookConfiguration', each)),
    ...apiServices.map((each) =>
      serverPlace('api-service', 'APIService', each, { caBundle: decodeBase64(each.spec?.caBundle) }),
    ),
    ...crds.map((each) => {
      const bundle = decodeBase64(each.spec?.conversion?.webhook?.clientConfig?.caBundle);
      return serverPlace('crd', 'CustomResourceDefinition', each, {
        'conversion.webhook.clientConfig.caBundle': bundle,
      });
    }),
  ];

  const byNamespace = new Map(rootCas.map((each) => [each.metadata?.namespace, each]));
  return [
    ...places.flatMap((place) => checkPlace(place, pair)),
    ...namespaces
      .filter(isActiveNamespace)
      .map(nameOf)
      .flatMap((name) => checkRootCa(name, byNamespace.get(name), pair)),
  ];
}

/** The CA with which the pods of a namespace verify the kube-apiserver. */
function checkRootCa(namespace: string, configMap: ConfigMap | undefined, pair: CaPair): readonly RotationDiagnostic[] {
  const common = { code: ROOT_CA, object: `ConfigMap ${namespace}/${ROOT_CA}`, severity: 'error' } as const;
  if (!configMap) {
    const hint = `kube-controller-manager creates it: ${suggest('bootstrap status')} shows whether it is healthy`;
    return [{ ...common, message: 'does not exist', hint }];
  }

  const hint = `kube-controller-manager re-creates it: \`kubectl delete configmap ${ROOT_CA} -n ${namespace}\``;
  return checkPlace({ ...common, bundles: { 'ca.crt': configMap.data?.['ca.crt'] }, detail: () => '', hint }, pair);
}

/** The CA for joining machines. */
function clusterInfoPlace(configMap: ConfigMap | undefined): TrustPlace {
  const bundles = bundlesInClusterInfo(configMap);
  return {
    code: 'cluster-info',
    object: 'ConfigMap kube-public/cluster-info',
    bundles: Object.fromEntries(bundles.entries()),
    detail: () => ': joining machines would not trust the apiservers',
    hint: `${suggest('bootstrap apply')} updates it`,
    severity: 'error',
  };
}

/** Only the CA is read from these Secrets. */
const tokenSecretPlace = (secret: Secret): TrustPlace => ({
  code: 'token-secret',
  object: `Secret ${fullName(secret)}`,
  bundles: { 'ca.crt': decodeBase64(secret.data?.['ca.crt']) },
  detail: (fields) => ` in ${fields}, and so do copies of it`,
  hint: `kube-controller-manager updates it: \`kubectl annotate secret ${nameOf(secret)} -n ${secret.metadata?.namespace} bootstrap/looked-at=\`, then copy it to where it is used`,
  severity: 'error',
});

/** The user's own servers that kube-apiserver calls. They keep their certificates until the user renews them. */
const serverPlace = (
  code: RotationDiagnostic['code'],
  objectKind: string,
  object: ApiObject,
  bundles: TrustPlace['bundles'],
  where = (fields: string) => fields,
): TrustPlace => ({
  code,
  object: `${objectKind} ${nameOf(object)}`,
  bundles,
  detail: (fields) => ` in ${where(fields)}: connections fail once its server gets a certificate of the new CA`,
  hint: `add both CAs (\`kubectl get configmap ${ROOT_CA} -o jsonpath='{.data.ca\\.crt}'\` shows them), unless a controller manages it: \`kubectl edit ${objectKind.toLowerCase()} ${nameOf(object)}\``,
  severity: 'warning',
});

function webhookPlace(objectKind: string, object: WebhookConfiguration): TrustPlace {
  const bundles = (object.webhooks ?? []).map(({ name, clientConfig }) => [name, decodeBase64(clientConfig?.caBundle)]);
  return serverPlace('webhook', objectKind, object, Object.fromEntries(bundles), (names) => `the caBundle of ${names}`);
}
