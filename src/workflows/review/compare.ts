/**
 * The core of `plan --base` (see review.ts): compares the cluster of a git revision (`base`) with that of the working
 * tree (`head`). Each function named `…Part` returns one more section of the plan.
 */

import { allNodes, type Cluster } from '../../config/cluster.ts';
import { at, toJson } from '../../config/tree.ts';
import { type ReviewedCluster, readIfPossible } from '../../directory/load/for-review.ts';
import { encryptedSources } from '../../directory/load/secret-sources.ts';
import { objectChanges, objectTexts } from '../../directory/records/rendered-objects.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { describePodChanges, servedData } from '../../directory/write/served-pods.ts';
import { describeRestartRisks } from '../../kubernetes/kubelet/restart-risks.ts';
import type { NodeFile } from '../../node-files/node-files.ts';
import { openFilesIn } from '../../node-files/secret-files.ts';
import { podChanges } from '../../output/serve/published.ts';
import type { Pki } from '../../pki/pki.ts';
import { JOURNAL } from '../../pki/rotation/journal.ts';
import { RECIPIENTS, recipientsIn } from '../../pki/store.ts';
import { releaseName } from '../../render/cluster/charts.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import type { ServedNode } from '../../render/layout.ts';
import { renderCluster } from '../../render/render.ts';
import { nodeChanges } from '../../rollout/plan/has-changes.ts';
import { withDrainsForMovedPods } from '../../rollout/plan/kubelet-state.ts';
import { emptyPlan } from '../../rollout/plan/make-plan.ts';
import type { NodePlan, Plan, PlanPart } from '../../rollout/plan/types.ts';
import { describeNewProtections } from '../../rules/new-protections.ts';
import { reasonsText } from '../../rules/pools.ts';
import { describeUndecided, summarizeRejections } from '../../rules/reject-changes.ts';
import type { Rejection } from '../../rules/rejection.ts';
import { evidenceOfFiles, evidenceOfRendered, previewRejections } from '../../rules/rules.ts';
import { readerOf, readSettings } from '../../rules/settings.ts';
import { isAccepted } from '../../rules/unsafe-settings.ts';
import { findUpgradeSpan } from '../../rules/upgrade-notes.ts';
import { type EmulationEnd, findEmulationEnd } from '../../rules/versions.ts';
import { asProcessChange, type FileComparison } from '../../rules/without-apply.ts';
import { NO_MACHINE_DATA } from '../../session/machine-losses.ts';
import { sameJson } from '../../util/json.ts';
import { count, listed, oneLine, textsByName } from '../../util/text.ts';
import { describeNewCaKeys } from '../apply/check/ca-keys.ts';
import { listUpgradeNotes } from '../apply/check/upgrade-notes.ts';
import { describeNodeRemovals } from '../apply/finish/removed-nodes.ts';
import { describePackages, type PlannedPackages } from '../apply/prepare/packages.ts';
import type { BaseFiles } from './base-files.ts';
import { comparePki, type Reissued, type Stores } from './certificates.ts';
import { compareEncryptedPods } from './encrypted-pods.ts';
import type { BaseCluster } from './load-base.ts';
import { type NodePair, pairNodes, planMembers, planPackages, planPair, withRecreatedPods } from './nodes.ts';
import {
  compareAddons,
  compareCharts,
  compareMarks,
  describeRendered,
  keptObjects,
  type ReviewedObject,
} from './objects.ts';
import type { OutdatedPool } from './pools.ts';
import { rotationPart } from './rotation.ts';
import { userDataPart } from './user-data.ts';

export interface ComparisonInput {
  readonly workspace: Workspace;
  readonly base: BaseCluster;
  readonly head: ReviewedCluster;
  readonly files: BaseFiles;
  readonly stores: Stores;
  readonly chosen: ReadonlySet<string>;
}

export interface Comparison {
  /** It has no order and no quorum. */
  readonly plan: Omit<Plan, 'objects'> & { readonly objects: readonly ReviewedObject[] };
  /** The nodes that leave the cluster. */
  readonly removed: readonly string[];
  readonly packages: readonly PlannedPackages[];
  readonly reissued: readonly Reissued[];
  /** The changes that `apply` rejects. */
  readonly rejected: readonly Rejection[];
  readonly emulationEnd: EmulationEnd | undefined;
  readonly unchecked: readonly string[];
}

/** Renders both clusters without keys, and plans the change from one to the other. */
export async function compareClusters(input: ComparisonInput): Promise<Comparison> {
  const { workspace, base, head, files, stores, chosen } = input;
  const clusters = { base: base.config.cluster, head: head.cluster };

  // files of the nodes
  const pki = await comparePki(clusters.base, clusters.head, stores);
  const encrypted = compareEncryptedPods(clusters.base, clusters.head, chosen);
  const before = { cluster: encrypted.base, ...renderCluster(encrypted.base, pki.before, base.config.context) };
  const headContext = { ...head.context, openFiles: openFilesIn(before.fileSets.flatMap(({ files }) => files)) };
  const after = { cluster: encrypted.head, ...renderCluster(encrypted.head, pki.after, headContext) };
  const { pairs, removed: unlisted } = pairNodes(before, after);
  // files that git does not have may be secret, so they get no diff
  const borrowed = [...files.borrowed].flatMap((path) => files.read(path) ?? []);
  const isPrivate = ({ content }: NodeFile) => content.length > 0 && borrowed.some((each) => each.equals(content));
  const chosenPairs = pairs.filter(({ after }) => chosen.has(after.node));
  const packages = planPackages(clusters.base, clusters.head, chosenPairs);
  const plans = chosenPairs.map((pair) => withRecreatedPods(planPair(pair, isPrivate), pair, packages));
  // with --node, `apply` removes no node
  const removed = chosenPairs.length === pairs.length ? unlisted : [];

  // API objects
  const rendered = objectChanges(objectTexts(base.config, pki.before) ?? new Map(), checkedObjects(head, pki.after));
  const addonChanges = [
    ...compareAddons(workspace, base.addons, files),
    ...compareCharts(workspace, clusters.base, clusters.head, files),
  ];
  const kept = keptObjects(rendered, () => clusterObjects(clusters.head, pki.after, head.context));
  const objects = [
    ...describeRendered(rendered.filter(({ name }) => !kept.includes(name))),
    ...compareMarks(clusters.base, clusters.head, chosen),
    ...addonChanges.map((change) => ({ ...change, needsPrune: change.kind === 'delete' })),
  ];

  // rules
  const changing = new Set(plans.filter(nodeChanges).map(({ node }) => node));
  const settings = compareSettings(pairs, changing, { ...clusters, pki: pki.after });
  const end = findEmulationEnd(asProcessChange(settings));
  const evidence = { ...evidenceOfFiles(settings), ...evidenceOfRendered(rendered, clusters.head.networking) };
  const { rejected, undecided, needsApply } = await previewRejections({
    ...evidence,
    upgrade: { cluster: clusters.head, end },
  });
  // a rotation changes the encryption in phases, which are applied before their result is committed
  const isRotated = stores.after.read(JOURNAL) || stores.changed.some((path) => path.startsWith('encryption/'));
  const possiblyRotated = rejected.filter(({ field }) => isRotated && field === 'spec.encryption');

  const controlPlane = new Set(clusters.head.controlPlaneNodes.map(({ name }) => name));
  // like `apply`, which plans the two kinds of nodes separately
  const withDrains = (group: readonly NodePlan[]) =>
    withDrainsForMovedPods(group.map((plan) => ({ plan }))).map(({ plan }) => plan);
  // `end` is set if the change would stop the emulation of an earlier version. Manifests show only its minor version, so
  // take the complete one from spec.upgrade.from of the revision where that applies
  const emulationEnd = end && { ...end, from: (!end.untried.length && clusters.base.upgradedFrom?.text) || end.from };
  const span = findUpgradeSpan(settings.nodes, emulationEnd?.from);
  const upgradeNotes = await listUpgradeNotes(span, { workspace, cluster: clusters.head, fileSets: after.fileSets });
  const plan = {
    ...emptyPlan(clusters.head.name),
    nodes: withDrains(plans.filter(({ node }) => controlPlane.has(node))),
    workers: withDrains(plans.filter(({ node }) => !controlPlane.has(node))),
    members: planMembers(before, pairs, chosen),
    fileOrder: allNodes(clusters.head).map(({ name }) => name),
    objects,
    emulationEnd,
    notes: [
      ...(kept.length ? [`apply no longer manages ${listed(kept, 10)}, but does not delete them`] : []),
      ...describeNewCaKeys(clusters.head, plans),
      ...upgradeNotes.notes,
    ],
    needsApply: summarizeRejections(needsApply),
    warnings: [
      ...warnOfNewVersion(clusters.base, clusters.head),
      ...describeUndecided([
        ...possiblyRotated.map((each) => ({ ...each, unless: 'a rotation has made this change' })),
        ...undecided,
      ]),
      ...describeRestartRisks(settings.nodes),
      ...upgradeNotes.warnings,
    ],
    parts: [
      ...(removed.length ? [describeNodeRemovals(removed, NO_MACHINE_DATA)] : []),
      ...encrypted.parts,
      ...servedPart(before.served, after.served, chosen),
      ...poolsPart(base.pools),
      ...(packages.length ? [describePackages(packages, () => '')] : packageSettingsPart(clusters.base, clusters.head)),
      ...firewallPart(clusters.base, clusters.head),
      ...userDataPart(workspace, clusters.base, clusters.head, files),
      ...exceptionsPart(clusters.base, clusters.head),
      ...rotationPart(stores.changed, pki.phases),
      ...recipientsPart(stores),
    ],
  };

  const unchecked = listUnchecked(input, addonChanges, emulationEnd);

  return {
    plan,
    removed,
    packages,
    reissued: pki.reissued.filter(({ node }) => node === undefined || chosen.has(node)),
    rejected: rejected.filter((each) => !possiblyRotated.includes(each)),
    emulationEnd,
    unchecked,
  };
}

/** The effects of the change that cannot be predicted without keys or the running cluster, as text. */
function listUnchecked(
  { workspace, head: { cluster }, files, stores }: ComparisonInput,
  addonChanges: readonly Pick<ReviewedObject, 'kind' | 'object'>[],
  emulationEnd: EmulationEnd | undefined,
): readonly string[] {
  const logins = stores.changed.filter((path) => /\.login(?:\.age)?$/.test(path)).map((path) => `pki/${path}`);
  const unchecked: string[] = [];
  if (logins.length)
    unchecked.push(`whether ${listed(logins)} has a new password; for a registry, containerd would restart`);
  const sources = encryptedSources(cluster).filter((path) => !isSameContent(files.read(path), readIfPossible(path)));
  if (sources.length)
    unchecked.push(`the new content of ${listed(sources.map(workspace.show), 6)}, which is encrypted`);
  const cilium = cluster.charts.find(({ isCilium }) => isCilium);
  if (cilium && addonChanges.some(({ kind, object }) => kind === 'change' && object === releaseName(cilium)))
    unchecked.push("whether Cilium's agents restart on all nodes: they do if their configuration or version changes");
  if (emulationEnd && cluster.upgradeSoak)
    unchecked.push('whether spec.upgrade.soak has passed: until then, apply rejects this change');
  return unchecked;
}

const warnOfNewVersion = (base: Cluster, head: Cluster) =>
  base.apiVersion === head.apiVersion ? [] : describeNewProtections(head);

const isSameContent = (one: Buffer | undefined, other: Buffer | undefined) => one && other?.equals(one);

/** @throws BootstrapError if a template of API objects has an error */
function checkedObjects(config: ReviewedCluster, pki: Pki): ReadonlyMap<string, string> {
  const texts = objectTexts(config, pki);
  // rendering them again throws the error
  if (!texts) clusterObjects(config.cluster, pki, config.context);
  return texts ?? new Map();
}

/** Changes of the static pods that nodes fetch from `bootstrap serve`. */
function servedPart(
  before: readonly ServedNode[],
  after: readonly ServedNode[],
  chosen: ReadonlySet<string>,
): readonly PlanPart[] {
  const changes = [...chosen].flatMap((node) => {
    const [old, next] = [before, after].map((all) => all.find((each) => each.node === node)?.pods);
    const pods = podChanges(old ?? [], next ?? []);
    if (!pods.length) return [];

    const kind = next ? 'change' : 'remove';
    return [{ node, kind: old ? kind : 'create', pods } as const];
  });
  if (!changes.length) return [];

  const rows = textsByName(changes.map((change) => [describePodChanges(change), change.node]));
  const summary = [`new list of static pods for ${count(changes.length, 'node')}`];
  return [{ label: 'by URL', rows, summary, data: { served: servedData(changes) } }];
}

function poolsPart(pools: readonly OutdatedPool[]): readonly PlanPart[] {
  if (!pools.length) return [];
  const rows = textsByName(
    pools.map(({ name, reasons }) => [`workers from user-data become outdated (${reasonsText(reasons)})`, name]),
  );
  const data = { outdatedPools: pools.map(({ name, reasons }) => ({ name, reasons })) };
  return [{ label: 'pools', rows, summary: [`new user-data for ${count(pools.length, 'pool')}`], data }];
}

/** Reports only that the package settings change, because the installed versions are only known on the machines. */
function packageSettingsPart(base: Cluster, head: Cluster): readonly PlanPart[] {
  if (!at(head.spec, ['packages']) && !head.bundle) return [];

  const settingsOf = ({ spec }: Cluster) => toJson(at(spec, ['packages']) ?? at(spec, ['bundle']) ?? spec);
  if (sameJson(settingsOf(base), settingsOf(head))) return [];
  const rows = ['their settings change: the kubelet and containerd restart if they get another version'];
  return [{ label: 'packages', rows, summary: ['packages may change'], restarts: ['kubelet'], data: {} }];
}

/** Compares the sources that the firewalls admit. No rendered file contains these rules, so no diff shows them. */
function firewallPart(base: Cluster, head: Cluster): readonly PlanPart[] {
  const [from, to] = [base, head].map(({ networking }) =>
    [networking.firewallSources ?? 'all sources'].flat().join(', '),
  );
  if (from === to) return [];
  const rows = [`the internal ports admit ${to} instead of ${from}`];
  return [{ label: 'firewall', rows, summary: ['firewalls may change'], data: {} }];
}

/** Lists new entries of `spec.exceptions`. They change no node, but each accepts a setting that a rule would reject. */
function exceptionsPart(base: Cluster, head: Cluster): readonly PlanPart[] {
  const added = head.exceptions
    .filter((each) => !isAccepted(base, each))
    .map(({ code, setting }) => ({ code, setting }));
  if (!added.length) return [];

  const rows = added.map(({ code, setting }) => oneLine(`the rule ${code} no longer rejects ${setting}`, 200));
  return [{ label: 'accepts', rows, summary: [count(added.length, 'new exception')], data: { exceptions: added } }];
}

/** Who can decrypt the keys. No node changes, but a new recipient gets full access to the cluster. */
function recipientsPart({ before, after }: Stores): readonly PlanPart[] {
  const [old, current] = [before, after].map((store) => recipientsIn(store.read(RECIPIENTS)?.text ?? ''));
  const added = current?.filter((each) => !old?.includes(each)) ?? [];
  const removed = old?.filter((each) => !current?.includes(each)) ?? [];
  if (!added.length && !removed.length) return [];

  const rows = [
    ...added.map((each) => `the new recipient ${oneLine(each, 200)} can decrypt all keys`),
    ...removed.map((each) => `${oneLine(each, 200)} is no longer a recipient`),
  ];
  return [
    { label: 'keys', rows, summary: ['changes the recipients of the keys'], data: { recipients: { added, removed } } },
  ];
}

/**
 * The input of the rules that need only files, assuming that the revision is applied.
 * @param changing the nodes whose files change
 */
function compareSettings(
  pairs: readonly NodePair[],
  changing: ReadonlySet<string>,
  { base, head, pki }: { readonly base: Cluster; readonly head: Cluster; readonly pki: Pki },
): FileComparison {
  const controlPlane = new Set(head.controlPlaneNodes.map(({ name }) => name));
  const nodes = pairs
    .filter(({ after: { node } }) => changing.size > 0 && (changing.has(node) || controlPlane.has(node)))
    .map(({ before, after }) => ({
      node: after.node,
      now: readSettings(readerOf(before ?? { files: [] })),
      wanted: readSettings(readerOf(after)),
      isChosen: changing.has(after.node),
    }));

  return {
    nodes,
    members: base.etcd.kind === 'local' ? base.controlPlaneNodes.map(({ name }) => name) : [],
    isInstalled: true,
    endpointAnswers: async () => head.endpoint !== undefined,
    endpointHost: head.endpoint?.host,
    retired: pki.encryption?.retired ?? new Set(),
  };
}
