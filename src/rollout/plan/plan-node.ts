import { driftOf, isRecorded, unmanagedManifests } from '../../health/checks/drift.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import { podNameIn } from '../../health/pods/manifest.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { flagsIn, lastFlag } from '../../kubernetes/flags/command-line.ts';
import { unitCommand } from '../../kubernetes/kubelet/kubelet-unit.ts';
import type { KubeletAction } from '../../machines/agent.ts';
import { isTurnedOff, type PlanFacts } from '../../machines/node-facts.ts';
import { type NodeFiles, nodeFilesDigest, stateOf } from '../../node-files/node-files.ts';
import { KUBELET_CLIENT_CERTIFICATE, KUBELET_CONFIG, KUBELET_DROP_IN, MANIFESTS } from '../../render/layout.ts';
import { fileTexts, shutdownDelay } from '../../render/manifests/process.ts';
import { type ChangedFile, explainManifest } from '../../rules/manifest-reasons.ts';
import { type JsonMap, sameJson, withEntries } from '../../util/json.ts';
import { type Expired, isFromOtherCa } from './expired.ts';
import { type FileChangesInput, fileChanges, leftovers } from './file-changes.ts';
import { observedDigest } from './plan-document.ts';
import type { DuplicatePod, FileChange, NodePlan, PodChange } from './types.ts';

/**
 * Plans the update of one node from its current and its desired files: which files change, which static pods restart,
 * and whether the kubelet does. It reads nothing itself, so `apply` and all previews share it.
 */

interface NodePlanInput extends FileChangesInput {
  /** Expired certificates; default none. */
  readonly expired?: Expired | undefined;
}

/**
 * The files whose contents the plan needs: changed public files, manifests and certificates that are removed, and unmanaged
 * manifests. None of them was secret when bootstrap installed it.
 */
export function pathsToRead(fileSet: NodeFiles, facts: PlanFacts): readonly string[] {
  const isFile = (path: string) => facts.files.get(path)?.type === 'file';
  const changed = fileSet.files.filter(
    (file) => !file.sensitive && isFile(file.path) && facts.files.get(file.path)?.sha256 !== stateOf(file).sha256,
  );
  const removed = leftovers(fileSet, facts).filter(
    ({ path }) => isFile(path) && (path.startsWith(`${MANIFESTS}/`) || path.endsWith('.crt')),
  );
  return [...[...changed, ...removed].map(({ path }) => path), ...unmanagedManifests(fileSet, facts)].sort();
}

/** Compares the current state of a node with the desired one. */
export function planNode(input: NodePlanInput): NodePlan {
  const { fileSet, facts, contents, expired } = input;
  const changes = fileChanges(input);
  const strays = unmanagedManifests(fileSet, facts);
  const { transaction } = facts;

  // a kubelet reads its installed client certificate only at startup
  const isOfOtherCa = isFromOtherCa(fileSet, contents.get(KUBELET_CLIENT_CERTIFICATE)) || expired?.isOfOtherCa === true;
  const identityReasons: string[] = [];
  if (expired?.kubelet !== undefined) identityReasons.push('its client certificate has expired');
  if (isOfOtherCa) identityReasons.push('its client certificate comes from another CA now');

  // the changes that can make the kubelet restart
  const effectiveChanges = changes.filter((change) => !isOnlyForRegistration(change, input));
  const recorded = isRecorded(fileSet, facts);
  // a kubelet that was turned off stays off only if nothing changes, because checking a new revision needs a running kubelet
  const staysOff = isTurnedOff(facts) && recorded && !changes.length && !transaction && !identityReasons.length;

  return {
    node: fileSet.node,
    digest: nodeFilesDigest(fileSet),
    observed: observedDigest(facts, fileSet),
    currentRevision: facts.current,
    recorded,
    changes,
    drift: driftOf(facts),
    strays,
    clashes: clashesOf(fileSet, strays, contents),
    ...(staysOff ? { kubelet: 'none', kubeletWhy: [] } : kubeletAction(facts, effectiveChanges, identityReasons)),
    ...commandChange(fileSet, facts),
    discardsKubeletCertificate: expired?.kubelet === 'own' || expired?.isOfOtherCa === true,
    pods: podChanges(input, changes),
    unfinished: transaction && { revision: transaction.to, state: transaction.state },
  };
}

/** The kubelet's command line before and after the change. A kubelet without a configuration is ignored, because it exits immediately. */
function commandChange({ files }: NodeFiles, facts: PlanFacts): Pick<NodePlan, 'kubeletCommand'> {
  const dropIn = files.find(({ path }) => path === KUBELET_DROP_IN);
  const config = lastFlag(flagsIn(facts.kubeletCommand ?? []), 'config')?.value ?? KUBELET_CONFIG;
  const lacksConfig = config === KUBELET_CONFIG && !facts.files.has(config);
  if (!facts.kubeletCommand || !dropIn || lacksConfig) return {};

  // hide the value of --manifest-url-header, which can contain a token
  const redacted = (words: readonly string[]) =>
    words.map((word, i) =>
      words[i - 1] === '--manifest-url-header' ? '…' : word.replace(/^(--manifest-url-header=).*/s, '$1…'),
    );
  const after = unitCommand(new Map([[dropIn.path, String(dropIn.content)]]));
  return { kubeletCommand: { before: redacted(facts.kubeletCommand), after: redacted(after) } };
}

/** Pods that stop before another pod of their node is replaced, and return after it (templates/node/parts/apiserver.sh). */
export const STOPS_BEFORE: ReadonlyMap<string, { readonly other: string; readonly why: string }> = new Map([
  ['kube-apiserver', { other: 'etcd', why: 'it leaves service while its etcd member restarts' }],
  ['kube-vip', { other: 'kube-apiserver', why: 'it gives up the API address while its API server restarts' }],
]);

/** How the changes affect static pods, sorted by name. */
function podChanges(
  { fileSet, contents, facts }: FileChangesInput,
  changes: readonly FileChange[],
): readonly PodChange[] {
  const desired = new Map(fileSet.files.map((file) => [file.path, file]));
  const rewritten = changes.flatMap(({ path, before, sensitive, rewritten }): readonly ChangedFile[] => {
    const file = desired.get(path);
    if (!file || !rewritten) return [];
    return [{ file, before: before ? (contents.get(path) ?? 'unread') : 'missing', isSecret: sensitive }];
  });

  const found = changes.flatMap((change): readonly (PodChange & { readonly path: string })[] => {
    const { path, effect } = change;
    // `shutOut` is a data directory that etcd cannot read, because it has the wrong owner
    if (path === facts.shutOut?.path) return [{ path, pod: 'etcd', kind: 'restart', why: ['it gets its data'] }];
    if (effect.kind !== 'manifest' || !change.rewritten) return [];

    const manifest = rewritten.find(({ file }) => file.path === path);
    const old = contents.get(path);
    if (!manifest) return [{ path, pod: podIn(old) ?? effect.pod, kind: 'stop', why: ['its manifest is removed'] }];
    const written = explainManifest(manifest, rewritten);
    return written ? [{ path, ...written }] : [];
  });

  const all = mergeMovedManifests(found);
  for (const [pod, { other, why }] of STOPS_BEFORE) {
    const path = `${MANIFESTS}/${pod}.yaml`;
    const isAffected = all.some((change) => change.pod === other && change.kind !== 'stop');
    if (isAffected && desired.has(path) && facts.files.has(path) && !all.some((change) => change.pod === pod))
      all.push({ pod, kind: 'restart', why: [why] });
  }

  const paths = found.map(({ path }) => path);
  // The shutdown delay of the kube-apiserver that runs now applies. So this uses the installed text of the manifests that
  // change, and the desired text of the others, which is the same as the installed one.
  const delay = shutdownDelay([
    ...fileTexts(paths, contents),
    ...manifestsOf(fileSet).filter(({ path }) => !paths.includes(path)),
  ]);
  const isDelayed = ({ pod, kind }: PodChange) => pod === 'kube-apiserver' && kind !== 'start' && delay > 0;
  return all
    .map((change) => (isDelayed(change) ? { ...change, shutdownDelay: delay } : change))
    .sort((a, b) => (a.pod < b.pod ? -1 : 1));
}

/** If a pod's manifest moves to another file, the pod is restarted. */
function mergeMovedManifests(found: readonly (PodChange & { readonly path: string })[]): PodChange[] {
  return found.flatMap(({ path, ...change }) => {
    const ofPod = found.filter(({ pod }) => pod === change.pod);
    const stop = ofPod.find(({ kind }) => kind === 'stop');
    const start = ofPod.find(({ kind }) => kind === 'start');
    if (!stop || !start) return [change];
    const why = [`its manifest moves from ${stop.path} to ${start.path}`];
    return path === start.path ? [{ pod: change.pod, kind: 'restart', why }] : [];
  });
}

/**
 * Whether only `registerWithTaints` changes in the kubelet's configuration. That needs no restart, because a kubelet uses it
 * only when it creates its Node (pkg/kubelet/kubelet_node_status.go).
 */
function isOnlyForRegistration({ path }: FileChange, { fileSet, contents }: NodePlanInput): boolean {
  if (path !== KUBELET_CONFIG) return false;

  const installed = contents.get(path);
  const desired = fileSet.files.find((file) => file.path === path)?.content;
  const before = installed && readManifest(installed);
  const after = desired && readManifest(desired);
  if (!before || !after || sameJson(before, after)) return false;

  const withoutTaints = (config: JsonMap) => withEntries(config, { registerWithTaints: undefined });
  return sameJson(withoutTaints(before), withoutTaints(after));
}

/** States of `systemctl is-enabled` for units that start at boot or are started by other units. */
const STARTS_AT_BOOT = new Set(['enabled', 'static', 'alias', 'generated', 'indirect', 'unknown']);
/** `unknown` means a node without systemd, where the kubelet's state never requires an action. */
const RUNNING_STATES = new Set(['active', 'reloading', 'unknown']);

/** Whether the kubelet must be started or restarted, and why. Changes of only a file's mode or owner do not count. */
function kubeletAction(
  facts: PlanFacts,
  changes: readonly FileChange[],
  identityReasons: readonly string[],
): { readonly kubelet: KubeletAction; readonly kubeletWhy: readonly string[] } {
  const rewritten = changes.filter((change) => change.rewritten);
  const units = rewritten.filter(({ effect }) => effect.kind === 'kubelet-unit');
  const kubeletInputs = rewritten.filter(
    ({ effect }) => effect.kind === 'kubelet' || (effect.kind === 'pods' && effect.kubelet === true),
  );

  const files = [...units, ...kubeletInputs].map(({ kind, path }) => `${path} ${VERB[kind]}`);
  // the kubelet reads its client certificate at startup (client-go, util/certificate: the store's current one)
  const why = [...identityReasons, ...files];

  const startReasons = reasonsToStartKubelet(facts, changes);
  if (startReasons.length)
    return { kubelet: 'start', kubeletWhy: facts.current === undefined ? startReasons : [...startReasons, ...why] };
  if (units.length) return { kubelet: 'reload', kubeletWhy: why };
  return { kubelet: why.length ? 'restart' : 'none', kubeletWhy: why };
}

function reasonsToStartKubelet({ kubelet, current }: PlanFacts, changes: readonly FileChange[]): readonly string[] {
  const { active, enabled } = kubelet;
  const isFirstRevision = current === undefined;
  const reasons: string[] = [];

  // a kubelet that another tool has set up already runs pods, which are replaced before it is restarted
  const isTakenOver = active === 'active' && STARTS_AT_BOOT.has(enabled) && replacesPods(changes);
  if (isFirstRevision && !isTakenOver) reasons.push('first delivery');
  if (!RUNNING_STATES.has(active)) reasons.push(active === 'absent' ? 'it is not there yet' : `it is ${active}`);

  // before the first revision, a disabled kubelet is normal; after it, a user has disabled the kubelet on purpose
  const mayStayOffAtBoot = isFirstRevision || enabled === 'disabled';
  if (!STARTS_AT_BOOT.has(enabled) && !mayStayOffAtBoot)
    reasons.push(`it does not come up at boot (${enabled || 'no unit'})`);
  return reasons;
}

const replacesPods = (changes: readonly FileChange[]): boolean =>
  changes.some(({ effect, before }) => effect.kind === 'manifest' && before !== undefined);

const VERB = { create: 'is new', change: 'changes', remove: 'goes' } as const;

/** Unmanaged manifests that declare the same pod as a manifest of bootstrap, as far as their contents were read. */
function clashesOf(
  fileSet: NodeFiles,
  strays: readonly string[],
  contents: ReadonlyMap<string, Buffer>,
): readonly DuplicatePod[] {
  const manifests = strays.length ? fileSet.files.filter(({ effect }) => effect.kind === 'manifest') : [];
  return strays.flatMap((path) => {
    const pod = podIn(contents.get(path));
    const own = pod && manifests.find(({ content }) => podIn(content) === pod)?.path;
    // the kubelet runs the pod of the file whose name sorts last
    return own ? [{ path, pod: pod.slice(pod.indexOf('/') + 1), ours: own, wins: path > own }] : [];
  });
}

function podIn(content: Buffer | undefined): string | undefined {
  const manifest = content && readManifest(content);
  return manifest && podNameIn(manifest);
}
