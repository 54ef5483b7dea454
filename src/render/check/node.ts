import type { NodeFile } from '../../config/cluster.ts';
import { locate } from '../../config/tree.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import { mayKubeletSetLabel } from '../../kubernetes/kubelet/node-labels.ts';
import { parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import { isQualifiedName } from '../../kubernetes/values/names.ts';
import { etcdViolations } from '../../kubernetes/versions/etcd-releases.ts';
import { isOlder, releaseOf, releaseOfImage } from '../../kubernetes/versions/version.ts';
import { isFilePath } from '../../node-files/revision-index.ts';
import { certificatesAnywhere } from '../../pki/x509/certificate.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { MANIFESTS, NODE_STATE, STOPPED_PODS } from '../layout.ts';
import { accepts, type Listener, overlapping, podListeners } from '../machine/listeners.ts';
import { usesContainerd } from '../machine/machine-options.ts';
import { advertiseAddress, etcdClientURL, hasApi, isWithin, localEndpoint, normalPath } from '../view/common.ts';
import { placeOfFlag } from './place.ts';

/** Checks that concern a node rather than one of its processes: its files, ports, labels and directories. `draft-node.ts` runs them. */

/** Directories in which the user's files would do harm. */
const RESERVED = [
  { directory: MANIFESTS, reason: `the kubelet runs every file in ${MANIFESTS} as a pod` },
  { directory: STOPPED_PODS, reason: `${STOPPED_PODS} is reserved for stopped pods of spec.staticPods` },
  { directory: NODE_STATE, reason: `${NODE_STATE} is reserved for the revisions of the node` },
] as const;

/** The user's files must not overwrite rendered ones, or be in the directory from which the kubelet runs pods. */
export function checkFiles(files: readonly NodeFile[], rendered: readonly string[]): readonly Diagnostic[] {
  return files.flatMap(({ path, at }, i) => {
    const shown = JSON.stringify(path);
    if (!isFilePath(path)) return errorAt(at, `${shown} is not an absolute file path`);

    const reserved = RESERVED.find(({ directory }) => isWithin(path, directory));
    if (reserved) return errorAt(at, `${shown}: ${reserved.reason}`);

    const conflicts = (other: string) => isWithin(path, other) || isWithin(other, path);
    const taken = rendered.find(conflicts);
    if (taken) {
      const problem =
        path === taken ? 'is already a rendered file' : `and the rendered file ${taken} cannot both exist`;
      const hint = 'change the rendered file with settings or patches, or use a different path';
      return errorAt(at, `${shown} ${problem}`, hint);
    }

    const earlier = files.slice(0, i).find((other) => conflicts(other.path))?.path;
    if (!earlier) return [];
    if (path === earlier) return errorAt(at, `${shown} is listed twice for this node`);
    return errorAt(at, `${shown} and ${JSON.stringify(earlier)} cannot both exist`);
  });
}

/** Checks that the processes of a node connect to the addresses on which the others listen. */
export function checkConnections(input: NodeInput, pods: readonly DraftPod[]): readonly Diagnostic[] {
  const apiServer = pods.find((pod) => pod.component === 'kube-apiserver');
  return [...(apiServer ? checkApiServer(input, apiServer) : []), ...checkEtcd(input, pods)];
}

/** Only a warning: a proxy may listen on the advertised address. */
function checkApiServer(input: NodeInput, pod: DraftPod): readonly Diagnostic[] {
  const address = advertiseAddress(input.node);
  return podListeners(input, pod).flatMap((listener) => {
    if (overlapping(listener.address, address)) return [];
    const message = `kube-apiserver listens on ${listener.address} only, but this node's kubelet, controller-manager and scheduler connect to it at ${localEndpoint(input.node)}`;
    return [warningAt(placeOfFlag(input, pod.component, lastFlag(pod.flags, 'bind-address'), 'bind-address'), message)];
  });
}

/** Each row: a component, its flag with URLs of etcd, the flag with which etcd must listen at them, and the start of the message. */
const CONNECTIONS = [
  ['kube-apiserver', 'etcd-servers', 'listen-client-urls', 'kube-apiserver connects to etcd at'],
  ['etcd', 'advertise-client-urls', 'listen-client-urls', 'clients connect to etcd at'],
  ['etcd', 'initial-advertise-peer-urls', 'listen-peer-urls', 'other members connect to etcd at'],
] as const;

/** Checks that etcd listens at the URLs that point to this node. URLs of other machines and other members are not checked. */
function checkEtcd(input: NodeInput, pods: readonly DraftPod[]): readonly Diagnostic[] {
  const { cluster, node } = input;
  const etcd = pods.find(({ component }) => component === 'etcd');
  if (!etcd) return [];

  const others = cluster.controlPlaneNodes.filter((other) => other !== node);
  const urlsOfOthers = new Set(others.flatMap((member) => etcdClientURL(member, node).split(',')));
  const localHosts = new Set<string>(['127.0.0.1', '::1', 'localhost', ...node.addresses, advertiseAddress(node)]);
  const listeners = podListeners(input, etcd);

  return CONNECTIONS.flatMap(([component, flag, listenFlag, what]) => {
    const use = lastFlag(pods.find((pod) => pod.component === component)?.flags ?? [], flag);
    const listenUse = lastFlag(etcd.flags, listenFlag);
    const unreachable = (use?.value?.split(',') ?? []).filter((text) => {
      const url = parseEtcdUrl(text);
      if (!url || !localHosts.has(url.host) || urlsOfOthers.has(text)) return false;
      return !listeners.some((listener) => listener.who.includes(listenFlag) && accepts(listener, url));
    });

    const changed = node.etcd.extraArgs.find((arg) => arg.name === listenFlag)?.at;
    const at = use?.at ?? listenUse?.at ?? changed ?? placeOfFlag(input, component, use, flag);
    return unreachable.map((url) =>
      errorAt(at, `${what} ${url}, but it listens for them at ${listenUse?.value ?? 'its default, localhost'}`),
    );
  });
}

/** Checks that no two processes and pods of a node listen on the same port of the host. */
export function checkPorts(listeners: readonly Listener[]): readonly Diagnostic[] {
  return listeners.flatMap((second, i) =>
    listeners
      .slice(0, i)
      .filter((first) => isPortConflict(first, second))
      .map((first) => reportPortConflict(first, second)),
  );
}

const protocolOf = ({ protocol }: Listener) => protocol ?? 'TCP';

function isPortConflict(first: Listener, second: Listener): boolean {
  if (first.port !== second.port || protocolOf(first) !== protocolOf(second)) return false;
  if (!overlapping(first.address, second.address)) return false;
  if (first.who !== second.who) return true;
  // the same URL twice in one flag is not a conflict, and the same port twice in one pod is reported with the pod
  return first.address !== second.address && first.component !== 'static pod';
}

function reportPortConflict(first: Listener, second: Listener): Diagnostic {
  // report the port that the user has set
  const reported = first.isChosen && !second.isChosen ? first : second;
  const other = reported === first ? second : first;
  const protocol = protocolOf(reported);
  const port = protocol === 'TCP' ? reported.port : `${reported.port}/${protocol}`;
  const message = `${reported.who}: port ${port} is already used by ${other.who} on the same node`;

  // kube-proxy may not exist, because some network plugins replace it
  const isWithKubeProxy = first.component === 'kube-proxy' || second.component === 'kube-proxy';
  return isWithKubeProxy ? warningAt(reported.at, message) : errorAt(reported.at, message);
}

/** Checks the keys of labels that are set through the API. The kubelet's rules check the labels that it sets itself. */
export function checkLabels({ cluster, node }: NodeInput): readonly Diagnostic[] {
  return Object.keys(node.labels)
    .filter((key) => !mayKubeletSetLabel(key) && !isQualifiedName(key))
    .map((key) =>
      errorAt(locate(cluster.spec, ['nodes', node.index, 'labels', key]), `${JSON.stringify(key)} is not a label key`),
    );
}

/** Reports settings for containerd on a node with a different container runtime. */
export function checkRuntimeSettings({ cluster, node }: NodeInput): readonly Diagnostic[] {
  const hasSettings = cluster.registries.hosts.size || cluster.httpProxy || node.containerdConfigs.length;
  if (usesContainerd(node) || !hasSettings) return [];

  const message = 'is not containerd: configure registries and the proxy of this runtime yourself';
  return [warningAt(locate(node.blocks, ['kubelet', 'criSocket']), message)];
}

/** Reports settings that have no effect on a worker, or without control-plane nodes. */
export function checkWorker({ cluster, node }: NodeInput): readonly Diagnostic[] {
  if (node.role === 'control-plane') return [];

  const place = (...path: readonly string[]) => locate(cluster.spec, ['nodes', node.index, ...path]);
  const warnings: Diagnostic[] = [];
  if (!hasApi(cluster)) {
    // of the labels with a Kubernetes prefix, a kubelet may set only those in well_known_labels.go (plugin/pkg/admission/noderestriction)
    const restrictedLabels = Object.keys(node.labels).filter((key) => !mayKubeletSetLabel(key));
    const message = `is not set on ${node.name}: kubelets must not set this label themselves`;
    for (const key of restrictedLabels) warnings.push(warningAt(place('labels', key), message, 'remove it'));

    if (node.taints.length)
      warnings.push(
        warningAt(place('taints'), 'have no effect: without control-plane nodes there is no scheduler', 'remove them'),
      );
  }

  for (const { at, target } of node.patches) {
    if (target !== 'kubeletconfiguration')
      warnings.push(warningAt(at, `has no effect on ${node.name}, which does not run ${target}`));
  }
  return warnings;
}

/** Warns about etcd versions with serious bugs if the cluster file selects one. */
export function checkEtcdImage({ cluster, node }: NodeInput): readonly Diagnostic[] {
  if (cluster.etcd.kind === 'external') return [];
  const at = locate(node.blocks, ['etcd', 'imageTag']);
  return etcdViolations(node.etcd.imageTag).map((finding) => ({ ...finding, at }));
}

/** Directories of the system or of other programs, which etcd must not use. */
const FOREIGN_DIRS =
  `/bin /boot /dev /etc /lib /lib32 /lib64 /libx32 /proc /sbin /sys /usr /var/log /opt/cni ${NODE_STATE}
  /var/lib/kubelet /var/lib/containerd /var/lib/containers /var/lib/crio /var/lib/docker /var/lib/cni /var/lib/dpkg /var/lib/rpm
  /var/lib/systemd`.split(/\s+/);

/** Deleted when the machine boots. */
const VOLATILE_DIRS = ['/run', '/tmp', '/var/run', '/var/tmp', '/var/cache'];

/** Shared directories: etcd may use a subdirectory, but would change the owner and mode of the directory itself. */
const SHARED_DIRS = '/ /home /media /mnt /opt /root /srv /var /var/lib /var/local /var/spool'.split(' ');

/** Whether a volume must not replace this directory of the host, or mount it completely. */
export function isSystemDirectory(path: string): boolean {
  return [...SHARED_DIRS, ...FOREIGN_DIRS, ...VOLATILE_DIRS].includes(normalPath(path));
}

/** etcd needs its own data directory, which other programs do not use or delete. */
export function checkDataDir({ cluster, node }: NodeInput): readonly Diagnostic[] {
  if (cluster.etcd.kind === 'external') return [];
  const path = normalPath(node.etcd.dataDir);
  if (!path.startsWith('/')) return [];

  const reason = whyNotForEtcd(path);
  if (!reason) return [];

  const message = `${JSON.stringify(node.etcd.dataDir)} cannot be the data directory: ${reason}`;
  return [errorAt(locate(node.blocks, ['etcd', 'dataDir']), message, 'use a separate directory such as /var/lib/etcd')];
}

function whyNotForEtcd(path: string): string | undefined {
  const foreign = FOREIGN_DIRS.find((dir) => isWithin(path, dir));
  if (foreign) return `${foreign} belongs to ${foreign.startsWith('/var/lib/') ? 'another program' : 'the system'}`;

  const volatile = VOLATILE_DIRS.find((dir) => isWithin(path, dir));
  if (volatile) return `${volatile} is deleted at every boot, or earlier`;

  return SHARED_DIRS.includes(path) ? `${path} is not only used by etcd` : undefined;
}

/** Settings that are valid one by one, but cannot work with the other files of their node. */
export function checkCombinations(input: NodeInput, pods: readonly DraftPod[]): readonly Diagnostic[] {
  return [...pods.flatMap((pod) => checkPinnedImage(input, pod)), ...checkEtcdClientCertificate(input)];
}

/** Finds a patch that sets the image of a component to an older release, which an upgrade would then leave behind. */
function checkPinnedImage({ cluster, node }: NodeInput, { component, data }: DraftPod): readonly Diagnostic[] {
  const patch = node.patches.findLast(({ target }) => target === component);
  if (!patch || component === 'etcd') return [];

  const image = textAt(containerOf(data, component), 'image');
  const pinned = releaseOfImage(image);
  const desired = releaseOf(cluster.version.text);
  if (!pinned || !desired || !isOlder(pinned, desired)) return [];

  const message = `keeps ${component} on an older release than spec.kubernetesVersion, ${cluster.version.text}`;
  const hint = `update ${image} in the patch; to hold it back on purpose, use a digest without a tag`;
  return [asUnsafe('older-image', component, warningAt(patch.at, message, hint))];
}

const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';
const ANY_USAGE = '2.5.29.37.0';

function checkEtcdClientCertificate({ cluster: { etcd }, node }: NodeInput): readonly Diagnostic[] {
  const file = etcd.kind === 'external' ? node.files.find(({ path }) => path === etcd.certFile) : undefined;
  const usages = certificatesAnywhere(file?.content)[0]?.x509.keyUsage;
  if (!file || !usages || usages.includes(CLIENT_AUTH) || usages.includes(ANY_USAGE)) return [];

  const message = `${file.path} is not for clients, so etcd rejects the API servers`;
  const hint = 'use a certificate with the extended key usage clientAuth';
  return [asUnsafe('etcd-client-certificate', file.path, warningAt(file.at, message, hint))];
}
