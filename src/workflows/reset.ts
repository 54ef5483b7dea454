import { foundFile, makeBundle, manifestEffect } from '../bundle/bundle.ts';
import { allNodes, type Cluster, type ClusterNode } from '../config/cluster.ts';
import { withEntry } from '../config/edit-lists.ts';
import {
  type DirectoryTrust,
  findStaleDirectory,
  readGenerationRecords,
  staleDirectoryLines,
} from '../health/generations.ts';
import { ETCD_MANIFEST } from '../health/managed-node.ts';
import { hasRunningContainer, instancesOf } from '../health/pod-verdict.ts';
import { shutdownDelay } from '../health/process.ts';
import { desiredPods, manifestsOf } from '../health/wanted.ts';
import type { InstalledFiles, NodeAgent } from '../machines/agent.ts';
import { withNodeLocks } from '../machines/node-locks.ts';
import { MANIFESTS } from '../render/layout.ts';
import { podNameOf, podOfFile } from '../render/static-pods/static-pod.ts';
import type { ClusterView } from '../rollout/control-plane/observer.ts';
import { BootstrapError } from '../util/errors.ts';
import { checkResult, waitFor } from '../util/wait.ts';
import { asRead, readCurrent } from './change-cluster-file.ts';
import type { RenderedDirectory } from './cluster-directory.ts';
import { refreshAll, withConnections } from './connections.ts';
import { type ClusterOptions, loadChecked, type Workspace } from './load-cluster.ts';
import { nodeNamed } from './nodes.ts';
import type { Run } from './run.ts';

/** What was found on a machine that will be reset. */
export interface FoundOnNode extends InstalledFiles {
  /** Running pods from any source, which stop with the kubelet: `kube-system/etcd-cp1`. */
  readonly pods: readonly string[];
  /** Why the machine should not be reset: the cluster needs the node, or it belongs to another cluster. */
  readonly needs: readonly string[];
}

export interface ResetRequest {
  readonly space: Workspace;
  readonly cluster: Cluster;
  readonly rendered: Pick<RenderedDirectory, 'bundles' | 'identities' | 'trust'>;
  /** A current or removed node of the cluster (`resetTarget`). */
  readonly target: ClusterNode;
  /** Reset it even if a cluster needs it. */
  readonly force: boolean;
  readonly keepData: boolean;
  readonly dryRun: boolean;
  /** Shows what will be deleted. */
  readonly show: (found: FoundOnNode) => void;
  /** Asks the user. @throws if the answer is no */
  readonly confirm: () => Promise<void>;
}

/** Seconds for the kubelet to stop static pods: their grace period of 30 s plus its own delays. */
const ENDING = 60;

/**
 * Deletes everything that was installed on a machine, and nothing else. If it is interrupted, the same call resumes it.
 * @returns what was found; undefined if there was nothing
 * @throws BootstrapError `refused` if the cluster needs the node, or it may belong to another cluster
 */
export function reset(run: Run, request: ResetRequest): Promise<FoundOnNode | undefined> {
  const { space, cluster, target, force, keepData, dryRun } = request;
  const { name } = target;
  const isFormer = !allNodes(cluster).includes(target);
  const input = {
    space,
    cluster: isFormer ? { ...cluster, workers: [...cluster.workers, target] } : cluster,
    rendered: isFormer
      ? { ...request.rendered, bundles: [...request.rendered.bundles, makeBundle(name, [], [])] }
      : request.rendered,
    needed: new Set([name]),
    machines: new Set([...cluster.nodes.map((node) => node.name), name]),
  };
  return withConnections(run, input, async (connections) => {
    const found = [...connections.controlPlane, ...connections.workers].find((each) => each.name === name);
    if (!found) throw new Error(`${name} is not connected`);
    const { agent, bundle, node } = found;
    const dataDir = bundle.files.some(({ path }) => path === ETCD_MANIFEST) ? node.etcd.dataDir : undefined;
    const remains = await run.step(`finding installed files on ${name}`, () => agent.remains(dataDir));
    if (!remains) return undefined;
    const foreign = await foreignOn(agent, request.rendered.trust);
    if (foreign !== undefined && !force && !dryRun) throw notOurs(name, foreign);
    // another cluster would reject our certificates, and would look like one that is down
    const hasData = cluster.etcd.kind === 'local' && remains.data.size > 0;
    const needs =
      foreign === undefined
        ? await run.step(`checking whether the cluster needs ${name}`, async () => {
            await refreshAll(connections);
            return whyNeeded(await connections.observer.cluster(), target, hasData);
          })
        : [foreign];
    if (needs.length && !force && !dryRun) throw stillNeeded(name, needs);
    const { pods } = await agent.runtimePods();
    const running = pods.filter(hasRunningContainer).map((pod) => podNameOf(pod.namespace, pod.name));
    const shown = { ...remains, pods: remains.kubelet ? running.sort() : [], needs };
    if (dryRun) return shown;
    request.show(shown);
    await request.confirm();
    await withNodeLocks([found], run.who, async () => {
      await run.step(`stopping the static pods of ${name}`, () => endPods(run, agent, remains));
      await run.step(`removing files from ${name}`, () => agent.reset(keepData ? 'keep-data' : 'all', dataDir));
    });
    return shown;
  });
}

/**
 * The node with this name. A removed one needs an address; its SSH settings are the cluster-wide ones.
 * @throws BootstrapError `usage` if there is no such node and no address, or the address belongs to another node
 */
export async function resetTarget(
  space: Workspace,
  options: ClusterOptions,
  cluster: Cluster,
  { name, address }: { readonly name: string; readonly address: string | undefined },
): Promise<ClusterNode> {
  const node = allNodes(cluster).find((each) => each.name === name);
  if (address === undefined) {
    if (node) return node;
    throw new BootstrapError('usage', `node ${JSON.stringify(name)} is not in ${space.show(space.clusterFile)}`, {
      hint: 'for a removed node, specify its address: --address 10.0.0.14',
    });
  }
  if (node) {
    const message = `${name} has its address in ${space.show(space.clusterFile)}`;
    throw new BootstrapError('usage', message, { hint: 'leave --address out' });
  }
  const entry = { name, role: 'worker', addresses: [address] } as const;
  const text = asRead(withEntry('nodes', readCurrent(space), entry));
  return nodeNamed((await loadChecked(space, options, { text })).cluster, name);
}

/** Why a machine does not belong to this cluster, according to its records; undefined if it does. */
async function foreignOn(agent: NodeAgent, trust: DirectoryTrust): Promise<string | undefined> {
  const { witnesses, unreachable } = await readGenerationRecords([{ agent }]);
  for (const error of unreachable.values()) throw error;
  const outdated = findStaleDirectory(trust, [...witnesses.values()]);
  return outdated && staleDirectoryLines(outdated).join('; ');
}

function notOurs(name: string, why: string): BootstrapError {
  return new BootstrapError('refused', `${why}\nnothing was changed`, {
    hint: `check the cluster directory and the address of ${name}. Reset it from the cluster directory that was used there last; if that is lost, or its cluster is no longer needed: --force`,
  });
}

/** What the cluster would lose with a node; empty if nothing. @param hasData it has the data of an etcd member */
export function whyNeeded(
  {
    etcd,
    readyApis,
  }: Pick<ClusterView, 'readyApis'> & { readonly etcd: Pick<ClusterView['etcd'], 'members' | 'leader'> },
  { name, addresses }: Pick<ClusterNode, 'name' | 'addresses'>,
  hasData: boolean,
): readonly string[] {
  const isIts = (url: string) => addresses.includes(new URL(url).hostname.replace(/^\[(.*)\]$/, '$1'));
  const { members, leader } = etcd;
  const member = members.find((each) => each.name === name || each.peerUrls.some(isIts));
  const names = members.map((each) => each.name || each.id).join(', ');
  if (member && members.length === 1) return [`${name} is the only etcd member: all data of the cluster would be lost`];
  if (member && leader !== undefined) return [`${name} is an etcd member (${names}): it would count as failed`];
  if (member)
    return [`${name} is an etcd member (${names}), and etcd has no quorum: its data may be needed for the recovery`];
  // no member responds, and the unreachable ones may be lost permanently
  if (hasData && !members.length)
    return [`${name} has etcd data, and no etcd member responds: its data may be needed for the recovery`];
  if (readyApis.size === 1 && readyApis.has(name)) return [`${name} has the only apiserver that is ready`];
  return [];
}

function stillNeeded(name: string, needs: readonly string[]): BootstrapError {
  return new BootstrapError('refused', needs.join('\n'), {
    hint: `remove ${name} from the cluster first, after \`bootstrap recover\` if etcd has no quorum. If you no longer need the cluster: --force`,
  });
}

/** Lets the kubelet stop the installed pods. Pods that take too long are stopped after the kubelet. */
async function endPods(run: Run, agent: NodeAgent, { files }: InstalledFiles): Promise<void> {
  const manifests = await agent.read(files.filter((path) => path.startsWith(`${MANIFESTS}/`)));
  const found = [...manifests].map(([path, content]) => foundFile(path, content, manifestEffect(podOfFile(path))));
  const bundle = makeBundle(agent.node, [], found);
  const isActive = (await agent.kubelet()) === 'active';
  await agent.reset('pods');
  if (!isActive) return;
  const look = async () => {
    const runtime = await agent.runtimePods();
    const left = desiredPods(bundle).filter(({ name }) => instancesOf(runtime, name).some(hasRunningContainer));
    return checkResult(left.map(({ component }) => component));
  };
  const onPending = (pending: readonly string[]) => run.waiting(`${agent.node}: stopping ${pending.join(', ')}`);
  const seconds = ENDING + shutdownDelay(manifestsOf(bundle));
  await waitFor(look, { seconds, pauseMs: 500, signal: run.signal, onPending });
}
