import type { Cluster } from '../config/cluster.ts';
import { imagesIn, readManifest } from '../kubernetes/api/manifest.ts';
import { suggest } from '../util/advice.ts';
import { listed } from '../util/text.ts';
import { apiPort, type Balancers, endpoints, heldAddress, missingBalancers } from './api-endpoint.ts';
import { lostContainers, type RunningContainerd } from './containerd.ts';
import { ALL, type DeliveryMethod } from './delivery-methods.ts';
import {
  addsOwnBalancers,
  changesEndpoint,
  changesMinor,
  changesSources,
  changesThresholds,
  movesOnlyNode,
} from './edits.ts';
import { encryption, encryptionFlag } from './encryption.ts';
import {
  dataDirectory,
  demotedNodes,
  earlierMembers,
  etcdMembership,
  etcdQuota,
  quotaRejections,
  storedData,
} from './etcd.ts';
import { blockedNodes, blockedPool, type FirewallOptions, type Firewalls, type PoolFirewalls } from './firewalls.ts';
import { crossedThresholds, type NodeWithDisks, type RecoveredKubelet, uncheckedCapacity } from './kubelet.ts';
import {
  domainRejections,
  earlierSubnets,
  type Networking,
  type NetworkObjects,
  networkInRendered,
  otherDomain,
  otherPlugin,
  removedVxlanPort,
  subnetRejections,
  subnetsInUse,
} from './network.ts';
import {
  conflictingEncryption,
  movedEndpoint,
  movedMachines,
  type NewMachines,
  type Replacement,
  unappliedEncryption,
  upgradeByReplacement,
} from './new-machines.ts';
import {
  changedProviderId,
  containerRuntime,
  nodeName,
  servedCertificate,
  serviceTokens,
  tokenAudiences,
} from './node.ts';
import { ownKeys } from './own-keys.ts';
import { editedTags, editedTagsOfPods, type ImageChange } from './pins.ts';
import { onceConfirmed, onceServed } from './reject-changes.ts';
import type { DataChange, LiveChange, ProcessChange, Rejection, Rule } from './rejection.ts';
import { type PodsOnNode, podsThatDoNotFit, podsWithForbiddenSysctls } from './running-pods.ts';
import { SETTING_RULES } from './setting-rules.ts';
import { newUpgrades, noEtcdAlarms, type ReviewedUpgrade, readableObjects, untriedFinish } from './upgrades.ts';
import { upgradeByNewMachines, versions } from './versions.ts';
import {
  asDataChange,
  asProcessChange,
  eachMachine,
  type FileComparison,
  kubeletState,
  lowerQuotas,
  movedContainers,
  movedMembers,
  newEtcdUser,
  newMembers,
  otherProviderId,
  removedMembers,
  workerName,
  workerRuntime,
} from './without-apply.ts';

/**
 * The table of all rules that reject harmful changes and settings, and the functions that run them. Each row names the
 * delivery methods that it blocks, and has one check for each kind of "evidence" (facts about the change) that can show
 * the harm.
 */

/** What a command can know about a change. It supplies the kinds that it has, and each rule uses those that it understands. */
interface Evidence {
  /** How the processes of the control plane change. */
  readonly processes: ProcessChange;
  /** Like `processes`, with the encryption keys. */
  readonly keys: DataChange;
  /** Like `processes`, but read from mirror pods, which show neither keys nor other files. */
  readonly mirrorPods: ProcessChange;
  /** The current and the desired files of the nodes, for a command that reads neither etcd nor the API objects. */
  readonly files: FileComparison;
  /** Like `files`, for the rules about etcd members. */
  readonly members: FileComparison;
  /** Like `files`, for the rules about machines whose kubelets have run. */
  readonly machines: FileComparison;
  /** The networks that the API objects show. */
  readonly network: NetworkObjects;
  /** The images of the workloads among the API objects. */
  readonly workloads: readonly ImageChange[];
  /** The kubelet configuration that the API has for all nodes. */
  readonly sharedKubelet: Parameters<typeof kubeletState>[0];
  /** Like `keys`, with access to etcd and the API. */
  readonly live: LiveChange;
  readonly balancers: Balancers;
  readonly firewalls: Firewalls & FirewallOptions;
  readonly poolFirewalls: PoolFirewalls;
  /** The provider IDs of the Nodes whose machines are kept. */
  readonly providerIds: readonly { name: string; current: string | undefined; wanted: string | undefined }[];
  readonly containerd: RunningContainerd;
  readonly disks: readonly NodeWithDisks[];
  readonly newMachines: NewMachines;
  readonly replacement: Replacement;
  /** The change of a recovery that moves the cluster to new addresses. */
  readonly move: ProcessChange;
  readonly recoveredKubelet: RecoveredKubelet;
  readonly podsOnNode: PodsOnNode;
  readonly upgrade: ReviewedUpgrade;
}

export type GivenEvidence = { readonly [Kind in keyof Evidence]?: Evidence[Kind] | undefined };

type Check<Given> = (evidence: Given) => readonly Rejection[] | Promise<readonly Rejection[]>;
type Checks = { readonly [Kind in keyof Evidence]?: Check<Evidence[Kind]> };

interface Row extends Checks {
  /** For docs/reference/rules.md. */
  readonly prevents: string;
  readonly blocks: readonly DeliveryMethod[];
  /** For a rule that a review cannot decide: whether this edit of the cluster file may concern it. */
  readonly concerns?: (before: Cluster, after: Cluster) => boolean;
}

/** For changes that only `apply` can make: it does so in steps, or checks first that they are safe. */
const WITHOUT_APPLY: readonly DeliveryMethod[] = ['copy', 'user-data'];
/** For changes that only harm running machines. A new machine can boot with them. */
const ON_RUNNING_MACHINES: readonly DeliveryMethod[] = ['apply', 'copy'];

/** Lets a rule about processes run on a comparison of files. */
const ofProcesses =
  (rule: (change: ProcessChange) => readonly Rejection[]): Rule<FileComparison> =>
  (comparison) =>
    rule(asProcessChange(comparison));

/** All rules, by their codes: the delivery methods that each one blocks, and for a change, its check for each kind of evidence. */
export const RULES = {
  ...SETTING_RULES,
  'version-skew': {
    prevents: 'Versions of Kubernetes or etcd that must not follow each other, or run together',
    blocks: ALL,
    processes: versions,
  },
  'upgrade-by-new-machines': {
    prevents: 'A minor upgrade without its checks and without a rollback',
    blocks: ['user-data'],
    processes: upgradeByNewMachines,
    replacement: upgradeByReplacement,
    concerns: changesMinor,
  },
  'untried-upgrade': {
    prevents: 'The end of an upgrade whose version has not run on all control-plane nodes',
    blocks: ['apply'],
    upgrade: untriedFinish,
  },
  'upgrade-during-move': {
    prevents: 'A minor upgrade while `recover` moves the cluster to new addresses',
    blocks: ['apply'],
    move: newUpgrades,
  },
  'etcd-alarm': {
    prevents: 'A minor upgrade while an etcd member has an alarm',
    blocks: ['apply'],
    live: onceConfirmed(noEtcdAlarms),
    concerns: changesMinor,
  },
  'unreadable-objects': {
    prevents: 'An upgrade to a version that cannot read stored objects',
    blocks: ['apply'],
    live: onceConfirmed(readableObjects),
    concerns: changesMinor,
  },
  'edited-tag': {
    prevents: 'A pin of a static pod with the tag of another version, but the same digest',
    blocks: ALL,
    processes: editedTagsOfPods,
  },
  'edited-workload-tag': {
    prevents: 'A pin of a workload, such as CoreDNS, with the tag of another version, but the same digest',
    blocks: ['apply'],
    workloads: editedTags,
  },
  'node-name': {
    prevents: 'A new name for the machine of a control-plane node',
    blocks: ALL,
    processes: onceConfirmed(nodeName),
  },
  'etcd-data-directory': {
    prevents: 'An etcd member that starts without its data',
    blocks: ALL,
    processes: onceConfirmed(dataDirectory),
  },
  'stored-data': {
    prevents: 'An API server that no longer finds or decrypts its data',
    blocks: ALL,
    processes: onceServed(storedData),
  },
  'token-issuer': {
    prevents: 'An issuer or key that invalidates the tokens of all pods',
    blocks: ALL,
    processes: onceServed(serviceTokens),
  },
  'token-audiences': {
    prevents: 'Audiences that invalidate the tokens of all pods',
    blocks: ALL,
    processes: onceConfirmed(tokenAudiences),
  },
  'served-certificate': {
    prevents: 'An API certificate that the nodes do not trust',
    blocks: ALL,
    processes: onceConfirmed(servedCertificate),
  },
  'api-port': {
    prevents: 'A new port on all API servers, which the endpoint does not reach',
    blocks: ALL,
    processes: onceConfirmed(apiPort),
  },
  'virtual-address': {
    prevents: 'The release of a virtual IP address that clients use',
    blocks: ALL,
    processes: onceConfirmed(heldAddress),
  },
  'missing-balancer': {
    prevents: 'A kube-proxy that uses a local HAProxy on nodes without one',
    blocks: ['apply'],
    balancers: missingBalancers,
    concerns: addsOwnBalancers,
  },
  'container-runtime': {
    prevents: 'Another container runtime under a running control plane',
    blocks: ALL,
    processes: onceConfirmed(containerRuntime),
  },
  'api-endpoint': {
    prevents: 'An API certificate without a name that clients use',
    blocks: ALL,
    processes: onceConfirmed<ProcessChange>(endpoints),
  },
  'moved-endpoint': {
    prevents: 'An API endpoint that only new machines use',
    blocks: ['user-data'],
    newMachines: movedEndpoint,
    concerns: changesEndpoint,
  },
  'moved-machine': {
    prevents: 'A new address for the only control-plane node',
    blocks: ['user-data'],
    newMachines: movedMachines,
    concerns: movesOnlyNode,
  },
  'demoted-node': {
    prevents: 'A worker that keeps its control plane and its etcd member',
    blocks: ALL,
    mirrorPods: demotedNodes,
    files: ofProcesses(demotedNodes),
    live: etcdMembership,
  },
  'dns-domain': {
    prevents: 'A DNS domain in which pods no longer find Services',
    blocks: ALL,
    files: ofProcesses(otherDomain),
    network: ({ dnsDomain, desired }) => domainRejections(dnsDomain, desired),
  },
  encryption: {
    prevents: 'API servers that cannot read what another one has encrypted',
    blocks: ALL,
    keys: encryption,
    mirrorPods: encryptionFlag,
    newMachines: unappliedEncryption,
    replacement: conflictingEncryption,
  },
  'own-encryption-keys': {
    prevents: 'A custom EncryptionConfiguration that cannot read the stored data',
    blocks: ALL,
    keys: ownKeys,
  },
  subnets: {
    prevents: 'Subnets that exclude the addresses of existing Services or nodes',
    blocks: ALL,
    files: (each) => subnetRejections(asProcessChange(each), each.nodeObjects),
    network: subnetsInUse,
    live: onceServed(earlierSubnets),
  },
  'network-plugin': {
    prevents: 'A second network plugin next to the running one',
    blocks: ALL,
    network: otherPlugin,
  },
  'vxlan-port': {
    prevents: 'Nodes that switch to the default VXLAN port only when they reboot',
    blocks: ALL,
    network: removedVxlanPort,
  },
  'firewall-sources': {
    prevents: 'Firewalls that block a new or a running node',
    blocks: ['apply', 'user-data'],
    firewalls: blockedNodes,
    poolFirewalls: blockedPool,
    concerns: changesSources,
  },
  'new-etcd-member': {
    prevents: 'An etcd member that the others do not expect',
    blocks: WITHOUT_APPLY,
    members: newMembers,
  },
  'removed-etcd-member': {
    prevents: 'A removed node that still counts for the quorum',
    blocks: WITHOUT_APPLY,
    members: removedMembers,
  },
  'moved-etcd-member': {
    prevents: 'An etcd member at an address that the others do not know',
    blocks: WITHOUT_APPLY,
    members: movedMembers,
  },
  'earlier-etcd-members': {
    prevents: 'A rollback to revisions that list other etcd members',
    blocks: ['apply'],
    live: earlierMembers,
  },
  'lower-etcd-quota': {
    prevents: 'A lower etcd quota without a check of the database size',
    blocks: WITHOUT_APPLY,
    members: lowerQuotas,
  },
  'exceeded-etcd-quota': {
    prevents: 'An etcd quota below the size of the database',
    blocks: ['apply', 'user-data'],
    live: onceServed(etcdQuota),
    replacement: ({ node, wanted, dbSize }) => quotaRejections(node, wanted, dbSize),
  },
  'kubelet-state': {
    prevents: 'Kubelet settings that need an empty node, without a drain',
    blocks: ['copy'],
    machines: eachMachine(kubeletState),
    sharedKubelet: kubeletState,
  },
  'eviction-threshold': {
    prevents: 'An eviction threshold that a node has already crossed',
    blocks: ON_RUNNING_MACHINES,
    disks: (nodes) => nodes.flatMap(crossedThresholds),
    concerns: changesThresholds,
  },
  'pod-capacity': {
    prevents: 'Too few resources for the pods that run on a node',
    blocks: ['apply'],
    podsOnNode: podsThatDoNotFit,
  },
  'pod-sysctls': {
    prevents: 'A kubelet that no longer allows the sysctls of a running pod',
    blocks: ['apply'],
    podsOnNode: podsWithForbiddenSysctls,
  },
  'capacity-during-recovery': {
    prevents: 'Kubelet settings that may stop pods, while `recover` cannot check them',
    blocks: ['apply'],
    recoveredKubelet: uncheckedCapacity,
  },
  'etcd-user': {
    prevents: 'An etcd user that cannot read the existing data',
    blocks: ['copy'],
    machines: eachMachine(newEtcdUser),
  },
  'worker-name': {
    prevents: 'A new name for the machine of a worker',
    blocks: ON_RUNNING_MACHINES,
    machines: eachMachine(workerName),
  },
  'worker-runtime': {
    prevents: 'Another container runtime under the pods of a worker',
    blocks: ON_RUNNING_MACHINES,
    machines: eachMachine(workerRuntime),
  },
  'containerd-directories': {
    prevents: 'New directories, with which containerd loses its containers',
    blocks: ON_RUNNING_MACHINES,
    machines: eachMachine(movedContainers),
    containerd: lostContainers,
  },
  'provider-id': {
    prevents: 'Another provider ID for an existing Node',
    blocks: ON_RUNNING_MACHINES,
    machines: eachMachine(otherProviderId),
    providerIds: (nodes) => nodes.flatMap(({ name, current, wanted }) => changedProviderId(name, current, wanted)),
  },
} satisfies Record<string, Row>;

type Code = keyof typeof RULES;
const ROWS = Object.entries<Row>(RULES) as readonly (readonly [Code, Row])[];

export type RuleRejection = Rejection & { readonly code: Code; readonly blocks: readonly DeliveryMethod[] };

/** The changes that this delivery method must not make, as far as the evidence shows them. */
export const findRejections = (method: DeliveryMethod, evidence: GivenEvidence): Promise<readonly RuleRejection[]> =>
  runRules([method], evidence);

async function runRules(
  methods: readonly DeliveryMethod[],
  evidence: GivenEvidence,
): Promise<readonly RuleRejection[]> {
  const check = async <Kind extends keyof Evidence>(checks: Checks, kind: Kind) => {
    const given = evidence[kind];
    return (given && checks[kind]?.(given)) ?? [];
  };

  const kinds = Object.keys(evidence) as (keyof Evidence)[];
  const found = ROWS.map(async ([code, rule]) => {
    if (!methods.some((method) => rule.blocks.includes(method))) return [];
    const rejections = (await Promise.all(kinds.map((kind) => check(rule, kind)))).flat();
    // several kinds of evidence can show the same harm
    const unique = new Map(rejections.map((each) => [each.field + each.message, each]));
    return [...unique.values()].map((rejection) => ({ ...rejection, code, blocks: rule.blocks }));
  });
  return (await Promise.all(found)).flat();
}

/** All evidence that the files of the nodes give. */
export function evidenceOfFiles(files: FileComparison): GivenEvidence {
  const keys = asDataChange(files);
  return { processes: keys, keys, files, members: files, machines: files };
}

/** All evidence that the texts of changed API objects give. */
export function evidenceOfRendered(
  changes: readonly { name: string; before: string | undefined; after: string | undefined }[],
  networking: Networking,
): GivenEvidence {
  const previous = (name: string) => changes.find((each) => each.name === name)?.before;
  const imagesOf = (text = '') => imagesIn(readManifest(text));
  return {
    network: networkInRendered(previous, networking),
    workloads: changes.map(({ name, before, after }) => ({ name, before: imagesOf(before), after: imagesOf(after) })),
  };
}

/**
 * Runs the rules for a preview, which cannot inspect the machines.
 * @returns `rejected`: `apply` rejects these changes. `undecided`: it rejects them, except under the condition in their `unless`.
 * `needsApply`: `apply` can make them, but copying files cannot
 */
export async function previewRejections(evidence: GivenEvidence) {
  const found = await runRules(['apply', 'copy'], evidence);
  const ofApply = found.filter(({ blocks }) => blocks.includes('apply'));
  return {
    rejected: ofApply.filter(({ unless }) => unless === undefined),
    undecided: ofApply.filter(({ unless }) => unless !== undefined),
    needsApply: found.filter((each) => !ofApply.includes(each)),
  };
}

/** The rules that this edit may concern, and that a review cannot decide, with the commands that do. */
export function listUndecidedRules(before: Cluster, after: Cluster): readonly string[] {
  const concerned = ROWS.filter(([, { concerns }]) => concerns?.(before, after));
  const byCommand = Map.groupBy(concerned, ([, { blocks }]) =>
    blocks.includes('apply')
      ? `${suggest('bootstrap apply')} decides`
      : `for new machines, ${suggest('bootstrap user-data --dry-run --compare FILE')} decides`,
  );
  return [...byCommand].map(
    ([decider, rows]) =>
      `whether it passes ${listed(
        rows.map(([code]) => `[${code}]`),
        9,
      )}: ${decider}`,
  );
}
