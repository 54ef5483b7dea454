/** The client for the Kubernetes API. It sends JSON through `https-client.ts`; `api-retry.ts` adds retries, and `api-watch.ts` watches. */

import { type ApiPath, type ApiStatus, type List, PATHS, type Pod } from '../kubernetes/api/objects.ts';
import type { Reach } from '../machines/transport.ts';
import { isMap, type Json, type JsonMap, jsonText, parseJson } from '../util/json.ts';
import type { SecretPem } from '../util/secret.ts';
import { type Connectable, type HttpAnswer, type HttpClient, linesOf, openHttp } from './https-client.ts';
import { ProbeError } from './probe-error.ts';

export interface ApiOptions {
  /** The address or socket to connect to. It may be the local end of a forwarded port. */
  readonly reach: Reach;
  /** IP address or name that the API server's certificate must be valid for. */
  readonly identity: string;
  /** PEM: the CA that must have issued the API server's certificate. */
  readonly ca: string;
  readonly cert: string;
  readonly key: SecretPem;
  /** The server's name in messages; default `the apiserver`. */
  readonly what?: string;
}

export interface ApiRequest {
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>;
  readonly body?: Json;
  /** Default `application/json`. */
  readonly contentType?: string;
  /** Default `application/json`. */
  readonly accept?: string;
  /** Timeout for the entire request; default 15. */
  readonly seconds?: number;
  readonly signal?: AbortSignal | undefined;
  /** Use a new connection. */
  readonly fresh?: boolean;
  /** For locks and polls: send the request, even if the client of a `ClusterState` has a response already. */
  readonly readAgain?: boolean;
  /** Request only the metadata of objects; not every server supports this. */
  readonly metadataOnly?: boolean;
  /** Keep only the matching lines of the response, which may then have any length. The timeout applies to each received chunk. */
  readonly lines?: Pick<RegExp, 'test'>;
}

export interface ApiAnswer extends HttpAnswer {
  /** Parsed JSON; undefined for other responses, such as `ok` of /readyz. */
  readonly body: Json | undefined;
}

export type CallOptions = Pick<ApiRequest, 'seconds' | 'signal' | 'readAgain'>;
export type ListOptions = CallOptions & Pick<ApiRequest, 'query' | 'metadataOnly'>;

/** Kubernetes objects as JSON, by their API paths. With a path from `PATHS`, the result has the type of that resource. */
export interface ApiClient extends Connectable {
  /** The server's name in messages. */
  readonly what: string;
  /**
   * Returns the response, whatever its status.
   * @throws ProbeError if there is none; the signal's reason if aborted
   */
  request(method: string, path: string, options?: ApiRequest): Promise<ApiAnswer>;
  /**
   * Undefined if the object does not exist.
   * @throws ProbeError, like all methods below
   */
  get<T extends JsonMap = JsonMap>(path: ApiPath<T>, options?: CallOptions): Promise<NoInfer<T> | undefined>;
  /** All objects of a collection, read in pages of 100 Nodes or 500 other objects, or of the `limit` in the query. */
  list<T extends JsonMap = JsonMap>(path: ApiPath<T>, options?: ListOptions): Promise<readonly NoInfer<T>[]>;
  /** Server-side apply: creates the object or changes only the given fields. Returns the resulting object. */
  apply(path: string, object: JsonMap, fieldManager: string): Promise<JsonMap>;
  /** Returns false if the object does not exist. */
  delete(path: string, options?: CallOptions): Promise<boolean>;
  close(): void;
}

/** The API for code that only reads. The type does not enforce that: `request` accepts any method. */
export type ReadingApi = Pick<ApiClient, 'what' | 'request' | 'get' | 'list'>;

const PAGE_ITEMS = 500;
/** A Node can have 18 KB, because it lists the images on its machine. */
const NODES_PAGE_ITEMS = 100;

/** Maximum length of the JSON of all pages together. It is enough for about 50,000 pods. */
const MAX_COLLECTION_CHARACTERS = 256 << 20;

/** @throws ProbeError `tls` if certificate, key or CA are invalid */
export function openApi({ reach, identity, ca, cert, key, what = 'the apiserver' }: ApiOptions): ApiClient {
  const http = openHttp({ what, reach, tls: { server: { ca, identity }, client: { certificate: cert, key } } });
  const request: ApiClient['request'] = (method, path, options = {}) => send(http, method, path, options);
  return { ...buildApi(what, request), connect: http.connect, close: () => http.close() };
}

/** The methods of a client that sends all its requests with this function. */
export function buildApi(what: string, request: ApiClient['request']): Omit<ApiClient, 'connect' | 'close'> {
  const requestObject = async (method: string, path: string, options: ApiRequest) => {
    const answer = await request(method, path, options);
    if (isSuccess(answer) && isMap(answer.body)) return answer;
    throw apiFailure(what, `${method} ${path}`, answer);
  };

  return {
    what,
    request,

    get: async <T extends JsonMap>(path: ApiPath<T>, options: CallOptions = {}) => {
      const answer = await request('GET', path, options);
      if (isSuccess(answer) && isMap(answer.body)) return bodyOf<T>(answer);
      if (isMissing(answer)) return undefined;
      throw apiFailure(what, `GET ${path}`, answer);
    },

    list: async <T extends JsonMap>(path: ApiPath<T>, options: ListOptions = {}) => {
      const found: T[] = [];
      let continueToken: string | undefined;
      let totalCharacters = 0;
      do {
        const limit = path === PATHS.nodes.all ? NODES_PAGE_ITEMS : PAGE_ITEMS;
        const query = { limit, ...options.query, continue: continueToken };
        const answer = await requestObject('GET', path, { ...options, query });
        totalCharacters += answer.text.length;
        if (totalCharacters > MAX_COLLECTION_CHARACTERS)
          throw new ProbeError(what, 'answer', `its list of ${path} is too long`);

        const page = bodyOf<List<T>>(answer);
        found.push(...(page?.items ?? []));
        continueToken = page?.metadata?.continue || undefined;
      } while (continueToken);
      return found;
    },

    apply: async (path, body, fieldManager) => {
      // the content type is YAML, which includes JSON
      const contentType = 'application/apply-patch+yaml';
      return bodyOf(await requestObject('PATCH', path, { contentType, query: { fieldManager }, body })) ?? {};
    },

    delete: async (path, options = {}) => {
      const answer = await request('DELETE', path, options);
      if (isSuccess(answer)) return true;
      if (isMissing(answer)) return false;
      throw apiFailure(what, `DELETE ${path}`, answer);
    },
  };
}

/** The pods of a node, in all namespaces. */
export function listPodsOn(api: Pick<ApiClient, 'list'>, node: string, signal: AbortSignal): Promise<readonly Pod[]> {
  return api.list(PATHS.pods.all, { query: { fieldSelector: `spec.nodeName=${node.toLowerCase()}` }, signal });
}

/** Goes before the fallback type in `accept` (Kubernetes API concepts, "Alternate representations of resources"). */
const ACCEPT_METADATA = 'application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,';

async function send(http: HttpClient, method: string, path: string, options: ApiRequest): Promise<ApiAnswer> {
  const { query = {}, body, contentType = 'application/json', seconds = 15, signal, fresh, lines } = options;
  const given = Object.entries(query).filter(([, value]) => value !== undefined);
  const search = new URLSearchParams(given.map(([name, value]): [string, string] => [name, String(value)])).toString();

  const matchingLines: string[] = [];
  let take: ((pieces: AsyncIterable<Buffer>) => Promise<void>) | undefined;
  if (lines) {
    take = async (pieces) => {
      for await (const line of linesOf(pieces)) if (lines.test(line)) matchingLines.push(line);
    };
  }

  const answer: HttpAnswer = await http.request({
    method,
    path: search ? `${path}?${search}` : path,
    headers: {
      accept: options.accept ?? `${options.metadataOnly ? ACCEPT_METADATA : ''}application/json`,
      ...(body !== undefined && { 'content-type': contentType }),
    },
    body: body === undefined ? undefined : jsonText(body),
    milliseconds: seconds * 1000,
    signal,
    fresh,
    take,
  });

  // a response that was streamed to `take` has no text
  const text = answer.text || matchingLines.join('\n');
  return { ...answer, text, body: parseJson(text) };
}

/** The object in a response, such as a `Status`; undefined if there is none. The API server is trusted to send its own types. */
export function bodyOf<T extends JsonMap = JsonMap>({ body }: ApiAnswer): T | undefined {
  return isMap(body) ? (body as T) : undefined;
}

export function isSuccess({ status }: ApiAnswer): boolean {
  return status >= 200 && status < 300;
}

/** Whether the object does not exist. A 404 without a Status is an unknown path, or a different server. */
export function isMissing(answer: ApiAnswer): boolean {
  return answer.status === 404 && bodyOf<ApiStatus>(answer)?.reason === 'NotFound';
}

/** The reason given by Kubernetes, such as `Forbidden`, or only the status. */
export function reasonOf(answer: ApiAnswer): string {
  const reason = bodyOf<ApiStatus>(answer)?.reason;
  return reason ? `${answer.status} ${reason}` : String(answer.status);
}

/** The error message of Kubernetes. Never print it for Secrets: it may quote values. */
export function messageOf(answer: ApiAnswer): string {
  return bodyOf<ApiStatus>(answer)?.message || answer.text.trim().slice(0, 200);
}

/**
 * The error for a response that the caller cannot use.
 * @param call such as `GET /api/v1/nodes`
 */
export function apiFailure(what: string, call: string, answer: ApiAnswer): ProbeError {
  if (isSuccess(answer)) return new ProbeError(what, 'answer', `its response to ${call} is not a JSON object`);

  const message = messageOf(answer);
  const details = message ? `: ${message}` : '';
  return new ProbeError(what, 'http', `it responds to ${call} with ${answer.status}${details}`);
}
