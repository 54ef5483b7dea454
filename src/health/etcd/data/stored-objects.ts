/** Decodes a few kinds of Kubernetes objects from etcd data, so that rules can be checked against that data without an API server. */

import type { ApiClient } from '../../../clients/api-client.ts';
import { PATHS } from '../../../kubernetes/api/objects.ts';
import { isMap, type JsonMap, mapOf, parseJson } from '../../../util/json.ts';
import { valuesAt } from './protobuf.ts';

/** An object in etcd data, reduced to the fields that decide whether a change of the cluster file is safe. */
export interface StoredObject {
  /** Its URL path in the API. */
  readonly path: string;
  readonly data: JsonMap;
}

interface Kind {
  /** Matches the key in etcd. Group 1 is the namespace (empty for Nodes), group 2 the name. */
  readonly key: RegExp;
  readonly path: (namespace: string, name: string) => string;
  /** Left out if only its existence matters. */
  readonly decode?: (object: Buffer) => JsonMap;
  /** The object is also reported if it cannot be decoded (it is encrypted), then with only its name. */
  readonly countsUnread?: true;
}

const textOf = (message: Buffer, ...path: readonly number[]): string => String(valuesAt(message, ...path)[0] ?? '');

/**
 * Returns a decoder for the names and images of the containers of a workload. Field 2 is `spec`, both in the workload and in its
 * pod template.
 * @param template the number of that field in the workload's `spec` (k8s.io/api, apps/v1/generated.proto)
 */
const imagesOf = (template: number) => (object: Buffer) => {
  const containersAt = (field: number) =>
    valuesAt(object, 2, template, 2, field).map((each) => ({ name: textOf(each, 1), image: textOf(each, 2) }));
  return { spec: { template: { spec: { initContainers: containersAt(20), containers: containersAt(2) } } } };
};

/**
 * The numbers are paths of protobuf fields: 1 is `metadata`, and 2 is `spec` or a ConfigMap's `data`.
 * See k8s.io/api, core/v1/generated.proto, and apimachinery, meta/v1/generated.proto.
 */
const KINDS: readonly Kind[] = [
  {
    key: /\/configmaps\/(kube-system|kube-flannel)\/(kubeadm-config|kube-proxy|kube-flannel-cfg)$/,
    path: PATHS.configMaps.named,
    decode: (object) => ({
      metadata: {
        managedFields: valuesAt(object, 1, 17).map((entry) => ({
          manager: textOf(entry, 1),
          fieldsV1: parseJson(textOf(entry, 7, 1)) ?? {},
        })),
      },
      data: mapOf(valuesAt(object, 2).map((entry) => [textOf(entry, 1), textOf(entry, 2)])),
    }),
  },
  {
    key: /\/services\/specs\/(default)\/(kubernetes)$/,
    path: PATHS.services.named,
    decode: (object) => ({ spec: { clusterIP: textOf(object, 2, 3) } }),
  },
  {
    key: /^\/[^/]+\/minions\/()([^/]+)$/,
    path: (_, name) => PATHS.nodes.named(name),
    decode: (object) => ({ spec: { podCIDRs: valuesAt(object, 2, 7).map(String), providerID: textOf(object, 2, 3) } }),
  },
  { key: /\/daemonsets\/([^/]+)\/([^/]+)$/, path: PATHS.daemonSets.named, decode: imagesOf(2), countsUnread: true },
  { key: /\/deployments\/(kube-system)\/([^/]+)$/, path: PATHS.deployments.named, decode: imagesOf(3) },
  { key: /\/pods\/(kube-system)\/((?:haproxy|keepalived)-[^/]+)$/, path: PATHS.pods.named },
];

/** Undefined for all other objects, and if the needed fields are encrypted. */
export function readStoredObject(key: string, value: Buffer): StoredObject | undefined {
  const kind = KINDS.find((each) => each.key.test(key));
  if (!kind) return undefined;

  const [, namespace = '', name = ''] = kind.key.exec(key) ?? [];
  const fields = kind.decode ? readValue(value, kind.decode) : {};
  if (!fields && !kind.countsUnread) return undefined;
  return { path: kind.path(namespace, name), data: { metadata: { name }, ...fields } };
}

/** Objects are stored as JSON, or as protobuf: a 4-byte prefix, then a runtime.Unknown whose field 2 is the object. */
function readValue(value: Buffer, decode: (object: Buffer) => JsonMap): JsonMap | undefined {
  if (value.toString('latin1', 0, 4) === 'k8s\0') return valuesAt(value.subarray(4), 2).map(decode)[0];
  const data = parseJson(value.toString());
  return isMap(data) ? data : undefined;
}

/** Responds to reads of these objects as an API server would after their restore. */
export function apiOfStored(objects: readonly StoredObject[]): Pick<ApiClient, 'what' | 'request' | 'list'> {
  return {
    what: 'the etcd data',
    request: async (_, path) => {
      const found = objects.find((each) => each.path === path);
      return { status: found ? 200 : 404, headers: {}, text: '', body: found?.data ?? { reason: 'NotFound' } };
    },
    list: async <T>(path: string) =>
      objects.filter((each) => each.path.startsWith(`${path}/`)).map(({ data }) => data as T),
  };
}
