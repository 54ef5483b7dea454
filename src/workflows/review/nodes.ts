/**
 * For `plan --base` (see review.ts): matches the nodes of the git revision with those of the working tree, and plans
 * each of them with the functions of `apply`.
 */

import { allNodes, type Cluster } from '../../config/cluster.ts';
import { PLACEHOLDER } from '../../directory/keys/without-keys.ts';
import { ETCD_MANIFEST } from '../../health/connect/managed-node.ts';
import type { EtcdMemberView } from '../../health/etcd/quorum.ts';
import { kubeletSetupIn } from '../../health/pods/desired.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { keepingFirstFlags } from '../../render/etcd/initial-cluster.ts';
import { memberChanges, memberSteps, movedMember } from '../../rollout/control-plane/members.ts';
import { factsOfFiles } from '../../rollout/plan/file-changes.ts';
import { withStaleState } from '../../rollout/plan/kubelet-state.ts';
import { pathsToRead, planNode } from '../../rollout/plan/plan-node.ts';
import type { FileChange, MemberChange, NodePlan } from '../../rollout/plan/types.ts';
import { type DesiredMember, desiredMembers } from '../../rules/desired-members.ts';
import { readerOf } from '../../rules/settings.ts';
import { willRecreateStaticPods } from '../apply/finish/upgrade-packages.ts';
import { chooseKubeletVersion, planPrograms } from '../apply/prepare/package-changes.ts';
import type { PlannedPackages } from '../apply/prepare/packages.ts';

/** A cluster with the files of its nodes. */
export interface RenderedSide {
  readonly cluster: Cluster;
  readonly fileSets: readonly NodeFiles[];
}

/** A node of the working tree, with the files that its machine has in the revision. */
export interface NodePair {
  /** Undefined for a new machine. */
  readonly before: NodeFiles | undefined;
  readonly after: NodeFiles;
}

/**
 * Pairs each node of the working tree with its files in the revision, and lists the removed nodes. A new node with the
 * address of a removed one is the same machine, renamed.
 */
export function pairNodes(base: RenderedSide, head: RenderedSide) {
  const earlier = new Map(base.fileSets.map((fileSet) => [fileSet.node, fileSet]));
  const addresses = new Map(allNodes(head.cluster).map(({ name, addresses: [address] }) => [name, address]));
  const gone = allNodes(base.cluster).filter(({ name }) => !addresses.has(name));

  const pairs = head.fileSets.map((fileSet): NodePair => {
    const renamed = gone.find(({ addresses: [address] }) => address === addresses.get(fileSet.node));
    const before = earlier.get(fileSet.node) ?? earlier.get(renamed?.name ?? '');
    return { before, after: keepingFirstFlags(fileSet, before && readerOf(before)(ETCD_MANIFEST)) };
  });
  const removed = gone.filter(({ name }) => !pairs.some(({ before }) => before?.node === name));
  return { pairs, removed: removed.map(({ name }) => name) };
}

/** The changes of the etcd membership that `apply` makes if all members of the revision are healthy. */
export function planMembers(
  base: RenderedSide,
  pairs: readonly NodePair[],
  chosen: ReadonlySet<string>,
): readonly MemberChange[] {
  const members = base.fileSets
    .flatMap((fileSet) => desiredMembers({ name: fileSet.node, fileSet }))
    .map(healthyMember);
  const controlPlane = pairs
    .map(({ after }) => ({ name: after.node, fileSet: after }))
    .filter((node) => desiredMembers(node).length);
  // a switch to an external etcd is rejected
  if (!controlPlane.length) return [];

  const answering = new Set(
    pairs.filter(({ before }) => members.some(({ id }) => id === before?.node)).map(({ after }) => after.node),
  );
  const survey = { nodes: new Map(), view: { etcd: { leader: members[0]?.id, members, answering } } };
  const changes = memberChanges({ controlPlane, nodes: controlPlane.map(({ name }) => name), chosen }, survey);
  const misplaced = controlPlane.filter((node) => chosen.has(node.name) && movedMember(node, members));
  return memberSteps({ ...changes, misplaced: misplaced.map(({ name }) => name) }, members);
}

const healthyMember = ({ node, name, peerUrls }: DesiredMember): EtcdMemberView => ({
  ...{ id: node, name, peerUrls, clientUrls: [], endpointNode: node },
  ...{ voter: true, learner: false, leader: false, healthy: true, out: false, problem: undefined, alarms: [] },
  ...{ lag: 0, dbSize: undefined, dbSizeInUse: undefined, dbSizeQuota: undefined, version: undefined },
  ...{ storageVersion: undefined, isDowngrading: false },
});

/** The packages that `apply` installs if the machines have those of the revision. */
export function planPackages(base: Cluster, head: Cluster, pairs: readonly NodePair[]): readonly PlannedPackages[] {
  const { packages } = head;
  if (!packages) return [];

  // without a version in the revision, that of containerd is only known on the machines
  const containerd = base.packages?.containerdVersion || 'unknown';
  const running = { kubelet: chooseKubeletVersion(base, ''), containerd };
  return allNodes(head).flatMap((node) => {
    const pair = pairs.find(({ after }) => after.node === node.name);
    if (!pair) return [];

    const versions = pair.before ? running : { kubelet: '', containerd: '' };
    const installed = { versions, stale: new Set<never>(), platform: '' };
    const planned = planPrograms(head, packages, node, installed, { isBundled: head.bundle !== undefined });
    return planned.programs.length ? [{ ...planned, node: node.name, isCordoned: false }] : [];
  });
}

/** Adds the static pods that restart with a new kubelet, although their manifests may stay the same. */
export function withRecreatedPods(plan: NodePlan, { after }: NodePair, packages: readonly PlannedPackages[]): NodePlan {
  const programs = packages.find(({ node }) => node === plan.node)?.programs ?? [];
  if (!programs.some((each) => each.from && willRecreateStaticPods(each))) return plan;

  const facts = factsOfFiles([], { isKnown: false });
  const all = planNode({ fileSet: after, facts, contents: new Map(), now: Date.now() }).pods;
  const others = all.filter(({ pod }) => !plan.pods.some((each) => each.pod === pod));
  const why = ['a kubelet of another minor version re-creates it'];
  return { ...plan, pods: [...plan.pods, ...others.map(({ pod }) => ({ pod, kind: 'restart', why }) as const)] };
}

/** The plan of `apply` for a healthy node that has the files of the revision. Private files get no diff. */
export function planPair({ before, after }: NodePair, isPrivate: (file: NodeFile) => boolean): NodePlan {
  // drop the files' lists of secret values, because `reviewWithoutSecrets` hides these more exactly
  const installed = before?.files.map(({ secrets: _, ...file }) => file) ?? [];
  const secrets = new Set(
    [...installed, ...after.files].filter((file) => file.sensitive || isPrivate(file)).map(({ path }) => path),
  );
  const fileSet = {
    ...after,
    files: after.files.map(({ secrets: _, ...file }) => ({ ...file, sensitive: secrets.has(file.path) })),
  };

  const facts = factsOfFiles(installed, { isKnown: before !== undefined });
  const toRead = new Set(pathsToRead(fileSet, facts).filter((path) => !secrets.has(path)));
  const contents = new Map(
    installed.filter(({ path }) => toRead.has(path)).map(({ path, content }) => [path, content]),
  );
  const planned = planNode({ fileSet, facts, contents, now: Date.now() });
  const plan = before && planned.kubelet !== 'none' ? withDrain(planned, before, fileSet) : planned;

  const isCertificate = ({ content }: NodeFile) => content.includes(PLACEHOLDER);
  const certificates = new Set([...installed, ...after.files].filter(isCertificate).map(({ path }) => path));
  return {
    ...plan,
    digest: '',
    observed: '',
    currentRevision: undefined,
    changes: plan.changes.map((change) => withoutPlaceholders(change, certificates.has(change.path))),
  };
}

/** Adds the drain that a node needs if its saved kubelet state does not fit the new settings. */
function withDrain(plan: NodePlan, before: NodeFiles, after: NodeFiles): NodePlan {
  const { kubelet: config, kubeletFlags: flags } = kubeletSetupIn(before);
  const facts = { kubelet: { active: 'active', enabled: 'enabled' } };
  return withStaleState(plan, after, { facts, config, flags, contents: new Map() });
}

/**
 * Removes the hashes from a change, and the diff of a placeholder certificate. The hashes are not those of the real files,
 * and could help to guess a password.
 */
function withoutPlaceholders(change: FileChange, isCertificate: boolean): FileChange {
  const { before, after, sensitive } = change;
  return {
    ...change,
    before: before && { ...before, sha256: '' },
    after: after && { ...after, sha256: '' },
    ...(isCertificate && !sensitive && { diff: undefined, certificates: { before: [], after: [], at: 0 } }),
  };
}
