import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import type { RenderedCluster } from '../../operation/cluster-directory.ts';
import { USER_DATA } from '../../operation/own-files.ts';
import { renderedFile } from '../../publish/directory.ts';
import { manifestPath } from '../../render/draft-node.ts';
import { renderedObjectRejections, subnetRejections } from '../../rollout/changes/network.ts';
import { summarizeRejections } from '../../rollout/changes/reject-changes.ts';
import type { Rejection } from '../../rollout/changes/rejection.ts';
import { apiServerFlag } from '../../rollout/changes/releases.ts';
import { type NodeSettings, readerOf, readSettings } from '../../rollout/changes/settings.ts';
import { targetMinor } from '../../rollout/changes/versions.ts';
import {
  asProcessChange,
  type FileComparison,
  findEtcdSteps,
  findHarmfulChanges,
  findMachineSteps,
} from '../../rollout/changes/without-apply.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { listAt, parseJson, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';

/** `render` replaces the files that the next `user-data` would compare with, so it leaves its findings here. */
const FOR_USER_DATA = join(USER_DATA, '.warnings.json');

/** Warns of changes since the last rendering that copying `nodes/` cannot make on a running cluster. */
export async function warnOfCopying(source: RenderedCluster, dryRun: boolean): Promise<readonly Diagnostic[]> {
  const comparison = compareWithPrevious(source);
  const ofCluster = await findClusterObstacles(source, comparison);
  if (!dryRun)
    await keepForUserData(
      source,
      summarizeRejections([...ofCluster, ...minorUpgradeRejections(comparison, ofCluster)]),
    );

  const found = [...ofCluster, ...findMachineSteps(comparison)];
  // a rejected containerd change needs no second warning about its restart
  if (!found.some(({ field }) => field === 'spec.containerd')) found.push(...containerdRestarts(source, comparison));
  return summarizeRejections(found).map((text) => asWarning('copying files', text));
}

/** Like {@link warnOfCopying}, for machines that boot with new user-data. */
export async function warnOfBooting(source: RenderedCluster): Promise<readonly Diagnostic[]> {
  const comparison = compareWithPrevious(source);
  const found = await findClusterObstacles(source, comparison);
  const texts = [
    ...takeKeptWarnings(source),
    ...summarizeRejections([...found, ...minorUpgradeRejections(comparison, found)]),
  ];
  return texts.map((text) => asWarning('user-data', text));
}

const asWarning = (means: string, text: string): Diagnostic =>
  warning(`if the cluster is running, ${means} cannot change ${text}`);

async function keepForUserData({ space, loaded }: RenderedCluster, warnings: readonly string[]): Promise<void> {
  if (!warnings.length || !existsSync(join(space.dir, USER_DATA))) return;
  await writeFileAtomic(join(space.dir, FOR_USER_DATA), JSON.stringify({ input: loaded.input, warnings }), 0o600);
}

/** Returns and deletes the warnings that `render` has left, if they are for the same input. */
function takeKeptWarnings({ space, loaded }: RenderedCluster): readonly string[] {
  const path = join(space.dir, FOR_USER_DATA);
  const kept = existsSync(path) ? parseJson(readFileSync(path, 'utf8')) : undefined;
  if (!kept || textAt(kept, 'input') !== loaded.input) return [];

  rmSync(path);
  return listAt(kept, 'warnings').map(String);
}

async function findClusterObstacles({ loaded, rendered }: RenderedCluster, comparison: FileComparison) {
  const previousObject = (name: string) => rendered.objects?.find((each) => each.name === name)?.before;
  return [
    ...(await findHarmfulChanges(comparison)),
    ...subnetRejections(asProcessChange(comparison)),
    ...renderedObjectRejections(previousObject, loaded.cluster.networking),
    ...findEtcdSteps(comparison),
  ];
}

function compareWithPrevious({ space, loaded, rendered }: RenderedCluster): FileComparison {
  const { cluster, context } = loaded;
  // the paths are relative to `nodes/`, so each starts with the name of its node
  const changes = new Map(rendered.nodes.changes.map((change) => [change.path, change]));
  if (!changes.size || context.onlyCertificates) return { nodes: [], members: [], isInstalled: false };

  const previousSettings = (node: string) =>
    readSettings((path) => {
      const change = changes.get(node + path);
      return change ? change.before : renderedFile(join(space.dir, 'nodes'), node, path);
    });

  const changedNodes = new Set([...changes.keys()].map((path) => path.slice(0, path.indexOf('/'))));
  const currentNames = new Set(allNodes(cluster).map(({ name }) => name));
  const removed = new Map(
    [...changedNodes].filter((node) => !currentNames.has(node)).map((node) => [node, previousSettings(node)]),
  );

  // the nodes that change, and all control-plane nodes
  const nodes = rendered.placed
    .filter((fileSet) => changedNodes.has(fileSet.node) || readerOf(fileSet)(manifestPath('kube-apiserver')))
    .map((fileSet) => {
      const { node } = fileSet;
      const wanted = readSettings(readerOf(fileSet));
      // a removed node with the same address was only renamed
      const renamed = [...removed].find(([, settings]) => isSameMachine(settings, wanted));
      const oldName = renamed?.[0] ?? node;
      removed.delete(oldName);
      return { node, now: previousSettings(oldName), wanted, isChosen: changedNodes.has(node) };
    });

  const previous = [...nodes.map(({ node, now }) => [node, now] as const), ...removed];
  return {
    nodes,
    members: previous.filter(([, { processes }]) => processes.has('etcd')).map(([node]) => node),
    isInstalled: false,
    endpointAnswers: async () => cluster.endpoint !== undefined,
    retired: rendered.identities.encryption?.retired ?? new Set(),
  };
}

function isSameMachine(one: NodeSettings, other: NodeSettings): boolean {
  const address = apiServerFlag(one, 'advertise-address');
  return address !== undefined && address === apiServerFlag(other, 'advertise-address');
}

/** Warns in advance of a new minor version, because `nodes replace --user-data` would reject a machine with it. */
function minorUpgradeRejections(comparison: FileComparison, found: readonly Rejection[]): readonly Rejection[] {
  const field = 'spec.kubernetesVersion';
  const minor = targetMinor(asProcessChange(comparison));
  if (minor === undefined || found.some((each) => each.field === field)) return [];

  const what = `the first new machine would upgrade the stored data to 1.${minor}, without checks or a rollback`;
  return [{ field, what, way: 'run `bootstrap apply`: an upgrade needs SSH' }];
}

/** New settings of containerd need a restart. Copying them does no harm, so this is only a warning, and `checkCopy` accepts them. */
function containerdRestarts({ rendered }: RenderedCluster, { nodes }: FileComparison): readonly Rejection[] {
  const rewritten = rendered.nodes.changes.filter(({ before, after }) => after && !before?.equals(after));
  const paths = new Set(rewritten.map(({ path }) => path));
  const existing = new Set(nodes.filter(({ now }) => now?.contents.size).map(({ node }) => node));
  const names = rendered.placed
    .filter(({ node, files }) => files.some(({ path, effect }) => effect.kind === 'runtime' && paths.has(node + path)))
    .map(({ node }) => node)
    .filter((node) => existing.has(node));
  if (!names.length) return [];

  const what = `containerd on ${listed(names)} would keep running with the old ones`;
  return [{ field: 'the settings of containerd', what, way: 'run `bootstrap apply`, which restarts and checks it' }];
}
