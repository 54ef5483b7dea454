import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { confinedStore } from '../../directory/keys/without-keys.ts';
import { explainPhase } from '../../directory/phase-changes.ts';
import { inventoryOf } from '../../directory/write/certificates.ts';
import { removedNodeNames } from '../../directory/write/files.ts';
import { ETCD_MANIFEST } from '../../health/connect/managed-node.ts';
import { isOfControlPlane, nodeThroughApi } from '../../health/state/through-api.ts';
import { nodeNameOf } from '../../kubernetes/api/objects.ts';
import { foundFile, manifestEffect, type NodeFile, type NodeFiles, stateOf } from '../../node-files/node-files.ts';
import { isOmitted } from '../../node-files/secret-files.ts';
import { recordedSecrets } from '../../output/files/rendered-index.ts';
import { listPki } from '../../pki/list.ts';
import { currentRecord } from '../../pki/rotation/journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { withoutKeys } from '../../pki/store.ts';
import { keepingFirstFlags } from '../../render/etcd/initial-cluster.ts';
import { etcdDataDir } from '../../render/manifests/process.ts';
import { INPUTS_DIGEST } from '../../render/manifests/stamp.ts';
import { renderCluster } from '../../render/render.ts';
import { factsOfFiles } from '../../rollout/plan/file-changes.ts';
import { planNode } from '../../rollout/plan/plan-node.ts';
import type { FileChange, NodePlan, Plan } from '../../rollout/plan/types.ts';
import { type ManifestChange, OTHER_INPUTS } from '../../rules/manifest-reasons.ts';
import { describeUndecided, rejectAll, summarizeRejections } from '../../rules/reject-changes.ts';
import type { ProcessChange } from '../../rules/rejection.ts';
import { findRejections } from '../../rules/rules.ts';
import { runningBy, runningWith } from '../../rules/running.ts';
import { type EmulationEnd, findEmulationEnd } from '../../rules/versions.ts';
import { NO_MACHINE_DATA, readMachineData } from '../../session/machine-losses.ts';
import { observePoolsAsReader } from '../../session/observe-pools.ts';
import { openReader, type ReaderContext, type ReaderInput } from '../../session/reader.ts';
import type { Run } from '../../session/run.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { explainRejection, findNewProtections } from './check/new-protections.ts';
import { listUpgradeNotes } from './check/upgrade-notes.ts';
import { describeNodeRemovals, listRemovedNodes } from './finish/removed-nodes.ts';
import {
  compareKubeletConfig,
  findUpgradeIn,
  kubeletVersionsIn,
  listRestartRisks,
  previewMachineChanges,
} from './needs-apply.ts';
import { APPLY, buildApiOnlyPhases, selectTasksForOutdatedDirectory } from './phases.ts';
import { planApiTasks } from './plan.ts';
import { addApiReaders } from './readers.ts';

/**
 * `plan --kubeconfig`: plans without SSH and with read-only access. The current files of the nodes are inferred from
 * their mirror pods and from the last rendered files in `nodes/`. The plan lists what could not be checked.
 */

type ApiPlanRequest = ReaderInput & { readonly chosen: ReadonlySet<string> };

/** What `apply` would change, according to the API and the public parts of the cluster directory. */
export async function planThroughApi(run: Run, input: ApiPlanRequest): Promise<Plan> {
  await using context = await openReader(run, input);
  return await run.step('comparing the cluster with the cluster file', () => compareCluster(run, input, context));
}

async function compareCluster({ signal, warn }: Run, input: ApiPlanRequest, context: ReaderContext): Promise<Plan> {
  const { workspace, config, chosen } = input;
  const { cluster } = config;
  const { api, fileSets, outdated } = context;

  // the files of the nodes
  const reissued = findCertificateRenewals(input, context);
  const nodesSeen = fileSets.map((fileSet) => buildNodeApiView(fileSet, context));
  const secretsOf = recordedSecrets(join(workspace.dir, 'nodes'));
  const withSecrets = (node: string) => (file: NodeFile) => ({ ...file, secrets: secretsOf(node + file.path) });
  const ofPhase = explainRotation(input, context);
  const plans = nodesSeen
    .filter(({ wanted }) => chosen.has(wanted.node))
    .map((seen) => planNodeFromApi({ ...seen, files: seen.files.map(withSecrets(seen.wanted.node)) }, reissued))
    .map((plan) => withPhaseReasons(plan, ofPhase));
  const explain = (error: unknown) => explainRejection(error, () => findNewProtections(api, cluster), warn);
  const emulationEnd = outdated ? undefined : await rejectHarmfulChanges(nodesSeen, chosen, context).catch(explain);
  const ofMachines = await previewMachineChanges(nodesSeen, chosen, context.view);
  if (!outdated) rejectAll(ofMachines.rejected);

  // removed nodes. pki/nodes lists the previous ones, but a git checkout lacks it if the keys are not encrypted
  const knowsFormer = existsSync(join(workspace.dir, 'pki/nodes'));
  const former = knowsFormer ? removedNodeNames(workspace, cluster) : findRemovedControlPlaneNodes(cluster, context);
  const removed = await listRemovedNodes(api, former);
  const data = context.isReader ? undefined : await readMachineData(api, removed, signal).catch(ignoreBootstrapError);

  // API objects
  const hidden: string[] = [];
  const onHidden = (object: string) => void hidden.push(object);
  const access = { access: 'read-only', api, onHidden, isReader: context.isReader } as const;
  const tasks = outdated ? selectTasksForOutdatedDirectory(APPLY(cluster)) : buildApiOnlyPhases(APPLY, cluster);
  const taskInput = addApiReaders({ workspace, config, chosen, signal, warn, rendered: context, ...access });
  const { plan } = await planApiTasks(taskInput, tasks);

  const applyOnly = [...ofMachines.needsApply, ...(await compareKubeletConfig(config, context, plan))];

  const { pools, unchecked: ofPools } = await observePoolsAsReader(input, context);
  const unchecked = [...listUnchecked(cluster, context, { knowsFormer }), ...ofPools];
  if (emulationEnd) unchecked.push(`flags with which \`apply\` keeps a downgrade to ${emulationEnd.from} possible`);
  if (removed.length && !data) unchecked.push('the local volumes of the removed nodes');
  if (hidden.length) unchecked.push(listed(hidden, 4));

  const upgrade = outdated ? undefined : findUpgradeIn(nodesSeen, chosen);
  const upgradeNotes = await listUpgradeNotes(upgrade, { workspace, cluster, fileSets }, { api });

  const isControlPlaneNode = ({ node }: NodePlan) => cluster.controlPlaneNodes.some(({ name }) => name === node);
  return {
    ...plan,
    nodes: plans.filter(isControlPlaneNode),
    workers: plans.filter((plan) => !isControlPlaneNode(plan)),
    outdated,
    pools,
    warnings: [
      ...plan.warnings,
      ...describeUndecided(ofMachines.undecided),
      ...listRestartRisks(nodesSeen, chosen),
      ...upgradeNotes.warnings,
    ],
    notes: [...(plan.notes ?? []), ...upgradeNotes.notes],
    needsApply: outdated ? [] : summarizeRejections(applyOnly),
    parts: removed.length ? [...plan.parts, describeNodeRemovals(removed, data ?? NO_MACHINE_DATA)] : plan.parts,
    unchecked,
  };
}

/**
 * The reasons why the current phase of a CA rotation changes manifests; empty if no phase is waiting to be delivered. They come
 * from the rotation's journal, because the API shows no files, and `nodes/` already has those of the new phase.
 */
function explainRotation({ workspace, config }: ReaderInput, { identities }: ReaderContext): readonly ManifestChange[] {
  const store = withoutKeys(confinedStore(workspace));
  const journal = readJournal(store);
  if (!journal || journal.encryption || currentRecord(journal).proven) return [];

  const { fileSets } = renderCluster(config.cluster, identities, config.context);
  return explainPhase({ run: { config, store }, journal, rendered: { identities, fileSets } }).manifests;
}

/** Replaces the vague reason `OTHER_INPUTS` for a pod's restart with the reasons from the rotation. */
function withPhaseReasons(plan: NodePlan, ofPhase: readonly ManifestChange[]): NodePlan {
  const pods = plan.pods.map((change) => {
    const reasons = ofPhase.find(({ node, pod }) => node === plan.node && pod === change.pod)?.why;
    const why = change.why.flatMap((reason) => (reason === OTHER_INPUTS && reasons) || reason);
    return { ...change, why: [...new Set(why)] };
  });
  return { ...plan, pods };
}

/** The parts of a cluster that the API does not show. */
function listUnchecked(cluster: Cluster, context: ReaderContext, { knowsFormer }: { knowsFormer: boolean }): string[] {
  const isRendered = context.fileSets.some(({ node }) => context.isRendered(node));
  const instead = isRendered ? ': compared with the last rendered files in nodes/' : '';

  const unchecked = [...context.unseen, `${UNCHECKED_FILES_TEXT}${instead}`];
  if (!knowsFormer) unchecked.push('which workers would be removed: only a directory with pki/ lists previous workers');
  if (cluster.charts.length) unchecked.push('the objects of charts, and releases that were removed or changed by hand');
  if (cluster.packages) unchecked.push('versions of kubelets and container runtimes');
  if (cluster.encryption.length) unchecked.push('with which keys Secrets and other objects are encrypted');
  return unchecked;
}

/** Control-plane nodes that bootstrap has set up and that are no longer in the cluster file. */
function findRemovedControlPlaneNodes(cluster: Cluster, { view }: ReaderContext): ReadonlySet<string> {
  const desired = new Set(allNodes(cluster).map(({ name }) => name.toLowerCase()));
  const ours = [...view.pods.values()].filter((pod) => pod.metadata?.annotations?.[INPUTS_DIGEST]);
  return new Set(ours.map(nodeNameOf).filter((name) => name && !desired.has(name)));
}

const UNCHECKED_FILES_TEXT = 'files that no control-plane pod shows, such as kubelet configurations';

/** The certificates that would be reissued, by their current PEM text. */
type CertificateRenewals = ReadonlyMap<string, FileChange['certificates']>;

type NodeApiView = ReturnType<typeof buildNodeApiView>;

type FileSources = Pick<ReaderContext, 'view' | 'rendered' | 'isRendered'>;

/**
 * The desired files of a node (`wanted`), and its current ones as far as they are known (`files`).
 * `isKnown` means that the API has a Node with this name, and `isReady` that its kube-apiserver is ready.
 */
export function buildNodeApiView(fileSet: NodeFiles, context: FileSources) {
  const { contact, contents: manifests, health } = nodeThroughApi(context.view, fileSet);
  const isKnown = contact.kind === 'api' && contact.isKnown;
  const wanted = keepingFirstFlags(fileSet, manifests.get(ETCD_MANIFEST));
  const isReady = health['kube-apiserver']?.ok === true;
  return { wanted, isKnown, files: isKnown ? inferCurrentFiles(wanted, manifests, context) : [], isReady };
}

/**
 * Rejects changes that would break a running cluster.
 * @returns set if the desired files would stop emulating the previous minor version. `apply` would add flags that keep
 *   that emulation, so that a downgrade stays possible
 * @throws BootstrapError `refused`
 */
export async function rejectHarmfulChanges(
  nodes: readonly NodeApiView[],
  chosen: ReadonlySet<string>,
  { view }: FileSources,
): Promise<EmulationEnd | undefined> {
  const running = nodes.flatMap(({ wanted, files, isReady }) => {
    const now = runningBy(new Map(files.map(({ path, content }) => [path, content])));
    const etcd = now.processes.get('etcd');
    if (!now.processes.size) return [];
    const etcdData = etcd ? [etcdDataDir(etcd)] : [];
    return [{ node: wanted.node, now, wanted: runningWith(wanted), etcdData, isRollback: false, isReady }];
  });

  const names = new Set(running.map(({ node }) => node));
  const change: ProcessChange = {
    controlPlane: running.filter(({ node }) => chosen.has(node)),
    running: new Map(running.map(({ node, now }) => [node, now])),
    unseen: [],
    // the API responds, so etcd has a quorum
    etcd: { answering: names, healthy: names },
    kubelets: kubeletVersionsIn(view),
    readyApis: new Set(running.filter(({ isReady }) => isReady).map(({ node }) => node)),
  };

  const emulationEnd = findEmulationEnd(change);
  const rejections = await findRejections('apply', { processes: change, mirrorPods: change });
  // `apply` would add flags that keep emulating the old minor version, so the version rules do not apply to these files
  rejectAll(rejections.filter(({ code }) => !emulationEnd || code !== 'version-skew'));
  return emulationEnd;
}

function planNodeFromApi({ wanted, isKnown, files }: NodeApiView, reissued: CertificateRenewals): NodePlan {
  const contents = new Map(files.map(({ path, content }) => [path, content]));
  const plan = planNode({
    fileSet: wanted,
    facts: factsOfFiles(files, { isKnown }),
    contents,
    now: Date.now(),
  });

  // `wanted` still contains the current certificates, so renewals are added here. Their new content is not known yet
  const certificates = wanted.files.flatMap((file): readonly FileChange[] => {
    if (!isKnown || !file.content.length) return [];
    const change = reissued.get(file.content.toString());
    if (!change) return [];

    const { path, effect } = file;
    const before = stateOf(file);
    const after = { ...stateOf(file), sha256: '' };
    const what = { kind: 'change', rewritten: true, sensitive: false } as const;
    return [{ ...what, path, effect, before, after, certificates: change }];
  });

  return { ...plan, changes: [...plan.changes, ...certificates], currentRevision: undefined };
}

/** The files of an existing node: manifests according to its pods, others as last rendered, or assumed to be the desired ones. */
function inferCurrentFiles(
  { node, files }: NodeFiles,
  manifests: ReadonlyMap<string, Buffer>,
  { rendered, isRendered }: FileSources,
): readonly NodeFile[] {
  const current = files.flatMap((file) => {
    if (isOfControlPlane(file)) {
      const content = manifests.get(file.path);
      return content ? [{ ...file, content }] : [];
    }
    if (isOmitted(file) || !file.content.length || !isRendered(node)) return [file];
    const content = rendered(node, file.path);
    return content ? [{ ...file, content }] : [];
  });

  const desiredPaths = new Set(files.map(({ path }) => path));
  const removed = [...manifests].filter(([path]) => !desiredPaths.has(path));
  return [...current, ...removed.map(([path, content]) => foundFile(path, content, manifestEffect('')))];
}

/** Which certificates would be issued again because they expire soon or no longer match the cluster file. */
function findCertificateRenewals(
  { workspace, config: { cluster } }: ReaderInput,
  { store }: ReaderContext,
): CertificateRenewals {
  const inventory = inventoryOf(workspace, cluster);
  const now = new Date();
  const { certificates } = listPki(inventory, store, { now });

  return new Map(
    certificates.flatMap(({ path, kind, state, facts }) => {
      const text = store.read(path.replace(/^pki\//, ''))?.text;
      const entry = inventory.leaves.find((leaf) => `pki/${leaf.path}.crt` === path);
      const isDue = kind === 'leaf' && state !== 'ok';
      if (!isDue || !facts || !entry || text === undefined) return [];

      const sans = [...entry.dnsNames.map((name) => `DNS:${name}`), ...entry.addresses.map((each) => `IP:${each}`)];
      const after = { ...facts, sans, notAfter: now.getTime() + inventory.certValidity, fingerprint: '' };
      return [[text, { before: [facts], after: [after], at: now.getTime() }] as const];
    }),
  );
}
