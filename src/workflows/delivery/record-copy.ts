import { RUNNING_PATHS } from '../../changes/running.ts';
import { manifestPod } from '../../health/pods/manifest.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { CONTROL_PLANE_LIST } from '../../operation/directory/delivery-files.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { NODE_LEAVES } from '../../pki/pki.ts';
import { readReplaced } from '../../pki/records/undelivered.ts';
import { openPlainStore, type PkiStore } from '../../pki/store.ts';
import { readClusterTrust } from '../../pki/trust/retired.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';
import { certificatePath } from '../../render/credentials/pki-files.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { recordDelivery } from '../certs/confirm-delivery.ts';
import type { AwaitedPod, CopyRequest } from './check-copy.ts';
import { type NodeReport, parseReports } from './reports.ts';
import { readList } from './source.ts';
import { kubeletIdentityRejections } from './unusable.ts';

/**
 * After a recipe has copied the files: records which nodes have their renewed certificates.
 * @returns the pods that this delivery, or an unfinished earlier one, has changed
 * @throws BootstrapError `unreachable` if a report is missing; `failed` if a kubelet still has a certificate of a removed CA
 */
export async function recordCopy(run: Run, request: CopyRequest): Promise<readonly AwaitedPod[]> {
  const { space, source, chosen } = request;
  const reports = parseReports(request.reports);
  await recordCertificates(run, space, reports);

  const missing = chosen.filter((node) => !reports.has(node));
  if (missing.length)
    throw new BootstrapError('unreachable', `the files were copied, but cannot be read on ${listed(missing)}`, {
      hint: 'check the connection, and repeat the delivery',
    });

  const trust = readClusterTrust(openPlainStore(space.dir));
  const stale = [...reports].flatMap(([node, report]) => kubeletIdentityRejections(source, node, report, trust));
  if (stale.length)
    throw new BootstrapError('failed', `the files were copied, but ${stale.map(({ what }) => what).join('; ')}`, {
      hint: stale.map(({ way }) => way).join('; '),
    });

  const hasApi = readList(source, CONTROL_PLANE_LIST).length > 0;
  return chosen.flatMap((node) => {
    const changed = readList(source, `${node}.manifests`).filter((path) => reports.get(node)?.changed.has(path));
    return changed.flatMap((path): readonly AwaitedPod[] => {
      const { pod = path, digest = '' } = manifestPod(readManifest(source.read(node, path) ?? ''));
      if (RUNNING_PATHS.includes(path)) return [{ node, digest }];
      if (hasApi) return [{ node, digest, name: nameOnNode(pod, node) }];

      run.warn(`${node}: the static pod ${pod} was not checked, because the cluster has no API`);
      return [];
    });
  });
}

async function recordCertificates(run: Run, space: Workspace, reports: ReadonlyMap<string, NodeReport>): Promise<void> {
  const store = openPlainStore(space.dir);
  const pending = new Set(readReplaced(store).map(({ node }) => node));
  const delivered = [...reports].filter(([node, report]) => pending.has(node) && hasCertificates(store, node, report));
  if (!delivered.length) return;

  // the delivery has succeeded, also if the directory is read-only or locked
  const nodes = delivered.map(([node]) => node);
  await recordDelivery(space.dir, nodes).catch((error: unknown) => {
    if (!(error instanceof BootstrapError)) throw error;
    run.warn(`the delivery was not recorded: ${error.message}`, '`bootstrap certs check --live` records it later');
  });
}

function hasCertificates(store: PkiStore, node: string, report: NodeReport): boolean {
  return NODE_LEAVES.every((leaf) => {
    const [installed] = report.certificatesIn(certificatePath(leaf));
    const [stored] = certificatesIn(store.read(`nodes/${node}/${leaf}.crt`)?.text ?? '');
    return !installed || !stored || installed.fingerprint === stored.fingerprint;
  });
}
