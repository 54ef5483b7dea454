import { readFileSync } from 'node:fs';
import { rangeRequest, readRange, readTxn, txnRequest } from '../../support/etcd-messages.ts';
import { clientContext } from '../secure-context.ts';
import { encryption } from './encryption.ts';
import { type Flags, flag } from './flags.ts';
import { grpcClient } from './grpc.ts';
import { type Freshness, registryCopy, type Stored } from './registry-copy.ts';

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
 * The store of the API server: a real etcd over gRPC (its JSON gateway needs much more CPU time), with the endpoint and files of the
 * manifest. Reads are linearizable, so reads and writes need a quorum. The client certificate is read for each new connection, the CA only
 * at startup (test/world/README.md, "Certificates").
 */
export function etcdClient(flags: Flags) {
  const [url = ''] = flag(flags, 'etcd-servers').split(',');
  const files = [flag(flags, 'etcd-certfile'), flag(flags, 'etcd-keyfile')] as const;
  const ca = readFileSync(flag(flags, 'etcd-cafile'));
  const context = () => clientContext({ ca, cert: readFileSync(files[0]), key: readFileSync(files[1]) });
  const call = grpcClient(url, context, TIMEOUT_MS);
  let answeredAt = 0;

  const vault = encryption(flags);
  const decrypted = new WeakMap<Stored, Entry>();
  function entryOf(stored: Stored): Entry {
    const entry = decrypted.get(stored) ?? { ...stored, ...vault.read(stored.key, stored.value) };
    decrypted.set(stored, entry);
    return entry;
  }

  const copy = registryCopy(async (revision, serializable) => {
    const response = await call('/etcdserverpb.KV/Range', rangeRequest(revision, serializable));
    if (!serializable) answeredAt = Date.now();
    return readRange(response);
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
      const stored = value === undefined ? undefined : vault.write(vault.writer(key), value);
      const written = readTxn(await call('/etcdserverpb.KV/Txn', txnRequest(key, stored, revision)));
      answeredAt = Date.now();
      if (!written) return undefined;

      copy.written(key, stored === undefined ? undefined : { key, value: stored, revision: written });
      return written;
    },
  };
}
