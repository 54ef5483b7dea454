import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { type ConnectionOptions, connect } from 'node:tls';
import { encryption } from './encryption.ts';
import { type Flags, flag } from './flags.ts';

export interface Entry {
  readonly key: string;
  readonly value: string;
  /** The encryption prefix of the value in etcd, if any. */
  readonly provider: string;
  /** The revision of its last change; 0 if the key does not exist. */
  readonly revision: string;
}

interface RangeAnswer {
  readonly header: { readonly revision: string };
  readonly kvs?: readonly KeyValue[];
  /** The number of all keys in the range, changed or not. */
  readonly count?: string;
}

export type EtcdClient = ReturnType<typeof etcdClient>;

/** `any`: the data of this member, even without a quorum (resourceVersion=0); `latest`: a linearizable read. */
export type Freshness = 'any' | 'latest';

interface KeyValue {
  readonly key: string;
  readonly value: string;
  readonly mod_revision: string;
}

const base64 = (text: string) => Buffer.from(text).toString('base64');
const plain = (text = '') => Buffer.from(text, 'base64').toString('utf8');

/**
 * The store of the API server: a real etcd through its JSON gateway (etcd.io: "Why gRPC gateway"), with the endpoint and files of the
 * manifest. Reads are linearizable, so reads and writes need a quorum. The client certificate is read for each new connection, the CA only
 * at startup (test/world/README.md, "Certificates").
 */
export function etcdClient(flags: Flags) {
  const url = new URL(flag(flags, 'etcd-servers').split(',')[0] ?? '');
  const files = [flag(flags, 'etcd-certfile'), flag(flags, 'etcd-keyfile')] as const;
  const ca = readFileSync(flag(flags, 'etcd-cafile'));
  const agent = Object.assign(new Agent({ keepAlive: true, maxCachedSessions: 0 }), {
    createConnection: (options: ConnectionOptions) =>
      connect({ ...options, ca, cert: readFileSync(files[0]), key: readFileSync(files[1]) }),
  });

  /** Cache: key or prefix → its content at a revision. */
  const seen = new Map<string, { readonly revision: number; readonly entries: ReadonlyMap<string, Entry> }>();
  let answeredAt = 0;
  const call = (path: string, body: unknown, timeoutMs: number): Promise<Record<string, unknown>> =>
    new Promise((resolve, reject) => {
      const sent = request(new URL(path, url), { method: 'POST', agent }, (answer) => {
        let text = '';
        answer.on('data', (chunk: Buffer) => {
          text += chunk.toString('utf8');
        });
        answer.on('error', reject);
        answer.on('end', () => {
          clearTimeout(timer);
          if (answer.statusCode === 200) resolve(JSON.parse(text) as Record<string, unknown>);
          else reject(new Error(`etcdserver: ${text.trim()}`));
        });
      });
      const timer = setTimeout(() => sent.destroy(new Error('etcdserver: request timed out')), timeoutMs);
      sent.on('error', (error) => {
        clearTimeout(timer);
        reject(error);
      });
      sent.end(JSON.stringify(body));
    });

  const vault = encryption(flags);
  const entry = ({ key, value, mod_revision }: KeyValue): Entry => ({
    key: plain(key),
    ...vault.read(plain(key), plain(value)),
    revision: mod_revision,
  });

  /** Reads only changes since the last time, or everything if a key was deleted since then. */
  async function read(key: string, end: string, freshness: Freshness, timeoutMs: number): Promise<readonly Entry[]> {
    const before = seen.get(key);
    const body = {
      key: base64(key),
      ...(end && { range_end: base64(end) }),
      ...(freshness === 'any' && { serializable: true }),
      ...(before && { min_mod_revision: String(before.revision + 1) }),
    };
    const answer = (await call('/v3/kv/range', body, timeoutMs)) as unknown as RangeAnswer;
    if (freshness === 'latest') answeredAt = Date.now();
    const revision = Number(answer.header.revision);
    const changed = (answer.kvs ?? []).map(entry).map((each) => [each.key, each] as const);
    const entries = new Map([...(before?.entries ?? []), ...changed]);
    if (before && (entries.size !== Number(answer.count ?? 0) || revision < before.revision)) {
      seen.delete(key);
      return read(key, end, freshness, timeoutMs);
    }
    seen.set(key, { revision, entries });
    return [...entries.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  return {
    /** Milliseconds since the last successful request that needs a quorum. */
    silence: () => Date.now() - answeredAt,
    metrics: vault.metrics,
    /** Whether the value is stored with a different encryption than the current one. */
    isStale: ({ key, provider }: Entry): boolean => provider !== vault.writer(key),
    /** The content of the key when it was last read or written here. */
    known: (key: string): Entry | undefined => seen.get(key)?.entries.get(key),
    get: async (key: string, freshness: Freshness = 'latest', timeoutMs = 5000): Promise<Entry | undefined> =>
      (await read(key, '', freshness, timeoutMs))[0],
    list(prefix: string, freshness: Freshness = 'latest'): Promise<readonly Entry[]> {
      const end = `${prefix.slice(0, -1)}${String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1)}`;
      return read(prefix, end, freshness, 5000);
    },
    /**
     * Writes a value (undefined deletes the key) if the key is still at this revision.
     * @returns the new revision; undefined if it was changed in the meantime
     */
    async set(key: string, value: string | undefined, revision: string): Promise<string | undefined> {
      const name = base64(key);
      const provider = vault.writer(key);
      const change =
        value === undefined
          ? { requestDeleteRange: { key: name } }
          : { requestPut: { key: name, value: base64(vault.write(provider, value)) } };
      const body = {
        compare: [{ key: name, target: 'MOD', result: 'EQUAL', modRevision: revision }],
        success: [change],
      };
      const answer = (await call('/v3/kv/txn', body, 5000)) as { succeeded?: boolean; header: { revision: string } };
      answeredAt = Date.now();
      if (!answer.succeeded) return undefined;
      const { revision: written } = answer.header;
      const entries = value === undefined ? [] : ([[key, { key, value, provider, revision: written }]] as const);
      seen.set(key, { revision: Number(written), entries: new Map(entries) });
      return written;
    },
  };
}
