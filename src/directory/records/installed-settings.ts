import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { isOmitted } from '../../node-files/secret-files.ts';
import { INSTALLED, readerOfRendered, wasRendered } from '../../output/files/nodes-directory.ts';
import { recordedObjects } from '../../output/files/rendered-index.ts';
import { endsWithState, rosterEntry } from '../../pki/records/generation.ts';
import { readStored } from '../../pki/store.ts';
import { manifestPath } from '../../render/draft-node.ts';
import { withSecretDigests } from '../../render/secret-values.ts';
import type { DeliveryMethod } from '../../rules/delivery-methods.ts';
import { networkInRendered } from '../../rules/network.ts';
import { findKeyFile, type OwnKeys } from '../../rules/own-keys.ts';
import type { Rejection } from '../../rules/rejection.ts';
import { apiServerFlag } from '../../rules/releases.ts';
import { evidenceOfFiles, findRejections } from '../../rules/rules.ts';
import { type NodeSettings, readerOf, readSettings } from '../../rules/settings.ts';
import type { FileComparison } from '../../rules/without-apply.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { below, isMap, type Json, listAt, parseJson, textAt } from '../../util/json.ts';
import type { RenderedCluster } from '../cluster-directory.ts';
import type { Workspace } from '../workspace.ts';
import { mayHaveMachines } from './endpoints.ts';
import { objectChanges, objectTexts } from './rendered-objects.ts';

/**
 * Remembers the settings that the nodes were last given, to detect changes that copied files or new machines cannot make on a running
 * cluster. Usually `nodes/` itself shows them; a separate record keeps them when `nodes/` is rendered with such a change.
 */

/** What the machines of a cluster are taken to run, if they cannot be queried. */
export interface InstalledSettings {
  readonly nodes: ReadonlyMap<string, NodeSettings>;
  /** The texts of API objects, by their names. */
  readonly objects: ReadonlyMap<string, string>;
}

/** This file exists while `nodes/` has a change that new machines cannot make. It has the settings from before that change. */
export const installedFile = ({ dir }: Pick<Workspace, 'dir'>): string => join(dir, 'nodes', INSTALLED);

/** Call this when the control-plane nodes have got the rendered files. */
export const forgetInstalled = (workspace: Workspace): void => rmSync(installedFile(workspace), { force: true });

export const readInstalled = (workspace: Workspace): InstalledSettings | undefined =>
  parseSettings(parseJson(readStored(installedFile(workspace))?.text ?? ''));

/**
 * Keeps the settings in `nodes/` for as long as new machines could not replace them. Call this before `nodes/` is written.
 * @param objects the API objects that are about to be recorded
 */
export async function keepInstalled(
  source: RenderedCluster,
  objects: ReadonlyMap<string, string> | undefined,
): Promise<void> {
  const { workspace, config, rendered } = source;
  const root = join(workspace.dir, 'nodes');
  // the earlier state is known from `nodes/`, or from `pki/` if this run adds a generation: a recorded change of its keys or
  // nodes
  const hasEvidence = wasRendered(root) || rendered.isNewGeneration;
  if (config.context.onlyCertificates || !hasEvidence || !mayHaveMachines(workspace)) return;

  const wasKept = existsSync(installedFile(workspace));
  const changesObjects = () => objects !== undefined && objectChanges(recordedObjects(root), objects).length > 0;
  if (!wasKept && !rendered.nodes.changes.length && !changesObjects()) return;

  const kept = readInstalled(workspace);
  const installed = kept ?? previousSettings(source);
  const blockers = await findBlockers('user-data', source, compareSettings(installed, source), installed.objects);
  if (!blockers.length) return forgetInstalled(workspace);
  if (kept) return;

  await makeDirectory(root, 0o700);
  await writeFileAtomic(installedFile(workspace), JSON.stringify(settingsData(installed, source)), 0o600);
}

const isControlPlane = (fileSet: NodeFiles): boolean => readerOf(fileSet)(manifestPath('kube-apiserver')) !== undefined;

/** The nodes whose files this run changes in `nodes/`. The paths of the changes start with their names. */
export const changedNodes = ({ rendered }: RenderedCluster): ReadonlySet<string> =>
  new Set(rendered.nodes.changes.map(({ path }) => path.slice(0, path.indexOf('/'))));

/** What `nodes/` had before this run, for the control-plane nodes and the nodes that change. */
export function previousSettings(source: RenderedCluster): InstalledSettings {
  const { workspace, rendered } = source;
  const root = join(workspace.dir, 'nodes');
  const changes = new Map(rendered.nodes.changes.map((change) => [change.path, change]));
  const readRendered = readerOfRendered(root);
  const settingsOf = (node: string) =>
    readSettings((path) => {
      const change = changes.get(node + path);
      return change ? (change.before ?? change.recorded) : readRendered(node, path);
    });
  const names = new Set([...rendered.placed.filter(isControlPlane).map(({ node }) => node), ...changedNodes(source)]);

  const objects = new Map(recordedObjects(root));
  for (const { name, before } of rendered.objects ?? []) {
    if (before === undefined) objects.delete(name);
    else objects.set(name, before);
  }
  const nodes = new Map([...names].map((node) => [node, settingsOf(node)]));
  // `processes` are the control-plane components of a node, so it is empty for a worker or a node without files
  const hasControlPlane = nodes.values().some(({ processes }) => processes.size);
  return { nodes: hasControlPlane ? nodes : new Map([...nodes, ...membersInPki(source)]), objects };
}

/**
 * For a checkout without `nodes/`: the nodes that had etcd before this run, according to `pki/`. Their settings are unknown, and are taken
 * to be the rendered ones.
 */
function membersInPki({ workspace, rendered }: RenderedCluster): readonly (readonly [string, NodeSettings])[] {
  const controlPlane = rendered.placed.filter(isControlPlane);
  const [first] = controlPlane;
  if (!rendered.isNewGeneration || !first) return [];

  const created = new Set(rendered.pki.filter(({ kind }) => kind === 'created').map(({ path }) => path));
  const wasMember = (node: string) => {
    const certificate = `pki/nodes/${node}/etcd/peer.crt`;
    return existsSync(join(workspace.dir, certificate)) && !created.has(certificate);
  };
  const kept = controlPlane.filter(({ node }) => wasMember(node));

  // The certificates of a removed node stay in `pki/`, so it may have been removed long ago. Each generation in `pki/` has a
  // digest of the CAs and nodes at that time: if the previous one matches with these nodes, this run has removed them.
  const former = [...rendered.former].filter(wasMember);
  const roster = [...kept.map(({ node }) => node), ...former].map(rosterEntry);
  const { generations, trust } = rendered.trust;
  const isJustRemoved = !kept.length || endsWithState(generations.slice(0, -1), new Set([...trust, ...roster]));
  const removed = isJustRemoved ? former : [];

  const etcd = manifestPath('etcd');
  // `--initial-cluster` is removed from the rendered manifest, because it would list the new nodes as if they had been members
  const earlierEtcd = (fileSet: NodeFiles) =>
    Buffer.from(String(readerOf(fileSet)(etcd) ?? '').replace(/^.*--initial-cluster=.*\n/m, ''));
  const settingsOf = (fileSet: NodeFiles, others = readerOf(fileSet)) =>
    readSettings((path) => (path === etcd ? earlierEtcd(fileSet) : others(path)));
  return [
    ...kept.map((fileSet) => [fileSet.node, settingsOf(fileSet)] as const),
    ...removed.map((node) => [node, settingsOf(first, () => undefined)] as const),
  ];
}

/** The settings that machines get from these rendered files. */
export function desiredSettings({ config, rendered }: RenderedCluster): InstalledSettings {
  const controlPlane = rendered.fileSets.filter(isControlPlane);
  return {
    nodes: new Map(controlPlane.map((fileSet) => [fileSet.node, readSettings(readerOf(fileSet))])),
    objects: objectTexts(config, rendered.identities) ?? new Map(),
  };
}

/**
 * Pairs the installed settings of each node with the rendered ones.
 * @param fileSets default: as in `nodes/`, which lacks the secrets if the keys are encrypted
 */
export function compareSettings(
  installed: InstalledSettings,
  { config, rendered }: RenderedCluster,
  fileSets = rendered.placed,
): FileComparison {
  const { cluster } = config;
  const renderedNames = new Set(fileSets.map(({ node }) => node));
  const currentNames = new Set(allNodes(cluster).map(({ name }) => name));
  // A former control-plane node counts as removed if this run has not rendered it. A worker counts as removed only if the cluster
  // file lacks it, because a run may render only some workers.
  const removed = new Map(
    [...installed.nodes].filter(([node, { processes }]) => !(processes.size ? renderedNames : currentNames).has(node)),
  );

  const nodes = fileSets
    .filter((fileSet) => installed.nodes.has(fileSet.node) || isControlPlane(fileSet))
    .map((fileSet) => {
      const { node } = fileSet;
      const wanted = readSettings(readerOf(fileSet));
      // a removed node with the same address was only renamed
      const [oldName = node] = removed.entries().find(([, settings]) => isSameMachine(settings, wanted)) ?? [];
      removed.delete(oldName);
      return { node, now: installed.nodes.get(oldName) ?? readSettings(() => undefined), wanted, isChosen: true };
    });

  const previous = [...nodes.map(({ node, now }) => [node, now] as const), ...removed];
  return {
    nodes,
    members: previous.filter(([, { processes }]) => processes.has('etcd')).map(([node]) => node),
    isInstalled: false,
    endpointAnswers: async () => cluster.endpoint !== undefined,
    endpointHost: cluster.endpoint?.host,
    retired: rendered.identities.encryption?.retired ?? new Set(),
  };
}

function isSameMachine(one: NodeSettings, other: NodeSettings): boolean {
  const address = apiServerFlag(one, 'advertise-address');
  return address !== undefined && address === apiServerFlag(other, 'advertise-address');
}

/**
 * The changes that copied files or new machines cannot make on a running cluster.
 * @param objects the installed API objects
 */
export function findBlockers(
  method: Exclude<DeliveryMethod, 'apply'>,
  { config, rendered }: RenderedCluster,
  comparison: FileComparison,
  objects: InstalledSettings['objects'],
): Promise<readonly Rejection[]> {
  const desired = objects.size ? objectTexts(config, rendered.identities) : undefined;
  const previous = (name: string) =>
    desired && desired.get(name) !== objects.get(name) ? objects.get(name) : undefined;
  const network = networkInRendered(previous, config.cluster.networking);
  return findRejections(method, { ...evidenceOfFiles(comparison), network });
}

/** The settings of the control plane as JSON. It may be committed, so it lacks all files with secrets. */
export function settingsData({ nodes, objects }: InstalledSettings, { config, rendered }: RenderedCluster) {
  const secret = new Set(
    rendered.fileSets.flatMap(({ files }) => files.flatMap((file) => (isOmitted(file) ? file.path : []))),
  );
  const nodeData = (settings: NodeSettings) => {
    const files = [...settings.contents].filter(([path]) => !secret.has(path) && path !== findKeyFile(settings));
    return {
      files: Object.fromEntries(
        files.map(([path, content]) => [path, withSecretDigests(config.cluster, content.toString())]),
      ),
      ownKeys: [...(settings.ownKeys ?? [])],
    };
  };

  const controlPlane = [...nodes].filter(([, { processes }]) => processes.size);
  return {
    nodes: Object.fromEntries(controlPlane.map(([node, settings]) => [node, nodeData(settings)])),
    objects: Object.fromEntries([...objects].filter(([name]) => /^(?:ConfigMap|DaemonSet) /.test(name))),
  };
}

/** The reverse of {@link settingsData}; undefined for other data. */
export function parseSettings(data: Json | undefined): InstalledSettings | undefined {
  const nodes = below(data, 'nodes');
  const objects = below(data, 'objects');
  if (!isMap(nodes) || !isMap(objects)) return undefined;

  const settingsOf = (node: Json): NodeSettings => {
    const settings = readSettings((path) => Buffer.from(textAt(node, 'files', path)));
    const keys = listAt(node, 'ownKeys').map((entry) => [textAt(entry, 0), listAt(entry, 1)] as const);
    return { ...settings, ownKeys: keys.length ? (new Map(keys) as unknown as OwnKeys) : undefined };
  };
  return {
    nodes: new Map(Object.entries(nodes).map(([name, node]) => [name, settingsOf(node)])),
    objects: new Map(Object.keys(objects).map((name) => [name, textAt(objects, name)])),
  };
}
