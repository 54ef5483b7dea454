/**
 * `bootstrap export kubeadm`: hands a running cluster over to kubeadm, by creating the files and API objects that
 * kubeadm expects.
 */

import { patchObject, retryFor } from '../../clients/api-retry.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { USR_CA_CERT_DIRS } from '../../config/sections/ca-directories.ts';
import { at } from '../../config/tree.ts';
import type { RenderDirectoryOptions, RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../node-files/node-files.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { Pki } from '../../pki/pki.ts';
import { mountsOf } from '../../render/check/mounts.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import type { ClusterObject } from '../../render/cluster/object.ts';
import type { DraftPod } from '../../render/context.ts';
import { authorityOf, keyPairOf, personKubeconfig, serverIn } from '../../render/credentials/kubeconfig.ts';
import { draftCluster } from '../../render/draft-node.ts';
import { BLOCK_OF, KUBERNETES, PKI, SSL_CERTS } from '../../render/layout.ts';
import { isWithin } from '../../render/view/common.ts';
import { withDesiredFiles } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { openChange } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { below, isMap, type Json, type JsonMap, listAt, textAt, withEntries } from '../../util/json.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { rejectPartialFirstBoot } from '../apply/check/first-boot.ts';
import type { TaskContext } from '../apply/context.ts';
import { updateControlPlaneFiles } from '../apply/control-plane/update.ts';
import { approveKubeletCsrs } from '../apply/finish/kubelet-certificates.ts';
import type { TaskInput } from '../apply/input.ts';
import { applyAndReportObjects, openApiWithObjectLock } from '../apply/objects/api-objects.ts';
import { prePullStaticPodImages } from '../apply/prepare/images.ts';
import { type ApplyRequest, type ApplyResult, runTasks } from '../apply/run-tasks.ts';
import { alwaysRun, definePhase, type PlannedTask } from '../apply/task.ts';
import { updateWorkerNodes } from '../apply/workers/update.ts';
import { resolveEndpoints } from '../desired/endpoints.ts';
import { withoutEarlyChecks } from '../desired/kubelet-certificates.ts';

interface ExportRequest extends Omit<ApplyRequest, 'check' | 'onConfirmed'> {
  readonly onKey: RenderDirectoryOptions['onKey'];
}

/**
 * Installs what `kubeadm upgrade` and `kubeadm certs` need on the nodes and in the API. No pod restarts. `apply`
 * reverts it.
 * @throws BootstrapError `refused` in the middle of an upgrade or rotation, and with settings that kubeadm would break
 */
export async function exportToKubeadm(run: Run, request: ExportRequest): Promise<ApplyResult> {
  const { workspace, config, chosen, onKey } = request;
  const onRendered = ({ identities }: RenderedDirectory) => rejectUnsupported(config.cluster, identities);
  const opening = { workspace, config, needed: chosen, machines: chosen, rendering: { onKey }, onRendered };

  await using session = await openChange(run, opening);
  const { change } = session;
  const resolved = await resolveEndpoints(run, { ...session, chosen, renderWith: async () => session.rendered });
  const desired = await withoutEarlyChecks(config, resolved);
  const withKubeadm = withDesiredFiles(desired.connections, kubeadmFiles(config, desired.rendered));
  return await runTasks(run, request, change, { ...desired, connections: withKubeadm }, EXPORT);
}

/** What `export kubeadm` does, in this order. */
const EXPORT = [
  definePhase('check', [rejectPartialFirstBoot]),
  definePhase('prepare', [prePullStaticPodImages]),
  definePhase('control-plane', [updateControlPlaneFiles]),
  definePhase('workers', [updateWorkerNodes]),
  definePhase('finish', [approveKubeletCsrs, kubeadmObjects]),
];

/** Writes what kubeadm reads from the API: the CRI socket annotation of each Node, and its ConfigMaps. */
function kubeadmObjects(input: TaskInput): PlannedTask {
  const { config, rendered } = input;
  const run = async ({ run, results }: TaskContext) => {
    const api = await openApiWithObjectLock(input);
    for (const { name, kubelet } of allNodes(config.cluster)) {
      const annotations = { 'kubeadm.alpha.kubernetes.io/cri-socket': kubelet.criSocket };
      await patchObject(api, PATHS.nodes.named(name), { metadata: { annotations } }, retryFor(30, run.signal));
    }

    const objects = kubeadmConfigMaps(config, rendered.identities);
    results.objects.push(...(await applyAndReportObjects(run, api, { objects, nodes: [] })).changed);
  };
  return { step: 'kubeadm-config', when: alwaysRun, run };
}

/** kubeadm writes the manifests and the kubelets' configuration from these, so they need the secret settings too. */
export function kubeadmConfigMaps(
  config: Pick<CheckedCluster, 'cluster' | 'context'>,
  pki: Pki,
): readonly ClusterObject[] {
  return clusterObjects(config.cluster, pki, config.context, true)
    .objects.filter(({ kind, name }) => kind === 'ConfigMap' && ['kubeadm-config', 'kubelet-config'].includes(name))
    .map((each) => (each.name === 'kubeadm-config' ? completeConfig(each, config) : each));
}

function rejectUnsupported({ upgradedFrom, leastPrivilege }: Cluster, { authorities }: Pki): void {
  const reject = (what: string, hint: string) => new BootstrapError('refused', what, { hint });
  if (upgradedFrom) throw reject('an upgrade is not finished', `first run ${suggest('bootstrap upgrade --finish')}`);
  if (leastPrivilege)
    throw reject(
      'with spec.leastPrivilege, components use copies of the certificates, which kubeadm does not renew',
      `set \`leastPrivilege: false\` in the cluster file and run ${suggest('bootstrap apply')} first`,
    );

  for (const [name, { bundle }] of authorities) {
    const certificates = bundle.split('-----BEGIN').length - 1;
    if (certificates > 1)
      throw reject(
        `the cluster trusts several certificates of the CA ${name}, but kubeadm supports only one`,
        `first finish the rotation: ${suggest('bootstrap certs rotate-ca all --apply')}`,
      );
  }
}

/** Read by `kubeadm upgrade` (cmd/kubeadm/app/phases/upgrade/postupgrade.go). */
const KUBELET_FLAGS = '/var/lib/kubelet/kubeadm-flags.env';

/** The files of the nodes, with those that only kubeadm needs. */
export function kubeadmFiles(
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  { fileSets, identities: pki }: { readonly fileSets: readonly NodeFiles[]; readonly identities: Pki },
): readonly NodeFiles[] {
  const secret = (path: string, text: string): NodeFile => ({
    path,
    content: Buffer.from(text),
    mode: 0o600,
    owner: 'root:root',
    sensitive: true,
    effect: { kind: 'none' },
  });

  return fileSets.map((fileSet) => {
    const { node, files, directories } = fileSet;
    const { criSocket } = allNodes(cluster).find(({ name }) => name === node)?.kubelet ?? {};
    const flags = secret(KUBELET_FLAGS, `KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=${criSocket}"\n`);
    if (!cluster.controlPlaneNodes.some(({ name }) => name === node)) {
      const ca = secret(`${PKI}/ca.crt`, authorityOf(pki, 'kubernetes').certificate);
      return makeNodeFiles(node, directories, [...files, flags, { ...ca, mode: 0o644, sensitive: false }]);
    }

    // kubeadm only renews certificates that are embedded
    const kubeconfigs = (['controller-manager', 'scheduler'] as const).map((component) => {
      const path = `${KUBERNETES}/${component}.conf`;
      const place = serverIn(files.find((file) => file.path === path)?.content.toString() ?? '');
      const authority = authorityOf(pki, 'kubernetes');
      const pair = keyPairOf(pki, node, component);
      const user = `system:kube-${component}`;
      return secret(path, personKubeconfig(context, cluster, user, authority, pair, place && { place }));
    });

    const keys = (['etcd', 'front-proxy'] as const).flatMap((name) => {
      const key = pki.authorities.get(name)?.key;
      return key ? [secret(`${PKI}/${AUTHORITY_PATHS[name]}.key`, key.reveal())] : [];
    });

    const added = [flags, ...kubeconfigs, ...keys];
    const kept = files.filter(({ path }) => !added.some((file) => file.path === path));
    return makeNodeFiles(node, directories, [...kept, ...added]);
  });
}

/** Flags that bootstrap sets for fields of the cluster file, and that kubeadm must keep. */
const KEPT_FLAGS = new Set([
  'admission-control-config-file',
  'encryption-provider-config',
  'encryption-provider-config-automatic-reload',
  'kubelet-certificate-authority',
  'profiling',
]);

/** Adds the flags and volumes that the components need to the ClusterConfiguration, from which kubeadm writes new manifests. */
function completeConfig(
  object: ClusterObject,
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
): ClusterObject {
  const config = readManifest(textAt(object.data, 'data', 'ClusterConfiguration')) ?? {};
  const [first] = draftCluster(cluster, context, true);
  const blocks: Record<string, Json> = {};
  for (const pod of first?.pods ?? []) {
    if (pod.component === 'etcd') continue;
    const block = BLOCK_OF[pod.component];
    const settings = below(config, block);
    blocks[block] = completeSettings(isMap(settings) ? settings : {}, pod);
  }

  const text = emitYaml(withEntries(config, blocks));
  const data = below(object.data, 'data');
  return {
    ...object,
    data: withEntries(object.data, { data: withEntries(isMap(data) ? data : {}, { ClusterConfiguration: text }) }),
  };
}

function completeSettings(settings: JsonMap, pod: DraftPod): JsonMap {
  const names = (list: string) => new Set(listAt(settings, list).map((entry) => textAt(entry, 'name')));
  const existingArgs = names('extraArgs');
  const existingVolumes = names('extraVolumes');

  const flags = pod.flags
    .filter(({ name }) => KEPT_FLAGS.has(name) && !existingArgs.has(name))
    .map(({ name, value = 'true' }) => ({ name, value }));
  const mounts = mountsOf(pod)
    .filter(
      ({ name, hostPath }) => hostPath !== undefined && !existingVolumes.has(name) && !isMountedByKubeadm(hostPath),
    )
    .map(({ name, hostPath = '', mountPath, readOnly }): Json => ({ hostPath, mountPath, name, readOnly }));

  const extended = (list: string, more: readonly Json[]) =>
    more.length ? { [list]: [...listAt(settings, list), ...more] } : {};
  return withEntries(settings, { ...extended('extraArgs', flags), ...extended('extraVolumes', mounts) });
}

/** Directories of CA certificates that kubeadm mounts if they exist (cmd/kubeadm/app/phases/controlplane/volumes.go). */
const CA_CERT_DIRS = [
  '/etc/pki/ca-trust',
  '/etc/pki/tls/certs',
  '/etc/ca-certificates',
  ...USR_CA_CERT_DIRS,
  SSL_CERTS,
];

const isMountedByKubeadm = (path: string): boolean =>
  isWithin(path, PKI) || CA_CERT_DIRS.includes(path) || /^\/etc\/kubernetes\/[^/]+\.conf$/.test(path);

/** What the cluster file configures and kubeadm does not manage, as text. */
export function lostWithKubeadm(cluster: Cluster): readonly string[] {
  const { controlPlaneNodes: nodes, loadBalancer, etcd, spec } = cluster;
  const customizedNodes = nodes
    .filter(({ index }) => Object.values(BLOCK_OF).some((block) => at(spec, ['nodes', index, block])))
    .map(({ name }) => name);
  const has = (list: 'patches' | 'staticPods' | 'files') => nodes.some((node) => node[list].length > 0);

  const lost: string[] = [];
  if (customizedNodes.length)
    lost.push(`settings of single nodes (${customizedNodes.join(', ')}): kubeadm uses the same for all`);
  if (cluster.common.kubelet.serverCertificates)
    lost.push('certificates of kubelets: approve their requests with `kubectl certificate approve`');
  if (has('patches')) lost.push('spec.patches: use `kubeadm upgrade --patches`');
  if (has('files') || has('staticPods'))
    lost.push('spec.files and spec.staticPods: the files stay, but you change them yourself');
  if (loadBalancer.type !== 'external') lost.push(`spec.loadBalancer: ${loadBalancer.type} keeps its list of nodes`);
  if (etcd.kind === 'local' && etcd.backup !== undefined) lost.push('spec.etcd.backup: scheduled etcd snapshots');
  if (cluster.monitoring)
    lost.push('spec.monitoring: set bind-address of the controller-manager and the scheduler yourself');
  lost.push('health checks and rollback of changes, CA rotation, etcd restore, and renewals without restarts');
  return lost;
}
