import type * as models from '@kubernetes/client-node';
import type { Json, JsonMap } from '../../util/json.ts';

/** Types of the Kubernetes API objects that bootstrap reads, with only the fields that it uses, and their URL paths. */

/**
 * A model of `@kubernetes/client-node` as the API server sends it: times are strings, and reserved words such as `default` have no
 * underscore. All fields are optional, because Go omits empty values and sends even required lists as null. The `$…` and
 * `x-kubernetes-…` fields in the schemas of CustomResourceDefinitions are not mapped: do not read them by these types.
 */
type Wire<T> = unknown extends T
  ? Json
  : T extends Date
    ? string
    : T extends readonly (infer Item)[]
      ? readonly Wire<Item>[]
      : T extends object
        ? string extends keyof T
          ? { readonly [key: string]: Wire<T[keyof T]> }
          : {
              readonly [Key in keyof T as Key extends `_${infer Word}` ? Word : Key]?: Wire<Exclude<T[Key], undefined>>;
            }
        : T;

/** Any object of the API. */
export type ApiObject = Wire<models.KubernetesObject>;
export type ConfigMap = Wire<models.V1ConfigMap>;
export type Node = Wire<models.V1Node>;
export type Pod = Wire<models.V1Pod>;
export type PersistentVolume = Wire<models.V1PersistentVolume>;
export type Secret = Wire<models.V1Secret>;
export type CertificateSigningRequest = Wire<models.V1CertificateSigningRequest>;
export type DaemonSet = Wire<models.V1DaemonSet>;
export type Deployment = Wire<models.V1Deployment>;
export type ReplicaSet = Wire<models.V1ReplicaSet>;
export type StatefulSet = Wire<models.V1StatefulSet>;
export type Lease = Wire<models.V1Lease>;
export type Namespace = Wire<models.V1Namespace>;
export type NetworkPolicy = Wire<models.V1NetworkPolicy>;
export type Service = Wire<models.V1Service>;
export type ApiEvent = Wire<models.CoreV1Event>;
export type ApiService = Wire<models.V1APIService>;
export type CustomResourceDefinition = Wire<models.V1CustomResourceDefinition>;
export type WebhookConfiguration = Wire<models.V1ValidatingWebhookConfiguration>;
export type TokenRequest = Wire<models.AuthenticationV1TokenRequest>;
export type TokenReview = Wire<models.V1TokenReview>;
export type NodeSelectorTerm = Wire<models.V1NodeSelectorTerm>;
export type NodeTaint = Wire<models.V1Taint>;
export type Toleration = Wire<models.V1Toleration>;
export type Webhook = Wire<models.V1ValidatingWebhook>;
/** Discovery documents: the versions of a group, and the resources of a version. */
export type ApiGroup = Wire<models.V1APIGroup>;
export type ApiResourceList = Wire<models.V1APIResourceList>;
export type List<T extends JsonMap> = { readonly metadata?: Wire<models.V1ListMeta>; readonly items?: readonly T[] };
/** The response to a request that failed. */
export type ApiStatus = Wire<models.V1Status>;

declare const OBJECT_TYPE: unique symbol;

/** The path of an object or collection in the API, with the type of its objects. For a plain string, that is `JsonMap`. */
export type ApiPath<T extends JsonMap = JsonMap> = string & { readonly [OBJECT_TYPE]?: T };

function clusterScoped<T extends JsonMap>(group: string, plural: string) {
  const all: ApiPath<T> = `${group}/${plural}`;
  return { all, named: (name: string): ApiPath<T> => `${all}/${encodeURIComponent(name)}` };
}

function namespaced<T extends JsonMap>(group: string, plural: string) {
  const inside = (namespace: string) =>
    clusterScoped<T>(`${group}/namespaces/${encodeURIComponent(namespace)}`, plural);
  return {
    all: clusterScoped<T>(group, plural).all,
    in: (namespace: string) => inside(namespace).all,
    named: (namespace: string, name: string) => inside(namespace).named(name),
  };
}

const CORE = '/api/v1';
const APPS = '/apis/apps/v1';
const RBAC = '/apis/rbac.authorization.k8s.io/v1';
const ADMISSION = '/apis/admissionregistration.k8s.io/v1';

/** Paths for the API client: `PATHS.nodes.all`, `PATHS.pods.in('kube-system')`, `PATHS.secrets.named(namespace, name)`. */
export const PATHS = {
  configMaps: namespaced<ConfigMap>(CORE, 'configmaps'),
  events: namespaced<ApiEvent>(CORE, 'events'),
  namespaces: clusterScoped<Namespace>(CORE, 'namespaces'),
  nodes: clusterScoped<Node>(CORE, 'nodes'),
  persistentVolumes: clusterScoped<PersistentVolume>(CORE, 'persistentvolumes'),
  persistentVolumeClaims: namespaced<ApiObject>(CORE, 'persistentvolumeclaims'),
  pods: namespaced<Pod>(CORE, 'pods'),
  replicationControllers: namespaced<ApiObject>(CORE, 'replicationcontrollers'),
  secrets: namespaced<Secret>(CORE, 'secrets'),
  services: namespaced<Service>(CORE, 'services'),
  daemonSets: namespaced<DaemonSet>(APPS, 'daemonsets'),
  deployments: namespaced<Deployment>(APPS, 'deployments'),
  replicaSets: namespaced<ReplicaSet>(APPS, 'replicasets'),
  statefulSets: namespaced<StatefulSet>(APPS, 'statefulsets'),
  jobs: namespaced<ApiObject>('/apis/batch/v1', 'jobs'),
  mutatingWebhooks: clusterScoped<WebhookConfiguration>(ADMISSION, 'mutatingwebhookconfigurations'),
  validatingWebhooks: clusterScoped<WebhookConfiguration>(ADMISSION, 'validatingwebhookconfigurations'),
  apiServices: clusterScoped<ApiService>('/apis/apiregistration.k8s.io/v1', 'apiservices'),
  crds: clusterScoped<CustomResourceDefinition>('/apis/apiextensions.k8s.io/v1', 'customresourcedefinitions'),
  csrs: clusterScoped<CertificateSigningRequest>('/apis/certificates.k8s.io/v1', 'certificatesigningrequests'),
  tokenReviews: clusterScoped<TokenReview>('/apis/authentication.k8s.io/v1', 'tokenreviews'),
  endpointSlices: namespaced<Wire<models.V1EndpointSlice>>('/apis/discovery.k8s.io/v1', 'endpointslices'),
  clusterRoles: clusterScoped<ApiObject>(RBAC, 'clusterroles'),
  clusterRoleBindings: clusterScoped<Wire<models.V1ClusterRoleBinding>>(RBAC, 'clusterrolebindings'),
  roleBindings: namespaced<Wire<models.V1RoleBinding>>(RBAC, 'rolebindings'),
  leases: namespaced<Lease>('/apis/coordination.k8s.io/v1', 'leases'),
  serviceCidrs: clusterScoped<Wire<models.V1ServiceCIDR>>('/apis/networking.k8s.io/v1', 'servicecidrs'),
  networkPolicies: namespaced<NetworkPolicy>('/apis/networking.k8s.io/v1', 'networkpolicies'),
} as const;

/** Decodes a base64 value, as in `caBundle` and Secrets; '' if it is not set. */
export const decodeBase64 = (value: string | undefined): string => Buffer.from(value ?? '', 'base64').toString('utf8');

/** A condition in the status of an object, such as `Ready`. */
export function conditionOf<Condition extends { readonly type?: string }>(
  object: { readonly status?: { readonly conditions?: readonly Condition[] } } | undefined,
  type: string,
): Condition | undefined {
  return object?.status?.conditions?.find((condition) => condition.type === type);
}

/** The owner reference of the controller of an object. */
export const controllerOf = (object: ApiObject) => object.metadata?.ownerReferences?.find((owner) => owner.controller);

/** Whether a Node or a pod has the condition `Ready`. */
export const isReady = (object: Node | Pod | undefined): boolean =>
  object?.status?.conditions?.some(({ type, status }) => type === 'Ready' && status === 'True') === true;

/** Whether an object is being deleted. */
export const isTerminating = (object: ApiObject): boolean => object.metadata?.deletionTimestamp !== undefined;

export const isFinished = ({ status }: Pod): boolean => status?.phase === 'Succeeded' || status?.phase === 'Failed';

export const isMirrorPod = (pod: Pod): boolean =>
  pod.metadata?.annotations?.['kubernetes.io/config.mirror'] !== undefined;

/** Whether a pod is ready, and not being deleted. */
export const isServing = (pod: Pod): boolean => isReady(pod) && !isTerminating(pod);

export const uidOf = (object: ApiObject): string => object.metadata?.uid ?? '';
export const namespaceOf = (object: ApiObject): string => object.metadata?.namespace ?? '';
export const nodeNameOf = (pod: Pod | undefined): string => pod?.spec?.nodeName ?? '';

/** The addresses of a Node, in the order of these types, such as `InternalIP`. */
export const nodeAddresses = (node: Node | undefined, ...types: readonly string[]): readonly string[] =>
  types
    .flatMap((type) => node?.status?.addresses?.filter((each) => each.type === type) ?? [])
    .map(({ address = '' }) => address);
