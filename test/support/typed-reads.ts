import type { ApiClient, ListOptions } from '../../src/clients/api-client.ts';
import type { JsonMap } from '../../src/util/json.ts';

/** A fake `list` of the API client. Like the API server, it is trusted to return objects of the type of each path. */
export const listing = (list: (path: string, options?: ListOptions) => readonly JsonMap[]): ApiClient['list'] =>
  (async (path: string, options?: ListOptions) => list(path, options)) as ApiClient['list'];

/** A fake `get` of the API client; see {@link listing}. */
export const getting = (get: (path: string) => JsonMap | undefined): ApiClient['get'] =>
  (async (path: string) => get(path)) as ApiClient['get'];
