import type { Cluster } from '../../../config/cluster.ts';
import { addonsOnNodes } from '../../../directory/load/addons.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { findingLines, unavailableImages } from '../../../health/preflight/checks.ts';
import { fullImageName, imagesIn } from '../../../kubernetes/api/manifest.ts';
import { familyOf } from '../../../kubernetes/values/addresses.ts';
import type { NodeImages } from '../../../machines/runtime-pods.ts';
import { type OfflineBundle, openOfflineBundle } from '../../../offline/bundle.ts';
import { workloads } from '../../../render/cluster/cluster-objects.ts';
import { imagesByNode, usedImages } from '../../../render/images.ts';
import { hasApi } from '../../../render/view/common.ts';
import { mayFixPodStarts, onlyRenews, onlyRestoresRevision } from '../../../rollout/plan/pod-restarts.ts';
import type { NodePlan } from '../../../rollout/plan/types.ts';
import { changesRuntime, needsCredentials, startingImages } from '../../../rollout/runtime.ts';
import type { Run } from '../../../session/run.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { bytesInWords, count, textsByName } from '../../../util/text.ts';
import type { NodeToUpdate, TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';
import { isKubeletOrRuntimeMissing } from './package-changes.ts';

/** The tasks that get container images onto the nodes in advance, from their registries or from an offline bundle. */

/** The machines that run no pods yet. */
async function listMachinesWithoutPods({ newMachines, read }: TaskInput): Promise<ReadonlySet<string>> {
  const incomplete = (await read.packages())?.changes.filter(isKubeletOrRuntimeMissing) ?? [];
  return new Set([...newMachines, ...incomplete.map(({ node }) => node)]);
}

/** Copies the images of a bundle to the nodes, and pulls those of all pods that will start, before any old pod stops. */
export const prePullImages: Task = async (input) => {
  const { cluster, context } = input.config;
  const addons = await addonsOnNodes(input.config);
  const withoutPods = await listMachinesWithoutPods(input);
  const bundle = cluster.bundle && openOfflineBundle(cluster.bundle.file);
  const needed = imagesByNode(usedImages(cluster, context, addons), bundle);

  // without Helm, the images of charts are unknown, so all images of the bundle are pinned: the kubelet must not delete them
  const lacksHelm = addons.some((each) => 'lacksHelm' in each);
  const possibleChartImages = lacksHelm && bundle ? [...bundle.images.keys()] : [];
  const pinned = (node: string) => [...new Set([...needed(node), ...possibleChartImages])];
  return planImagePulls(input, needed, withoutPods, bundle, pinned);
};

/**
 * New machines pull the images of kube-proxy, flannel and CoreDNS while the control plane starts. Nothing waits for that: if it fails, the
 * kubelet pulls them, and reports the error.
 */
export const pullNetworkImages: Task = async (input) => {
  const { changing } = input;
  const { cluster, context } = input.config;
  const withoutPods = await listMachinesWithoutPods(input);
  const machines = changing.filter(({ node }) => withoutPods.has(node.name));
  if (!machines.length || !hasApi(cluster)) return undefined;

  const objects = workloads(cluster, context);
  const isControlPlane = (name: string) => cluster.controlPlaneNodes.some((each) => each.name === name);
  const pull = ({ node: { name, agent, node } }: NodeToUpdate) => {
    // workers need only the images of DaemonSets, because a new cluster starts its Deployments before they have joined
    const runningThere = objects.filter(({ kind }) => kind === 'DaemonSet' || isControlPlane(name));
    const images = [...new Set(runningThere.flatMap(({ data }) => imagesIn(data)))];
    return images.length ? agent.pull(images, node.kubelet.criSocket).catch(() => undefined) : undefined;
  };

  // these pull after their files are installed: containerd may need its new settings, and the control plane should start first
  const pullsAfterActivation = (each: NodeToUpdate) => changesRuntime(each) || isControlPlane(each.node.name);
  const pullingLater = new Map(machines.filter(pullsAfterActivation).map((each) => [each.node.name, each]));
  const pullingNow = machines.filter((each) => !pullsAfterActivation(each));

  return {
    run: async () => void mapConcurrent(pullingNow, async (each) => pull(each), MACHINES_AT_ONCE),
    onNodes: () => ({
      afterActivation: async (name) => {
        const machine = pullingLater.get(name);
        if (!machine) return;
        pullingLater.delete(name);
        void pull(machine);
      },
    }),
  };
};

/** Pulls only the images of the static pods that the plan starts. It is for commands that do not apply the whole cluster file. */
export const prePullStaticPodImages: Task = (input) => {
  const byNode = new Map(input.changing.map((each) => [each.node.name, startingImages(each).map(fullImageName)]));
  // for such commands and for an automatic rollback, `force` accepts other risks, but not a missing image
  return planImagePulls({ ...input, force: false }, (node) => byNode.get(node) ?? [], new Set(), undefined);
};

/**
 * @param needed the images that a node must have
 * @param withoutPods machines that run no pods yet
 * @param pinned images that the kubelet must not delete
 */
async function planImagePulls(
  { changing, machines, config, force }: TaskInput,
  needed: (node: string) => readonly string[],
  withoutPods: ReadonlySet<string>,
  bundle: OfflineBundle | undefined,
  pinned = needed,
): Promise<PlannedTask> {
  const starting = changing.filter((each) => withoutPods.has(each.node.name) || startingImages(each).length);
  const checkNode = async (node: ManagedNode) => {
    const found = await node.agent.images(needed(node.name), node.node.kubelet.criSocket, config.cluster);
    return { node, found, copied: found.missing.filter((image) => bundle?.has(image, found.architecture)) };
  };
  const checked = await mapConcurrent(
    bundle ? machines : starting.map(({ node }) => node),
    checkNode,
    MACHINES_AT_ONCE,
  );
  const copies = checked.filter(({ copied }) => copied.length);

  const blockers: string[] = [];
  for (const { node, found } of checked) {
    if (found.problem !== undefined && !withoutPods.has(node.name))
      blockers.push(describeUnresponsiveRuntime(node, found.problem));
  }

  return {
    step: 'pulling images',
    blockers,
    warnings: findingLines(checked.flatMap(({ node, found }) => unavailableImages(node.name, found, bundle))),
    ...(copies.length && { part: describeCopies(copies) }),
    run: async ({ run }) => {
      // each node is checked again, because a container runtime may have been installed since the plan
      const copyTo = async ({ node }: ImageCopy) => copyImages(run, bundle, await checkNode(node), pinned);
      await mapConcurrent(copies, copyTo, MACHINES_AT_ONCE);

      const withMissingImages = new Set(
        checked.filter(({ found }) => found.missing.length).map(({ node }) => node.name),
      );
      // nodes with new containerd settings pull later, because a pull may need these settings
      const withUnchangedRuntime = changing.filter((each) => !changesRuntime(each));
      const lacking = withUnchangedRuntime.filter(
        ({ node: { name } }) => withoutPods.has(name) || withMissingImages.has(name),
      );
      await pullImages(lacking, run.warn, (plan) => force || onlyRenews(plan) || onlyRestoresRevision(plan));
    },
  };
}

interface ImageCopy {
  readonly node: ManagedNode;
  readonly found: NodeImages;
  /** The missing images that the bundle has. */
  readonly copied: readonly string[];
}

const describeCopies = (copies: readonly ImageCopy[]) => ({
  label: 'images',
  rows: textsByName(copies.map(({ node, copied }) => [`${count(copied.length, 'image')} from the bundle`, node.name])),
  summary: [`images on ${count(copies.length, 'node')}`],
  done: `images copied to ${copies.map(({ node }) => node.name).join(', ')}`,
  data: { images: copies.map(({ node, copied }) => ({ node: node.name, images: copied })) },
});

/**
 * Gets images onto a node, from the bundle or their registries.
 * @throws BootstrapError `refused` if one is unavailable
 */
export async function ensureImages(run: Run, cluster: Cluster, node: ManagedNode, images: readonly string[]) {
  const bundle = cluster.bundle && openOfflineBundle(cluster.bundle.file);
  const { criSocket } = node.node.kubelet;
  const found = await node.agent.images(images.map(fullImageName), criSocket);
  const copied = found.missing.filter((image) => bundle?.has(image, found.architecture));
  // `() => []`: no images are pinned
  await copyImages(run, bundle, { node, found, copied }, () => []);

  const { missing, problem } = await node.agent.pull(images, criSocket);
  const [first] = [...missing].map(([image, why]) => `${node.name}: ${image} is missing and cannot be pulled: ${why}`);
  if (first) throw new BootstrapError('refused', first);
  if (problem) throw new BootstrapError('refused', describeUnresponsiveRuntime(node, problem));
}

/** Copies images to a node and imports them. */
async function copyImages(
  run: Run,
  bundle: OfflineBundle | undefined,
  { node, found, copied }: ImageCopy,
  pinned: (node: string) => readonly string[],
): Promise<void> {
  if (!bundle || !node.packages || !copied.length) return;

  const files = bundle.blobs(copied, found.architecture);
  const total = bytesInWords(files.reduce((sum, { size }) => sum + size, 0));
  await node.packages.copy(files, (bytes) =>
    run.waiting(`${node.name}: copying images, ${bytesInWords(bytes)} of ${total}`),
  );

  run.waiting(`${node.name}: importing images`);
  await node.packages.importImages(bundle.index(copied), pinned(node.name), node.node.kubelet.criSocket);
  run.note(`${count(copied.length, 'image')} imported (${total})`, node.name);
}

/**
 * Pulls the images of all pods that will start while the old pods still run. The kubelet would pull them only after the old pods
 * have stopped.
 * @param warn called for images that may need the kubelet's credentials
 * @param toleratesMissingImage whether a missing image is only a warning for the node with this plan
 * @throws BootstrapError `refused` with each image that cannot be pulled, and each container runtime that does not respond
 */
export async function pullImages(
  machines: readonly Pick<NodeToUpdate, 'node' | 'plan'>[],
  warn: (text: string) => void,
  toleratesMissingImage: (plan: NodePlan) => boolean = () => false,
): Promise<void> {
  const problems = machines.map(async (machine): Promise<readonly { text: string; image?: string }[]> => {
    const { name, agent, node } = machine.node;
    const images = startingImages(machine);
    if (!images.length) return [];

    const { missing, problem } = await agent.pull(images, node.kubelet.criSocket);
    if (problem !== undefined) return [{ text: describeUnresponsiveRuntime(machine.node, problem) }];

    return [...missing].flatMap(([image, why]) => {
      const text = `${name}: ${image} is missing and cannot be pulled: ${why}`;
      const isDenied = needsCredentials(why);
      // only a warning if the kubelet may have credentials for the image, the caller accepts it, or this change may fix the pull
      const isOnlyWarning = isDenied || toleratesMissingImage(machine.plan) || mayFixPodStarts(machine.plan, image);
      if (!isOnlyWarning) return [{ text, image }];
      warn(isDenied ? `${text}; the kubelet may have credentials for it` : text);
      return [];
    });
  });

  const failed = (await Promise.all(problems)).flat();
  if (!failed.length) return;

  const lines = failed.map(({ text }) => text);
  const isIPv6Only = machines.some(({ node }) => node.node.addresses.every((address) => familyOf(address) === 6));
  const hint =
    isIPv6Only && failed.some(({ image }) => image?.startsWith('ghcr.io/'))
      ? 'ghcr.io has no IPv6 address: set spec.imageRepository to a registry that has one and these images'
      : 'fix this, or the version or image in cluster.yaml, and run the command again';
  throw new BootstrapError('refused', [`pods could not start, so ${nothingChanged()}`, ...lines].join('\n'), { hint });
}

const describeUnresponsiveRuntime = ({ name, node }: ManagedNode, problem: string): string =>
  `${name}: the container runtime does not respond at ${node.kubelet.criSocket}: ${problem}`;
