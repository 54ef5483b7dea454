import { decodedAt, fullName, nameOf, readManifest } from '../../kubernetes/manifest.ts';
import { type Certificate, certificatesIn, isIssuedBy } from '../../pki/certificate.ts';
import { pemBlocks, unlessDamaged } from '../../pki/pem-blocks.ts';
import { type JsonMap, listAt, textAt } from '../../util/json.ts';
import type { Pem } from '../../util/secret.ts';
import { listed } from '../../util/text.ts';
import type { RotationFinding } from './findings.ts';
import type { Found } from './survey.ts';

export const ROOT_CA = 'kube-root-ca.crt';

/** Kubernetes creates no ConfigMaps in a namespace that is being deleted. */
export const isActiveNamespace = (namespace: JsonMap): boolean =>
  textAt(namespace, 'status', 'phase') !== 'Terminating';

/** An object in the API that contains a trusted CA. */
interface TrustPlace {
  readonly kind: RotationFinding['kind'];
  readonly in: keyof Found;
  /** Which CA it contains. */
  readonly ca: 'kubernetes' | 'frontProxy';
  readonly object: (object: JsonMap) => string;
  /** Trusted certificates as PEM, by the name of the field. */
  readonly bundles: (object: JsonMap) => Readonly<Record<string, string>>;
  /** Follows `trusts only the old CA`; `{}` is replaced with the names of the fields. */
  readonly detail: string;
  readonly remedy: (object: JsonMap) => string;
  readonly severity: RotationFinding['severity'];
}

const authentication = (ca: TrustPlace['ca'], field: string, clients: string): TrustPlace => ({
  kind: 'extension-apiserver-authentication',
  in: 'authentication',
  ca,
  object: () => 'ConfigMap kube-system/extension-apiserver-authentication',
  bundles: (object) => ({ [field]: textAt(object, 'data', field) }),
  detail: ` in {}: aggregated apiservers would reject ${clients}`,
  remedy: () => 'the apiservers update it within a minute; if not, `bootstrap status` shows why',
  severity: 'blocks',
});

/** The user's own servers that kube-apiserver calls. They keep their certificates until the user renews them. */
const called = (
  kind: RotationFinding['kind'],
  list: keyof Found,
  objectKind: string,
  bundles: TrustPlace['bundles'],
  where = '{}',
): TrustPlace => ({
  kind,
  in: list,
  ca: 'kubernetes',
  object: (object) => `${objectKind} ${nameOf(object)}`,
  bundles,
  detail: ` in ${where}: connections fail once its server gets a certificate of the new CA`,
  remedy: (object) =>
    `add both CAs (\`kubectl get configmap ${ROOT_CA} -o jsonpath='{.data.ca\\.crt}'\` shows them), unless a controller manages it: \`kubectl edit ${objectKind.toLowerCase()} ${nameOf(object)}\``,
  severity: 'tells',
});

const ofWebhooks: TrustPlace['bundles'] = (object) =>
  Object.fromEntries(
    listAt(object, 'webhooks').map((one) => [textAt(one, 'name'), decodedAt(one, 'clientConfig', 'caBundle')]),
  );
const CONVERSION = ['conversion', 'webhook', 'clientConfig', 'caBundle'];

const PLACES: readonly TrustPlace[] = [
  // the CA with which pods verify the kube-apiserver, in every namespace
  {
    kind: 'kube-root-ca.crt',
    in: 'rootCas',
    ca: 'kubernetes',
    object: (object) => `ConfigMap ${fullName(object)}`,
    bundles: (object) => ({ 'ca.crt': textAt(object, 'data', 'ca.crt') }),
    detail: '',
    remedy: (object) =>
      `kube-controller-manager re-creates it: \`kubectl delete configmap ${ROOT_CA} -n ${textAt(object, 'metadata', 'namespace')}\``,
    severity: 'blocks',
  },
  // the CA for joining machines
  {
    kind: 'cluster-info',
    in: 'clusterInfo',
    ca: 'kubernetes',
    object: () => 'ConfigMap kube-public/cluster-info',
    bundles: (object) =>
      Object.fromEntries(
        listAt(readManifest(textAt(object, 'data', 'kubeconfig')), 'clusters').map((cluster, i) => [
          i,
          decodedAt(cluster, 'cluster', 'certificate-authority-data'),
        ]),
      ),
    detail: ': joining machines would not trust the apiservers',
    remedy: () => '`bootstrap apply` updates it',
    severity: 'blocks',
  },
  // the CAs with which aggregated API servers (metrics-server, …) verify clients and the kube-apiserver
  authentication('kubernetes', 'client-ca-file', 'client certificates'),
  authentication('frontProxy', 'requestheader-client-ca-file', 'the apiserver'),
  // only the CA is read from these Secrets
  {
    kind: 'token-secret',
    in: 'tokenSecrets',
    ca: 'kubernetes',
    object: (object) => `Secret ${fullName(object)}`,
    bundles: (object) => ({ 'ca.crt': decodedAt(object, 'data', 'ca.crt') }),
    detail: ' in {}, and so do copies of it',
    remedy: (object) =>
      `kube-controller-manager updates it: \`kubectl annotate secret ${nameOf(object)} -n ${textAt(object, 'metadata', 'namespace')} bootstrap/looked-at=\`, then copy it to where it is used`,
    severity: 'blocks',
  },
  called('webhook', 'validating', 'ValidatingWebhookConfiguration', ofWebhooks, 'the caBundle of {}'),
  called('webhook', 'mutating', 'MutatingWebhookConfiguration', ofWebhooks, 'the caBundle of {}'),
  called('api-service', 'apiServices', 'APIService', (object) => ({ caBundle: decodedAt(object, 'spec', 'caBundle') })),
  called('crd', 'crds', 'CustomResourceDefinition', (object) => ({
    [CONVERSION.join('.')]: decodedAt(object, 'spec', ...CONVERSION),
  })),
];

/** All objects in the API that trust the old CA but not the new one. */
export function trustFindings(
  found: Found,
  pairs: Readonly<Record<TrustPlace['ca'], CaPair | undefined>>,
): readonly RotationFinding[] {
  return PLACES.flatMap((place) =>
    (found[place.in] ?? []).flatMap((object): readonly RotationFinding[] => {
      const pair = pairs[place.ca];
      const bundles = Object.entries(place.bundles(object));
      const old = bundles.filter(([, bundle]) => pair && trustsOnlyOld(bundle, pair)).map(([name]) => name);
      if (!old.length) return [];
      const { kind, severity } = place;
      const what = `trusts only the old CA${place.detail.replace('{}', () => listed(old))}`;
      return [{ kind, object: place.object(object), what, remedy: place.remedy(object), severity }];
    }),
  );
}

/**
 * The CA that is removed (called old in messages) and its replacement, as PEM with usually one certificate. In a rollback of the
 * rotation, the new one is removed.
 */
export interface CaPair {
  readonly old: Pem;
  readonly fresh: Pem;
}

/**
 * Whether a bundle trusts the old CA, but not the new one. CAs are compared by name and key, because all certificates of the same
 * CA verify the same leaf certificates.
 * @param bundle PEM from any source; invalid parts are ignored, like in Go
 */
export function trustsOnlyOld(bundle: string, { old, fresh }: CaPair): boolean {
  const held = certificatesOf(bundle);
  const holds = (pem: Pem) => certificatesOf(pem).some((ca) => held.some((one) => sameCa(one, ca)));
  return holds(old) && !holds(fresh);
}

/** Whether a bundle trusts all of these CAs; with `exactly`, also whether it trusts no others. */
export function trustsAll(bundle: string, wanted: Pem, how: 'at-least' | 'exactly'): boolean {
  const [held, all] = [certificatesOf(bundle), certificatesOf(wanted)];
  const isThere = (ca: Certificate, some: readonly Certificate[]) => some.some((one) => sameCa(one, ca));
  const hasAll = all.every((ca) => isThere(ca, held));
  return hasAll && (how === 'at-least' || held.every((ca) => isThere(ca, all)));
}

/** Whether one of these CAs has signed a certificate. */
export const comesFrom = (leaf: Certificate, ca: Pem): boolean =>
  certificatesOf(ca).some((issuer) => isIssuedBy(leaf, issuer));

/** The valid certificates in a text from any source; everything else is ignored. */
export function certificatesOf(text: string): readonly Certificate[] {
  return (unlessDamaged(() => pemBlocks(text)) ?? []).flatMap(({ pem }) => certificatesIn(pem));
}

const sameCa = (a: Certificate, b: Certificate): boolean =>
  a.subject.equals(b.subject) && a.publicKeyInfo.equals(b.publicKeyInfo);
