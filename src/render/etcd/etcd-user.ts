import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { below } from '../../util/json.ts';
import type { DraftPod } from '../context.ts';
import { ETCD_USER_FILE } from '../layout.ts';

/** Decides whether etcd runs as a user other than root, and who must then own its files. */

/**
 * The UID of the user `etcd`: the one in Flatcar (baselayout/passwd), outside of the ranges from which packages allocate UIDs. A
 * number, because pods do not support names, and files may need the owner before the user exists.
 */
export const ETCD_USER = 232;

const FIRST_UNPRIVILEGED_PORT = 1024;

/** Whether etcd listens on a port below 1024, which needs a capability that only root has. */
export function hasLowPort({ etcd }: ClusterNode): boolean {
  return etcd.extraArgs
    .filter(({ name }) => name.startsWith('listen-'))
    .flatMap(({ values }) => values?.at(-1)?.split(',') ?? [])
    .map((url) => parseEtcdUrl(url)?.port)
    .some((port) => port !== undefined && port < FIRST_UNPRIVILEGED_PORT);
}

/** Whether etcd runs as `ETCD_USER`. It does not if it has custom volumes or a WAL directory, which may belong to root. */
export function isRootless({ leastPrivilege }: Cluster, node: ClusterNode): boolean {
  const { extraArgs, extraVolumes } = node.etcd;
  const hasOwnPlaces = extraVolumes.length > 0 || extraArgs.some(({ name }) => name === 'wal-dir');
  return leastPrivilege && !hasOwnPlaces && !hasLowPort(node);
}

/**
 * The owner that etcd's data and keys need, such as `232:232`. It is read from the finished pod, because a patch or template may set
 * the user. templates/node/node.sh reads the same value from the manifest.
 */
export function etcdOwner(pods: readonly Pick<DraftPod, 'component' | 'data'>[]): string {
  const pod = pods.find(({ component }) => component === 'etcd');
  const container = containerOf(pod?.data ?? {}, 'etcd');
  const idIn = (field: string) =>
    below(container, 'securityContext', field) ?? below(pod?.data, 'spec', 'securityContext', field) ?? 0;

  const user = idIn('runAsUser');
  return user === 0 ? 'root:root' : `${user}:${idIn('runAsGroup')}`;
}

/** The sysusers.d entry that names this user on the machine; undefined for root. */
export function userDeclaration(pods: readonly DraftPod[]): string | undefined {
  const [user] = etcdOwner(pods).split(':');
  return user === 'root' ? undefined : `u etcd ${user} "etcd of Kubernetes"\n`;
}

/** The file set with the user's name instead of its number, as the machine reports it. */
export function withNames(fileSet: NodeFiles): NodeFiles {
  const declared = fileSet.files.find(({ path }) => path === ETCD_USER_FILE)?.content.toString() ?? '';
  const [, user] = /^u etcd (\d+)/.exec(declared) ?? [];
  const named = fileSet.directories.map((each) =>
    each.owner === `${user}:${user}` ? { ...each, owner: 'etcd:etcd' } : each,
  );
  return { ...fileSet, directories: named };
}
