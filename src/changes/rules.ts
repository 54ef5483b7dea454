import { dataDirectory, demotedNodes, encryption, encryptionFlag, storedData } from './etcd.ts';
import {
  apiPort,
  endpoints,
  heldAddress,
  type Networking,
  otherDomain,
  renderedObjectRejections,
  subnetRejections,
} from './network.ts';
import { containerRuntime, nodeName, servedCertificate, serviceTokens, tokenAudiences } from './node.ts';
import { ownKeys } from './own-keys.ts';
import { onceConfirmed, onceServed } from './reject-changes.ts';
import type { DataChange, ProcessChange, Rejection, Rule } from './rejection.ts';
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

/** How a change reaches the machines. `copy` stands for the delivery scripts, and for the user's own tool. */
export type Way = 'apply' | 'copy' | 'user-data';

/** What a command can know about a change. It supplies the kinds that it has, and each rule uses those that it understands. */
export interface Evidence {
  /** How the processes of the control plane change. */
  readonly processes: ProcessChange;
  /** The same, with their encryption keys. */
  readonly keys: DataChange;
  /** The same from mirror pods, which show neither keys nor other files. */
  readonly mirrorPods: ProcessChange;
  /** The current and the desired files of the nodes, for a command that reads neither etcd nor the API objects. */
  readonly files: FileComparison;
  /** The same, as far as it shows etcd's members. */
  readonly members: FileComparison;
  /** The same, for the machines whose kubelets have run. */
  readonly machines: FileComparison;
  /** `previous` returns the last rendered text of an API object that has changed since. */
  readonly objects: { readonly previous: (name: string) => string | undefined; readonly networking: Networking };
}

type Check<Given> = (evidence: Given) => readonly Rejection[] | Promise<readonly Rejection[]>;
type Checks = { readonly [Kind in keyof Evidence]?: Check<Evidence[Kind]> };

const ALL: readonly Way[] = ['apply', 'copy', 'user-data'];
/** `apply` makes the change in steps, or checks first that it is safe. */
const WITHOUT_APPLY: readonly Way[] = ['copy', 'user-data'];
/** A new machine can boot with the change. */
const ON_RUNNING_MACHINES: readonly Way[] = ['apply', 'copy'];

const ofProcesses =
  (rule: (change: ProcessChange) => readonly Rejection[]): Rule<FileComparison> =>
  (comparison) =>
    rule(asProcessChange(comparison));

/** The rules against harmful changes, by their codes: the ways that each one blocks, and its check for each kind of evidence. */
const RULES = {
  'version-skew': { blocks: ALL, processes: versions },
  'upgrade-by-new-machines': { blocks: ['user-data'], processes: upgradeByNewMachines },
  'node-name': { blocks: ALL, processes: onceConfirmed(nodeName) },
  'etcd-data-directory': { blocks: ALL, processes: onceConfirmed(dataDirectory) },
  'stored-data': { blocks: ALL, processes: onceServed(storedData) },
  'token-issuer': { blocks: ALL, processes: onceServed(serviceTokens) },
  'token-audiences': { blocks: ALL, processes: onceConfirmed(tokenAudiences) },
  'served-certificate': { blocks: ALL, processes: onceConfirmed(servedCertificate) },
  'api-port': { blocks: ALL, processes: onceConfirmed(apiPort) },
  'virtual-address': { blocks: ALL, processes: onceConfirmed(heldAddress) },
  'container-runtime': { blocks: ALL, processes: onceConfirmed(containerRuntime) },
  'api-endpoint': { blocks: ALL, processes: onceConfirmed<ProcessChange>(endpoints) },
  'demoted-node': { blocks: ALL, mirrorPods: demotedNodes, files: ofProcesses(demotedNodes) },
  'dns-domain': { blocks: ALL, files: ofProcesses(otherDomain) },
  encryption: { blocks: ALL, keys: encryption, mirrorPods: encryptionFlag },
  'own-encryption-keys': { blocks: ALL, keys: ownKeys },
  subnets: { blocks: ALL, files: (each) => subnetRejections(asProcessChange(each), each.nodeObjects) },
  'network-objects': { blocks: ALL, objects: (each) => renderedObjectRejections(each.previous, each.networking) },
  'new-etcd-member': { blocks: WITHOUT_APPLY, members: newMembers },
  'removed-etcd-member': { blocks: WITHOUT_APPLY, members: removedMembers },
  'moved-etcd-member': { blocks: WITHOUT_APPLY, members: movedMembers },
  'lower-etcd-quota': { blocks: WITHOUT_APPLY, members: lowerQuotas },
  'kubelet-state': { blocks: ['copy'], machines: eachMachine(kubeletState) },
  'etcd-user': { blocks: ['copy'], machines: eachMachine(newEtcdUser) },
  'worker-name': { blocks: ON_RUNNING_MACHINES, machines: eachMachine(workerName) },
  'worker-runtime': { blocks: ON_RUNNING_MACHINES, machines: eachMachine(workerRuntime) },
  'containerd-directories': { blocks: ON_RUNNING_MACHINES, machines: eachMachine(movedContainers) },
  'provider-id': { blocks: ON_RUNNING_MACHINES, machines: eachMachine(otherProviderId) },
} satisfies Record<string, Checks & { readonly blocks: readonly Way[] }>;

export type RuleRejection = Rejection & { readonly code: keyof typeof RULES; readonly blocks: readonly Way[] };

/** The changes that this way cannot make, as far as the evidence shows them. */
export async function findRejections(way: Way, evidence: Partial<Evidence>): Promise<readonly RuleRejection[]> {
  const check = async <Kind extends keyof Evidence>(checks: Checks, kind: Kind) => {
    const given = evidence[kind];
    return (given && checks[kind]?.(given)) ?? [];
  };

  const codes = Object.keys(RULES) as (keyof typeof RULES)[];
  const kinds = Object.keys(evidence) as (keyof Evidence)[];
  const found = codes.map(async (code) => {
    const rule: Checks & { readonly blocks: readonly Way[] } = RULES[code];
    if (!rule.blocks.includes(way)) return [];
    const rejections = await Promise.all(kinds.map((kind) => check(rule, kind)));
    return rejections.flat().map((rejection) => ({ ...rejection, code, blocks: rule.blocks }));
  });
  return (await Promise.all(found)).flat();
}

/** All evidence that the files of the nodes give. */
export function evidenceOfFiles(files: FileComparison): Omit<Evidence, 'mirrorPods' | 'objects'> {
  const keys = asDataChange(files);
  return { processes: keys, keys, files, members: files, machines: files };
}

/**
 * For a preview, which does not see the machines.
 * @returns `rejected`: by `apply`. `undecided`: by `apply`, unless it finds what the rejection names. `needsApply`: only by the other ways
 */
export async function previewRejections(evidence: Partial<Evidence>) {
  // each rule that blocks `apply` also blocks copied files
  const found = await findRejections('copy', evidence);
  const ofApply = found.filter(({ blocks }) => blocks.includes('apply'));
  return {
    rejected: ofApply.filter(({ unless }) => unless === undefined),
    undecided: ofApply.filter(({ unless }) => unless !== undefined),
    needsApply: found.filter((each) => !ofApply.includes(each)),
  };
}
