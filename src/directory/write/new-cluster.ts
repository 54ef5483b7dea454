import { API_VERSION } from '../../config/api-version.ts';
import type { Cluster } from '../../config/cluster.ts';
import { clusterFileError } from '../../config/load.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { PkiStore } from '../../pki/store.ts';
import { certificatesAnywhere, shareAuthority } from '../../pki/x509/certificate.ts';
import { judgeSettings } from '../../rules/unsafe-settings.ts';
import { BootstrapError, errorAt, warning } from '../../util/errors.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { Workspace } from '../workspace.ts';

/**
 * Rejects a new cluster that has the old `apiVersion`, or whose etcd would trust the cluster CA. Existing clusters may keep both,
 * so call this only before the first keys of a cluster are created.
 * @param store with the CAs that are prepared or imported
 * @throws BootstrapError `cluster-file`
 */
export function rejectUnsafeNewCluster(workspace: Workspace, cluster: Cluster, store: PkiStore): void {
  const shown = workspace.show(workspace.clusterFile);
  if (cluster.apiVersion !== API_VERSION) {
    const message = `${cluster.apiVersion} cannot create a cluster, because that would lack the default protections`;
    const hint = `change this line to \`apiVersion: ${API_VERSION}\``;
    throw clusterFileError(shown, [errorAt(cluster.apiVersionAt, message, hint)]);
  }

  const [ofCluster = [], ofEtcd = []] = [AUTHORITY_PATHS.kubernetes, AUTHORITY_PATHS.etcd].map((path) =>
    certificatesAnywhere(Buffer.from(store.read(`${path}.crt`)?.text ?? '')),
  );
  if (cluster.etcd.kind !== 'local' || !shareAuthority(ofCluster, ofEtcd)) return;

  const finding = warning(
    'etcd would trust the cluster CA, so every kubelet could read and change all stored data',
    'remove etcd/ca.crt and etcd/ca.key from your CAs, so that etcd gets its own',
  );
  const diagnostics = judgeSettings(cluster, [asUnsafe('shared-etcd-ca', 'pki/etcd/ca.crt', finding)], 'error');
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'these CAs are not safe for a new cluster', { diagnostics });
}
