import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { makeNodeFiles, type NodeFiles } from '../../node-files/node-files.ts';
import { hasUserSecrets, isOmitted } from '../../node-files/secret-files.ts';
import { type DirectoryPlan, planDirectory, wasRendered, writeDirectory } from '../../output/files/nodes-directory.ts';
import { recordedInput, recordedObjects } from '../../output/files/rendered-index.ts';
import { writeDeliveryFiles } from '../../output/script/files.ts';
import { encryptedAddonFiles, removeLeftoverCopies } from '../../pki/age/user-files.ts';
import type { Pki } from '../../pki/pki.ts';
import { markDelivered } from '../../pki/records/undelivered.ts';
import { isEncrypted, openPlainStore } from '../../pki/store.ts';
import { findExpiring, warnOfExpiredExternalCas } from '../../render/credentials/expiring.ts';
import { clusterKubeconfigs, renderCluster } from '../../render/render.ts';
import { withSecretDigests } from '../../render/secret-values.ts';
import { apiPlace, hasApi } from '../../render/view/common.ts';
import { withCertificates } from '../../rules/renewal.ts';
import { judgeSettings } from '../../rules/unsafe-settings.ts';
import { type AtomicFile, removeStaleTemps, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { git } from '../../util/git.ts';
import { gitStates, rejectMissingFilter } from '../../util/git-secrets.ts';
import { listed } from '../../util/text.ts';
import type { ClusterDirectory, RenderedDirectory } from '../cluster-directory.ts';
import { prepareSecretFiles } from '../git/gitignore.ts';
import { ignorePlainSources } from '../git/ignore-sources.ts';
import { encryptedSources } from '../load/secret-sources.ts';
import { markApplied, recordUnapplied } from '../records/endpoints.ts';
import { forgetInstalled, keepInstalled } from '../records/installed-settings.ts';
import { openFilesToRecord } from '../records/open-files.ts';
import { type ObjectChange, objectChanges, objectTexts } from '../records/rendered-objects.ts';
import type { Workspace } from '../workspace.ts';
import type { CertificateOptions, Certificates } from './certificates.ts';
import { warnAboutMountedCertificates } from './mounted-certificates.ts';

/**
 * The second step of `renderClusterDirectory`: with the certificates of the first one, it renders and writes `nodes/` and the
 * kubeconfigs.
 */

export interface FileOptions extends Pick<CertificateOptions, 'renewal' | 'renewBefore'> {
  /** Render in memory only. */
  readonly dryRun?: boolean;
  /** Compare the API objects with those of the last run. */
  readonly comparesObjects?: boolean;
  /** Write only the files of these nodes; default all. */
  readonly nodes?: ReadonlySet<string>;
}

/**
 * Renders the files of the nodes and the kubeconfigs, and writes those that have changed. Except in a dry run, the caller must hold
 * the lock of the directory.
 * @throws BootstrapError with all errors in the cluster, or if a file cannot be read or written
 */
export async function renderFiles(
  directory: ClusterDirectory,
  certificates: Certificates,
  options: FileOptions,
): Promise<RenderedDirectory> {
  const { workspace, config } = directory;
  const { cluster, context } = config;
  const { identities, endpointMove } = certificates;
  const root = join(workspace.dir, 'nodes');

  const { fileSets, served, warnings } = renderCluster(cluster, identities, context);
  const { nodes: nodesPlan, placed, toWrite, isComplete } = planNodes(directory, fileSets, options.nodes);
  const kubeconfigs = changedKubeconfigs(directory, identities);
  rejectForeignFiles(workspace, nodesPlan, kubeconfigs);

  const needsObjects = isComplete && (!options.dryRun || options.comparesObjects);
  const objects = needsObjects ? objectTexts(config, identities) : undefined;
  const former = removedNodeNames(workspace, cluster);
  const now = Date.now();
  const within = options.renewal?.within ?? options.renewBefore;
  const store = openPlainStore(workspace.dir);
  const expiring = findExpiring({ cluster, authorities: identities.authorities, store, now, within });
  const rendered: RenderedDirectory = {
    ...certificates,
    fileSets,
    placed,
    served,
    nodes: nodesPlan,
    former,
    expiring,
    objects: options.comparesObjects ? changedObjects(directory, objects) : undefined,
    kubeconfigs: kubeconfigs.map(({ path }) => workspace.show(path)),
    warnings: [
      ...certificates.warnings,
      ...expiring.map(({ warning }) => warning),
      ...warnOfExpiredExternalCas(cluster, now),
      ...judgeSettings(cluster, warnings, 'warning'),
      ...warnAboutLeftoverKeys(workspace, former),
      ...warnAboutMountedCertificates(directory, certificates.pki, nodesPlan),
    ],
  };
  if (options.dryRun) return rendered;

  const secrets = nodesPlan.changes.filter(({ sensitive, after }) => sensitive && after);
  await rejectMissingFilter([...secrets.map(({ path }) => join(root, path)), ...kubeconfigs.map(({ path }) => path)]);
  const texts = await ignoreSecretSettings(directory, toWrite, nodesPlan);
  const ofSources = await ignorePlainSources(workspace, cluster);

  removeStaleTemps(workspace.dir);
  removeLeftoverCopies([...encryptedSources(cluster), ...encryptedAddonFiles(workspace.dir)]);
  await keepInstalled({ workspace, config, rendered }, objects);
  const changedPaths = nodesPlan.changes.map(({ path }) => path);
  workspace.onNodesWritten?.(workspace, changedPaths);

  // the input digest is recorded only if the input was checked and rendered completely
  const input = objects && !context.keepsSettings ? config.input : undefined;
  const open = isComplete ? openFilesToRecord(config, fileSets) : undefined;
  if (!context.onlyCertificates || nodesPlan.changes.length || nodesPlan.restored.length)
    await writeDirectory(root, toWrite, nodesPlan, { objects, input, open, texts });
  const chosen = placed.filter(({ node }) => options.nodes?.has(node) ?? true);
  await writeDeliveryFiles(directory, chosen);
  await writeFilesAtomic(kubeconfigs, { durable: false });

  if (endpointMove === 'new') await recordUnapplied(workspace, apiPlace(cluster));
  if (endpointMove === 'back') markApplied(workspace);

  return {
    ...rendered,
    warnings: [...rendered.warnings, ...ofSources],
    markApplied: () => markApplied(workspace),
    markDelivered(names, toControlPlane) {
      if (toControlPlane && !context.onlyCertificates) forgetInstalled(workspace);
      return markDelivered(openPlainStore(workspace.dir), names);
    },
  };
}

/**
 * With encrypted keys, `nodes/` is committed. A file there that contains secret settings of the user is still written, but git
 * must not have it: this function removes it from the index, and ignores it.
 * @returns the texts of these files with digests in place of the secrets; clones, which lack the files, compare with these
 */
async function ignoreSecretSettings(
  { workspace, config }: ClusterDirectory,
  fileSets: readonly NodeFiles[],
  { changes }: DirectoryPlan,
) {
  const root = join(workspace.dir, 'nodes');
  const secret = (isEncrypted(join(workspace.dir, 'pki')) ? fileSets : []).flatMap(({ node, files }) =>
    files.filter(hasUserSecrets).map(({ path, content }) => ({ name: node + path, content })),
  );
  const states = new Map(
    (await gitStates(secret.map(({ name }) => join(root, name)))).map((each) => [each.path, each]),
  );

  // a tracked file stays in git until it changes
  const written = new Set(changes.map(({ path }) => path));
  const leaving = secret.filter(({ name }) => written.has(name) || !states.get(join(root, name))?.isTracked);
  const texts = new Map(
    leaving.map(({ name, content }) => [name, withSecretDigests(config.cluster, content.toString())]),
  );

  // Each file gets its own rule, even if git ignores it now: `pki encrypt` may be about to remove the rule for the whole folder.
  // A file that the user commits on purpose (`choice`) gets none.
  const paths = leaving.map(({ name }) => join(root, name)).filter((path) => !states.get(path)?.choice);
  const tracked = paths.filter((path) => states.get(path)?.isTracked);
  if (tracked.length)
    await git(workspace.dir, ['update-index', '--force-remove', '-z', '--stdin'], `${tracked.join('\0')}\0`);
  if (paths.length) await prepareSecretFiles(workspace.dir, paths);
  return texts;
}

/**
 * Compares the file sets with `nodes/`.
 * @returns `isComplete`: all files of all nodes are written
 */
function planNodes(
  { workspace, config }: ClusterDirectory,
  fileSets: readonly NodeFiles[],
  chosen: ReadonlySet<string> = new Set(fileSets.map(({ node }) => node)),
) {
  const { onlyWorkers, onlyCertificates } = config.context;
  const root = join(workspace.dir, 'nodes');
  const encrypted = isEncrypted(join(workspace.dir, 'pki'));
  const placed = encrypted ? fileSets.map(withoutSecrets) : fileSets;

  // the files of workers that were not rendered must not be taken for those of removed nodes
  const skipped = config.cluster.workers.filter(({ name }) => onlyWorkers?.includes(name) === false);
  const all = [...placed, ...skipped.map(({ name }) => makeNodeFiles(name, [], []))];
  const ownFiles = recordedInput(root) === config.input ? [] : allNodes(config.cluster).flatMap(({ files }) => files);
  const editableModes = new Set(ownFiles.map(({ path }) => path));
  const nodesPlan = planDirectory(root, all, chosen, encrypted ? secretPaths(fileSets) : undefined, editableModes);

  const toWrite = placed.filter(({ node }) => chosen.has(node));
  if (onlyCertificates) return { ...limitToCertificates(root, toWrite, nodesPlan), placed, isComplete: false };
  return { nodes: nodesPlan, toWrite, placed, isComplete: toWrite.length === all.length };
}

/**
 * Limits the changes in `nodes/` to the certificates and keys that are already there, and to the digests of pods that must restart for them.
 * @param complete the changes for all files of these file sets
 */
function limitToCertificates(root: string, desired: readonly NodeFiles[], complete: DirectoryPlan) {
  const changes = new Map(complete.changes.map((change) => [change.path, change]));
  const fileSets = desired.map((fileSet): NodeFiles => {
    // the files as they are in nodes/ now
    const onDisk = fileSet.files.flatMap((file) => {
      const change = changes.get(fileSet.node + file.path);
      if (!change) return [file];
      return change.before ? [{ ...file, content: change.before }] : [];
    });
    const { files } = withCertificates({ ...fileSet, files: onDisk }, fileSet);
    return { ...fileSet, files: files.filter((file) => !onDisk.includes(file)) };
  });

  const plan = planDirectory(root, fileSets, new Set(fileSets.map(({ node }) => node)));
  const renewed = plan.changes.filter(({ kind }) => kind === 'change');
  return { toWrite: fileSets, nodes: { ...complete, changes: renewed, foreign: plan.foreign } };
}

const withoutSecrets = (fileSet: NodeFiles): NodeFiles => ({
  ...fileSet,
  files: fileSet.files.filter((file) => !isOmitted(file)),
});

const secretPaths = (fileSets: readonly NodeFiles[]): ReadonlySet<string> =>
  new Set(fileSets.flatMap(({ files }) => files.filter(isOmitted).map(({ path }) => path)));

/** Undefined if this run or the last one has no API objects to compare. */
function changedObjects(
  { workspace, config }: ClusterDirectory,
  objects: ReadonlyMap<string, string> | undefined,
): readonly ObjectChange[] | undefined {
  if (!hasApi(config.cluster)) return [];
  const recorded = recordedObjects(join(workspace.dir, 'nodes'));
  return objects && recorded.size ? objectChanges(recorded, objects) : undefined;
}

/** `admin.conf` and `super-admin.conf`, if their content or mode differs on disk. */
function changedKubeconfigs({ workspace: { dir }, config }: ClusterDirectory, identities: Pki): readonly AtomicFile[] {
  const encryptedDir = isEncrypted(join(dir, 'pki')) ? dir : undefined;
  return clusterKubeconfigs(config.cluster, identities, config.context, encryptedDir)
    .map(({ name, content }) => ({ path: join(dir, name), content, mode: 0o600 }))
    .filter(({ path, content, mode }) => {
      const stat = statSync(path, { throwIfNoEntry: false });
      return !stat || (stat.mode & 0o7777) !== mode || readFileSync(path, 'utf8') !== content.toString();
    });
}

/** @throws BootstrapError `refused` if files would be overwritten that bootstrap has not written */
function rejectForeignFiles({ dir, show }: Workspace, nodes: DirectoryPlan, kubeconfigs: readonly AtomicFile[]): void {
  const root = join(dir, 'nodes');
  const paths = nodes.foreign.map((path) => join(root, path));
  if (!wasRendered(root)) paths.push(...kubeconfigs.filter(isForeign).map(({ path }) => path));
  if (!paths.length) return;

  throw new BootstrapError('refused', 'files that bootstrap has not created are in the way', {
    diagnostics: paths.map((path) => errorAt(undefined, `${show(path)} would be overwritten`)),
    hint: 'move them away, or choose another directory with --dir',
  });
}

/** Whether this is a kubeconfig of another cluster, which has a different CA. */
function isForeign({ path, content }: AtomicFile): boolean {
  const authority = /certificate-authority-data: \S+/.exec(content.toString())?.[0] ?? '';
  return existsSync(path) && !readFileSync(path, 'utf8').includes(authority);
}

/** Names of removed nodes whose certificates are still in the directory. */
export function removedNodeNames({ dir }: Workspace, cluster: Cluster): ReadonlySet<string> {
  const root = join(dir, 'pki/nodes');
  const names = new Set(allNodes(cluster).map((node) => node.name));
  const found = existsSync(root) ? readdirSync(root) : [];
  return new Set(found.filter((name) => !names.has(name) && !name.startsWith('.')));
}

/** Keys of removed nodes are never deleted automatically, but the user is reminded of them. */
function warnAboutLeftoverKeys(workspace: Workspace, former: ReadonlySet<string>): readonly Diagnostic[] {
  if (!former.size) return [];
  const message = `${workspace.show(join(workspace.dir, 'pki/nodes'))} still contains keys of removed nodes: ${listed([...former], 5)}`;
  return [warningAt(undefined, message, 'delete their directories once these machines are reset')];
}
