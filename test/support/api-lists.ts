import type { ApiClient } from '../../src/clients/api-client.ts';
import type { JsonMap } from '../../src/util/json.ts';
import { type ObjectsServer, objectsServer } from './objects-server.ts';

/** The collections that a survey reads, by the last part of their path. */
const COLLECTIONS = {
  namespaces: '/api/v1/namespaces',
  configmaps: '/api/v1/configmaps',
  secrets: '/api/v1/secrets',
  nodes: '/api/v1/nodes',
  pods: '/api/v1/pods',
  replicasets: '/apis/apps/v1/replicasets',
  validating: '/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations',
  mutating: '/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations',
  apiservices: '/apis/apiregistration.k8s.io/v1/apiservices',
  crds: '/apis/apiextensions.k8s.io/v1/customresourcedefinitions',
  csrs: '/apis/certificates.k8s.io/v1/certificatesigningrequests',
} as const;

type Collections = Partial<Record<keyof typeof COLLECTIONS, readonly JsonMap[]>>;

export interface ListsServer extends ObjectsServer {
  /** Replaces the objects in these collections; others do not change. */
  list(collections: Collections): void;
  /** Text responses that replace the normal ones, by path. */
  readonly texts: Map<string, { readonly status: number; readonly text: string }>;
}

/** The simulated API server of test/support/objects-server.ts with empty collections. */
export async function listsServer(): Promise<ListsServer> {
  const server = await objectsServer();
  const texts: ListsServer['texts'] = new Map();
  const list = (collections: Collections) => {
    for (const [name, items] of Object.entries(collections)) {
      server.put(COLLECTIONS[name as keyof typeof COLLECTIONS], { kind: 'List', items });
    }
  };
  list(Object.fromEntries(Object.keys(COLLECTIONS).map((name) => [name, []])));
  const { api: own } = server;
  const api: ApiClient = {
    ...own,
    request: async (method, path, options) => {
      const text = texts.get(path);
      return text ? { ...text, body: undefined } : own.request(method, path, options);
    },
  };
  return Object.assign(server, { api, list, texts });
}

/** An object with or without a namespace. */
export function object(name: string, more: JsonMap = {}, namespace?: string): JsonMap {
  return { metadata: { name, ...(namespace !== undefined && { namespace }) }, ...more };
}
