import { dirname } from 'node:path/posix';
import type { ClusterNode } from '../../config/cluster.ts';
import { locate, type Tree } from '../../config/tree.ts';
import type { Diagnostic, Located } from '../../util/errors.ts';
import { warningAt } from '../../util/errors.ts';
import { type Json, type JsonMap, jsonText, listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import type { ProcessKubeconfig } from '../credentials/kubeconfig.ts';
import { BLOCK_OF, ETCD_PKI, KUBERNETES, PKI } from '../layout.ts';
import { argValue } from '../manifests/flag-use.ts';
import type { StaticPod } from '../static-pods/static-pod.ts';
import { isWithin, normalPath } from '../view/common.ts';
import { containerMounts, mountFor, onHost } from './mounts.ts';

/** Checks pods that were written for a kubeadm cluster against the files that bootstrap installs. */

const OWN_FILE_HINT = 'install your own file with spec.files';
const certsAndKeys = (names: string) =>
  names.split(' ').flatMap((name) => [`${PKI}/${name}.crt`, `${PKI}/${name}.key`]);

/** A worker has these files only if it joins with a token. */
const JOIN_CA = `${PKI}/ca.crt`;
const JOIN_KUBECONFIG = `${KUBERNETES}/bootstrap-kubelet.conf`;

const CONTROL_PLANE_FILES = [
  ...['admin', 'controller-manager', 'scheduler'].map((name) => `${KUBERNETES}/${name}.conf`),
  ...certsAndKeys('apiserver apiserver-kubelet-client apiserver-etcd-client front-proxy-client'),
  ...certsAndKeys('etcd/server etcd/peer etcd/healthcheck-client'),
  ...['ca.key', 'front-proxy-ca.crt', 'etcd', 'etcd/ca.crt', 'sa.key', 'sa.pub'].map((name) => `${PKI}/${name}`),
];

/** The files that kubeadm creates (cmd/kubeadm/app/constants), and what to do on a node that lacks them. */
const KUBEADM_FILES: ReadonlyMap<string, string> = new Map([
  [
    `${KUBERNETES}/super-admin.conf`,
    `for kube-vip, set spec.loadBalancer.type: kube-vip instead. Other pods can use ${KUBERNETES}/admin.conf on control-plane nodes`,
  ],
  [JOIN_KUBECONFIG, `use ${KUBERNETES}/kubelet.conf`],
  [JOIN_CA, `use ${PKI}/ca-bundle.crt`],
  [`${ETCD_PKI}/ca.key`, OWN_FILE_HINT],
  [`${PKI}/front-proxy-ca.key`, OWN_FILE_HINT],
  ['/var/lib/kubelet/kubeadm-flags.env', OWN_FILE_HINT],
  ['/var/lib/kubelet/instance-config.yaml', 'use /var/lib/kubelet/config.yaml'],
  ...CONTROL_PLANE_FILES.map(
    (path) =>
      [path, `limit the pod to nodes that have it, with "nodes" in spec.staticPods, or ${OWN_FILE_HINT}`] as const,
  ),
]);

interface NodeParts {
  readonly pods: readonly DraftPod[];
  readonly staticPods: readonly StaticPod[];
  readonly kubeconfigs: readonly ProcessKubeconfig[];
  /** The paths of bootstrap's own files. */
  readonly installed: readonly string[];
}

/** Reports pods that rely on files of kubeadm which are missing or different here. Only warnings: kubeadm may have left them. */
export function* checkKubeadmFiles({ cluster: { etcd }, node }: NodeInput, parts: NodeParts): Generator<Diagnostic> {
  const installed = [...parts.installed, ...node.files.map(({ path }) => path)];
  if (argValue(node.kubelet.extraArgs, 'bootstrap-kubeconfig')) installed.push(JOIN_CA, JOIN_KUBECONFIG);
  if (etcd.kind === 'external' && node.role === 'control-plane')
    installed.push(etcd.caFile, etcd.certFile, etcd.keyFile);

  for (const pod of parts.pods) yield* checkAddedVolumes(node, installed, pod);
  for (const pod of parts.staticPods) yield* checkStaticPod(node, installed, pod, parts.kubeconfigs);
}

/** Checks the volumes of a control-plane pod that may come from `extraVolumes` or a patch. */
function* checkAddedVolumes(node: ClusterNode, installed: readonly string[], { component, data }: DraftPod) {
  const patch = node.patches.findLast(({ target }) => target === component);
  for (const volume of listAt(data, 'spec', 'volumes')) {
    const cause = node[BLOCK_OF[component]].extraVolumes.find(({ name }) => name === textAt(volume, 'name')) ?? patch;
    if (cause) yield* checkInstalled(node, installed, normalPath(textAt(volume, 'hostPath', 'path')), cause.at);
  }
}

function* checkStaticPod(
  node: ClusterNode,
  installed: readonly string[],
  { manifest, tree, hostPaths }: StaticPod,
  kubeconfigs: readonly ProcessKubeconfig[],
) {
  for (const { path, at } of hostPaths) yield* checkInstalled(node, installed, normalPath(path), at);

  const containers = ['initContainers', 'containers'].flatMap((key) => listAt(manifest, 'spec', key));
  for (const container of containers) {
    for (const [path, volume] of hostPathsUsedBy(manifest, container)) {
      const place = placeOfHostPath(manifest, tree, volume);
      yield* checkInstalled(node, installed, path, place);

      const kubeconfig = kubeconfigs.find((each) => each.path === path);
      if (kubeconfig) yield* checkReferences(manifest, container, kubeconfig, place);
    }
  }
}

function* checkInstalled(node: ClusterNode, installed: readonly string[], path: string, place: Located) {
  const hint = KUBEADM_FILES.get(path);
  if (hint && !installed.some((file) => isWithin(file, path)))
    yield warningAt(place, `bootstrap does not install ${path} on ${node.role} nodes`, hint);
}

/** The paths on the host that a container mounts, or names in its command or environment, each with the name of its volume. */
function hostPathsUsedBy(pod: JsonMap, container: Json): ReadonlyMap<string, string> {
  const mounts = containerMounts(pod, container);
  const words = jsonText(['command', 'args', 'env'].map((key) => listAt(container, key)));
  const namedPaths = words.match(/\/[\w./-]+/g) ?? [];

  const used = new Map<string, string>();
  for (const path of [...mounts.map(({ mountPath }) => mountPath), ...namedPaths]) {
    const mount = mountFor(mounts, path);
    if (mount?.hostPath) used.set(onHost(mounts, path), mount.name);
  }
  return used;
}

function placeOfHostPath(pod: JsonMap, tree: Tree, volume: string): Located {
  const index = listAt(pod, 'spec', 'volumes').findIndex((each) => textAt(each, 'name') === volume);
  return locate(tree, ['spec', 'volumes', index, 'hostPath', 'path']);
}

/**
 * Warns if a container mounts one of our kubeconfigs, but not the certificate files that it refers to. kubeadm embeds the
 * certificates, so pods that were written for it mount only the kubeconfig.
 */
function* checkReferences(pod: JsonMap, container: Json, { path, data }: ProcessKubeconfig, place: Located) {
  const mounts = containerMounts(pod, container);
  const missing = [
    textAt(data, 'clusters', 0, 'cluster', 'certificate-authority'),
    textAt(data, 'users', 0, 'user', 'client-certificate'),
  ].filter((file) => file && !mountFor(mounts, file));
  if (!missing.length) return;

  // suggest mounting the directory of each file, except for the PKI directory, which also contains the keys of the control plane
  const needed = new Set(missing.map((file) => (dirname(file) === PKI ? file : dirname(file))));
  yield warningAt(
    place,
    `${path} refers to certificate files that the container cannot read`,
    `also mount ${listed([...needed])} at the same path`,
  );
}
