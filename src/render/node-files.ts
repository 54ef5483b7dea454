import type { FileEffect, NodeFile } from '../node-files/node-files.ts';
import type { Pki } from '../pki/pki.ts';
import { type JsonMap, withEntries } from '../util/json.ts';
import { emitYaml } from '../util/yaml-emit.ts';
import type { DraftPod, NodeInput } from './context.ts';
import { authorityOf, keyPairOf, personKubeconfig, tokenOf } from './credentials/kubeconfig.ts';
import { backupUnits, bucketFiles } from './etcd/etcd-backup.ts';
import { userDeclaration } from './etcd/etcd-user.ts';
import {
  BUCKET_LOGIN_FILE,
  ETCD_USER_FILE,
  ETCDUTL_IMAGE_FILE,
  KUBELET_CONFIG,
  KUBELET_DROP_IN,
  KUBELET_UNIT,
  KUBERNETES,
  MODULES_FILE,
  SYSCTLS_FILE,
} from './layout.ts';
import { emitUnit, type Unit } from './machine/systemd-unit.ts';
import { pinnedEtcdutl } from './own-images.ts';
import { machinesPlace } from './view/common.ts';
import { bearer, podUrl } from './view/kubelet.ts';

/**
 * Lists the configuration files of a node's draft: the part of rendering that needs no keys (`draft-node.ts`). The content of
 * each file is a function of the `Pki` that is called later, because some files contain keys or tokens.
 */

/** A file of a node, before its certificates and keys exist. */
export interface DraftFile extends Omit<NodeFile, 'content' | 'effect'> {
  /** Undefined if the file is not needed, such as the key of an external CA. */
  readonly content: (pki: Pki) => string | undefined;
  /** By default, it follows from the processes that read the file. */
  readonly effect?: FileEffect;
}

export const ROOT = 'root:root';

export const draftFile = (path: string, mode: number, content: DraftFile['content'], sensitive = false): DraftFile => ({
  path,
  mode,
  owner: ROOT,
  sensitive,
  content,
});

/** For administrators who are logged in to the control-plane node. */
export const ADMIN_KUBECONFIG = `${KUBERNETES}/admin.conf`;

/** All files of a node except manifests, certificates and the files of the user. */
export function configurationFiles(
  input: NodeInput,
  pods: readonly DraftPod[],
  documents: readonly { readonly path: string; readonly data: JsonMap }[],
  balancerFiles: ReadonlyMap<string, string>,
  kubelet: { readonly config: JsonMap; readonly dropIn: Unit } | undefined,
  kubeletUnit: string | undefined,
): readonly DraftFile[] {
  const { cluster, node } = input;
  // the units can be private, because systemd reads them as root
  const unitMode = cluster.leastPrivilege ? 0o600 : 0o644;
  const etcdUserEntry = userDeclaration(pods);
  const sysctls = Object.entries(node.sysctls).map((entry) => entry.join(' = '));

  const files: DraftFile[] = [];
  if (node.role === 'control-plane')
    files.push(draftFile(ADMIN_KUBECONFIG, 0o600, (pki) => adminKubeconfig(input, pki), true));
  for (const { path, data } of documents) files.push(draftFile(path, 0o600, () => emitYaml(data)));
  if (kubelet) {
    files.push(kubeletConfig(input, kubelet.config));
    files.push(draftFile(KUBELET_DROP_IN, unitMode, () => emitUnit(kubelet.dropIn)));
  }

  files.push(
    ...[...balancerFiles].map(([path, text]) => draftFile(path, path.endsWith('.sh') ? 0o755 : 0o644, () => text)),
    ...listFile(SYSCTLS_FILE, sysctls),
    ...listFile(MODULES_FILE, node.kernelModules),
    ...backupUnits(cluster, node).map(([path, text]) => draftFile(path, 0o644, () => text)),
    ...bucketFiles(cluster, node).map(([path, text]) => draftFile(path, 0o600, text, path === BUCKET_LOGIN_FILE)),
  );
  const etcdutl = pinnedEtcdutl(cluster, node);
  if (etcdutl) files.push(...listFile(ETCDUTL_IMAGE_FILE, [etcdutl]));
  if (etcdUserEntry !== undefined) files.push(draftFile(ETCD_USER_FILE, 0o644, () => etcdUserEntry));
  if (kubeletUnit !== undefined) files.push(draftFile(KUBELET_UNIT, unitMode, () => kubeletUnit));
  return files;
}

const listFile = (path: string, lines: readonly string[]): readonly DraftFile[] =>
  lines.length ? [draftFile(path, 0o644, () => `${lines.join('\n')}\n`)] : [];

function adminKubeconfig(input: NodeInput, pki: Pki): string {
  const pair = keyPairOf(pki, input.node.name, 'admin');
  const place = machinesPlace(input.cluster);
  return personKubeconfig(input, input.cluster, 'kubernetes-admin', authorityOf(pki, 'kubernetes'), pair, {
    place,
    isOnNode: true,
  });
}

/** If the node gets pods by URL, the configuration contains the token with which the kubelet downloads them, so it is secret. */
function kubeletConfig({ cluster, node }: NodeInput, config: JsonMap): DraftFile {
  const hasToken = podUrl(cluster, node) !== undefined;
  const withToken = (pki: Pki) =>
    withEntries(config, { staticPodURLHeader: { Authorization: [bearer(tokenOf(pki, node.name).reveal())] } });
  const isSensitive = hasToken || 'staticPodURLHeader' in config;
  return draftFile(KUBELET_CONFIG, 0o600, (pki) => emitYaml(hasToken ? withToken(pki) : config), isSensitive);
}
