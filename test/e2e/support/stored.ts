import { join } from 'node:path';
import { NODE_ADDRESSES } from './cluster.ts';
import { CLUSTER, KUBE_BIN } from './places.ts';
import { admin } from './rig.ts';

/** Returns the values that etcd stores under a key prefix, as text. */
export async function storedInEtcd(key: string): Promise<string> {
  const dir = join(CLUSTER, 'nodes/cp1/etc/kubernetes/pki/etcd');
  return admin(
    join(KUBE_BIN, 'etcdctl'),
    `--endpoints=https://${NODE_ADDRESSES.cp1}:2379`,
    `--cacert=${dir}/ca-bundle.crt`,
    `--cert=${dir}/healthcheck-client.crt`,
    `--key=${dir}/healthcheck-client.key`,
    ...['get', '--prefix', key, '--print-value-only'],
  );
}
