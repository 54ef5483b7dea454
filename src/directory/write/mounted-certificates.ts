import { allNodes } from '../../config/cluster.ts';
import type { DirectoryPlan } from '../../output/files/nodes-directory.ts';
import type { PkiChange } from '../../pki/ensure.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { openPlainStore } from '../../pki/store.ts';
import { ADMIN_KUBECONFIG } from '../../render/node-files.ts';
import { findMountingPods, restartCommandOf } from '../../render/static-pods/mounting-pods.ts';
import { isOfPki } from '../../rules/renewal.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { groupByKey, listed } from '../../util/text.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';

/** A warning for each static pod of the cluster file that mounts a replaced certificate. A renewal does not restart it. */
export function warnAboutMountedCertificates(
  { workspace, config: { cluster } }: ClusterDirectory,
  pki: readonly PkiChange[],
  { changes }: DirectoryPlan,
): readonly Diagnostic[] {
  const replacedInPki = new Set(pki.filter(({ kind }) => kind !== 'created').map(({ path }) => path));
  if (!replacedInPki.size) return [];
  // a rotation has its own steps for the certificates that it reissues
  if (!pki.some(({ kind }) => kind === 'renewed') && readJournal(openPlainStore(workspace.dir))) return [];

  const changedInNodes = changes.map(({ path }) => path);
  // with encrypted keys, nodes/ has no admin.conf
  for (const { use, path } of pkiInventory(cluster).leaves) {
    const isAdminOfNode = use.kind === 'node' && use.leaf === 'admin';
    if (isAdminOfNode && replacedInPki.has(`pki/${path}.crt`)) changedInNodes.push(use.node + ADMIN_KUBECONFIG);
  }

  const pods = allNodes(cluster).flatMap((node) => {
    const paths = changedInNodes
      .filter((path) => path.startsWith(`${node.name}/`))
      .map((path) => path.slice(node.name.length));
    return findMountingPods(node, paths.filter(isOfPki));
  });

  const warnings: Diagnostic[] = [];
  for (const group of groupByKey(pods.map((pod) => [pod.name, pod])).values()) {
    const [pod] = group;
    if (!pod) continue;
    warnings.push({
      severity: 'warning',
      message: `the static pod ${pod.name} on ${listed(group.map(({ node }) => node))} mounts renewed certificates, and is not restarted`,
      hint: `if it reads them only at startup, restart it once its node has them. On ${pod.node}: \`${restartCommandOf(pod)}\``,
    });
  }
  return warnings;
}
