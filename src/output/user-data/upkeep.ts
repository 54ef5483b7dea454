import { dirname } from 'node:path/posix';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../node-files/node-files.ts';
import {
  BACKUP_SERVICE,
  BACKUP_TIMER,
  BUCKET_DIR,
  EXTENSION_SCRIPT,
  EXTENSION_SERVICE,
  EXTENSION_START,
  EXTENSION_TIMER,
  KUBELET_DROP_IN,
  PKI,
  UPKEEP_LABEL,
} from '../../render/layout.ts';
import { ADMIN_KUBECONFIG } from '../../render/node-files.ts';
import { hasApi } from '../../render/view/common.ts';

/**
 * Upkeep is what a control-plane node needs for its life, but not for its first boot: the timers for snapshots and certificates, with
 * their scripts and keys. If user-data has no room for it, the kubelet registers its Node with a label. `apply --objects` then sends the
 * files through that Node (upkeep-script.ts), and the node removes the label when it has installed them.
 */

/** Signs and encrypts the files. It is the only key that the directory and all its nodes always have. */
export const UPKEEP_KEY = `${PKI}/sa.key`;

/** Sorts directly after the kubelet's drop-in. The next revision removes it (templates/user-data/upkeep.sh). */
const PENDING_DROP_IN = KUBELET_DROP_IN.replace(/\.conf$/, '_upkeep.conf');

const UNITS = [BACKUP_SERVICE, BACKUP_TIMER, EXTENSION_SCRIPT, EXTENSION_SERVICE, EXTENSION_TIMER, EXTENSION_START];
const KEYS = [`${PKI}/etcd/ca.key`, `${PKI}/front-proxy-ca.key`, ADMIN_KUBECONFIG];

export const isForBucket = ({ path }: NodeFile): boolean => dirname(path) === BUCKET_DIR;

/** The client certificate for etcdctl. No component and no script on a node uses it, and `bootstrap` has its own copy. */
const ETCD_CLIENT = 'healthcheck-client';

const isEtcdClient = ({ path }: NodeFile): boolean =>
  ['crt', 'key'].some((extension) => path === `${PKI}/etcd/${ETCD_CLIENT}.${extension}`);

const isAlwaysLeftOut = (file: NodeFile): boolean =>
  UNITS.includes(file.path) || KEYS.includes(file.path) || isForBucket(file);

/** All files that user-data can leave to `apply --objects`. */
export const isUpkeep = (file: NodeFile): boolean => isAlwaysLeftOut(file) || isEtcdClient(file);

/** The files for the first boot. One of the `KEYS` is kept if a remaining file mentions its path, as a user's static pod can. */
export function withoutUpkeep({ node, directories, files }: NodeFiles): NodeFiles {
  const others = files.filter((file) => !isAlwaysLeftOut(file));
  const isUsed = ({ path }: NodeFile) => KEYS.includes(path) && others.some(({ content }) => content.includes(path));
  return makeNodeFiles(node, directories, [...others, ...files.filter(isUsed)]);
}

/**
 * Leaves out the etcd client certificate, unless another file mentions it. Only the name is searched for, and not the path,
 * because a user's static pod can mount the directory anywhere.
 */
export function withoutEtcdClient(fileSet: NodeFiles): NodeFiles {
  const others = fileSet.files.filter((file) => !isEtcdClient(file));
  const isUsed = others.some(({ content }) => content.includes(ETCD_CLIENT));
  return isUsed ? fileSet : makeNodeFiles(fileSet.node, fileSet.directories, others);
}

/** A non-empty `ExecStart=` with its continuation lines. */
const COMMAND = /^ExecStart=.(?:.*\\\n)*.*/gm;

/**
 * The files for the first boot, with a kubelet that sets the label.
 * @returns undefined if the node could not get its upkeep through the API
 */
export function awaitingUpkeep(cluster: Cluster, node: ClusterNode, fileSet: NodeFiles): NodeFiles | undefined {
  const { files, directories } = withoutUpkeep(fileSet);
  const hasNode =
    hasApi(cluster) && !files.some(({ content }) => /registerNode: false|register-node=false/.test(`${content}`));
  if (node.role !== 'control-plane' || !hasNode || !files.some(({ path }) => path === UPKEEP_KEY)) return undefined;

  // a later drop-in of the user would override the label
  const dropIn = files.findLast(
    ({ path, content }) => dirname(path) === dirname(KUBELET_DROP_IN) && content.includes('ExecStart='),
  );
  if (dropIn?.path !== KUBELET_DROP_IN) return undefined;

  const command = String(dropIn.content).match(COMMAND)?.at(-1);
  const content = Buffer.from(`[Service]\nExecStart=\n${command} --node-labels=${UPKEEP_LABEL}=pending\n`);
  return makeNodeFiles(fileSet.node, directories, [...files, { ...dropIn, path: PENDING_DROP_IN, content }]);
}
