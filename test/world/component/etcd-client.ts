import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { type ConnectionOptions, connect } from 'node:tls';
import { encryption } from './encryption.ts';
import { type Flags, flag } from './flags.ts';
import { base64, type Freshness, plain, registryCopy, type Stored } from './registry-copy.ts';

export interface Entry {
  readonly key: string;
  readonly value: string;
  /** The encryption prefix of the value in etcd, if any. */
  readonly provider: string;
  /** The revision of its last change; 0 if the key does not exist. */
  readonly revision: string;
}

export type EtcdClient = ReturnType<typeof etcdClient>;

const TIMEOUT_MS = 5000;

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

  let answeredAt = 0;
  const call = (path: string, body: unknown): Promise<Record<string, unknown>> =>
    new Promise((resolve, reject) => {
      const sent = request({ host: url.hostname, port: url.port, path, method: 'POST', agent }, (answer) => {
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
      const timer = setTimeout(() => sent.destroy(new Error('etcdserver: request timed out')), TIMEOUT_MS);
      sent.on('error', (error) => {
        clearTimeout(timer);
        reject(error);
      });
      sent.end(JSON.stringify(body));
    });

  const vault = encryption(flags);
  const decrypted = new WeakMap<Stored, Entry>();
  function entryOf(stored: Stored): Entry {
    const entry = decrypted.get(stored) ?? { ...stored, ...vault.read(stored.key, plain(stored.value)) };
    decrypted.set(stored, entry);
    return entry;
  }

  const copy = registryCopy(async (body) => {
    const answer = await call('/v3/kv/range', body);
    if (!body.serializable) answeredAt = Date.now();
    return answer;
  });

  return {
    /** Milliseconds since the last successful request that needs a quorum. */
    silence: () => Date.now() - answeredAt,
    metrics: vault.metrics,
    /** Whether the value is stored with a different encryption than the current one. */
    isStale: ({ key, provider }: Entry): boolean => provider !== vault.writer(key),
    /** The content of the key when it was last read or written here. */
    known(key: string): Entry | undefined {
      const stored = copy.now().get(key);
      return stored && entryOf(stored);
    },
    async get(key: string, freshness: Freshness = 'latest', timeoutMs = TIMEOUT_MS): Promise<Entry | undefined> {
      const stored = (await copy.read(freshness, timeoutMs)).get(key);
      return stored && entryOf(stored);
    },
    list: async (prefix: string, freshness: Freshness = 'latest'): Promise<readonly Entry[]> =>
      [...(await copy.read(freshness, TIMEOUT_MS)).values()]
        .filter(({ key }) => key.startsWith(prefix))
        .sort((a, b) => (a.key < b.key ? -1 : 1))
        .map(entryOf),
    /**
     * Writes a value (undefined deletes the key) if the key is still at this revision.
     * @returns the new revision; undefined if it was changed in the meantime
     */
    async set(key: string, value: string | undefined, revision: string): Promise<string | undefined> {
      const name = base64(key);
      const stored = value === undefined ? undefined : base64(vault.write(vault.writer(key), value));
      const change =
        stored === undefined ? { requestDeleteRange: { key: name } } : { requestPut: { key: name, value: stored } };
      const body = {
        compare: [{ key: name, target: 'MOD', result: 'EQUAL', modRevision: revision }],
        success: [change],
      };
      const answer = (await call('/v3/kv/txn', body)) as { succeeded?: boolean; header: { revision: string } };
      answeredAt = Date.now();
      if (!answer.succeeded) return undefined;
      const { revision: written } = answer.header;
      copy.written(key, stored === undefined ? undefined : { key, value: stored, revision: written });
      return written;
    },
  };
}
