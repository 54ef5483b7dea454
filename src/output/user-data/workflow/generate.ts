import { allNodes, type Cluster } from '../../../config/cluster.ts';
import type { ClusterDirectory, RenderedCluster, RenderedDirectory } from '../../../directory/cluster-directory.ts';
import { mayHaveMachines } from '../../../directory/records/endpoints.ts';
import type { NodeFile } from '../../../node-files/node-files.ts';
import { PKI } from '../../../render/layout.ts';
import { missingPins, workerImages } from '../../../render/own-images.ts';
import { podUrl } from '../../../render/view/kubelet.ts';
import type { CreatedToken } from '../../../rollout/token.ts';
import { RuleError } from '../../../rules/reject-changes.ts';
import { BootstrapError, type Diagnostic, warning } from '../../../util/errors.ts';
import { findRestrictedFirewall, missingSources } from '../merge/firewall.ts';
import { bucketOf, type UserData } from '../user-data.ts';
import { secretPaths } from '../worker-group.ts';
import { documentsOf } from './documents.ts';
import { olderFiles, replacedFiles } from './earlier-files.ts';
import { findForgottenMerges, recordMerges } from './earlier-merges.ts';
import type { GroupAccess } from './open-group.ts';
import { warnOfPoolOverrides } from './pool-overrides.ts';
import { limitToApi } from './pool-version.ts';
import { needsSaving, renderForUserData, type UserDataRendering } from './render.ts';
import type { UserDataRequest } from './request.ts';
import { type Review, reviewOf } from './review.ts';
import { prepareUploads, type UploadExpiry } from './uploads.ts';
import { rejectFindings, userDataWarnings } from './warnings.ts';
import { type Written, writeUserData } from './write-files.ts';

/** The main steps of `user-data`, in their order. Most other files of this folder implement one of them. */

export interface UserDataResult {
  readonly made: readonly UserData[];
  readonly written: readonly Written[];
  readonly contents: Contents;
  readonly warnings: readonly Diagnostic[];
  /** The certificates in `pki/` that this run has replaced. */
  readonly renewed: readonly string[];
  readonly undelivered: RenderedDirectory['undelivered'];
  readonly needsApply: UserDataRendering['needsApply'];
  /** Set if the files of the machines were uploaded to a bucket. */
  readonly uploaded: UploadExpiry | undefined;
  /** Only for a dry run. */
  readonly review: Review | undefined;
}

/** What the generated user-data contains, and so reveals to anyone who can read it. */
export interface Contents {
  /** User-data of at least one control-plane node. */
  readonly controlPlane: boolean;
  /** User-data of the node that is being replaced. */
  readonly replacement: boolean;
  readonly secrets: boolean;
  /** The most valuable of them, as text. */
  readonly keys: readonly string[];
  /** The bootstrap token with which any number of workers can join. */
  readonly token: CreatedToken | undefined;
  /** The files with secrets that these workers get in addition to the token. */
  readonly sharedSecrets: readonly string[];
}

/** The steps that print, or that connect to the cluster. */
export interface UserDataHooks {
  onKey(generated: number): void;
  onRendered(rendering: UserDataRendering): void;
  /**
   * Compares with the running cluster, for `--compare`, or to check the warnings of a run that connects anyway.
   * @returns true if the API shows that new machines would fit in
   * @throws to reject the rendered files
   */
  compare(cluster: RenderedCluster, hasWarnings: boolean): Promise<boolean>;
  /** Calls `rejectBlockedWorkers` in running-cluster.ts. */
  checkFirewalls(cluster: RenderedCluster): Promise<void>;
  /** Calls `openGroup` in open-group.ts. */
  openGroup(group: string, cluster: RenderedCluster): Promise<GroupAccess>;
}

/**
 * Renders the files like `apply`, and writes user-data for the first boot of each machine. Except in a dry run, the caller locks the
 * directory.
 * @throws BootstrapError if a document is too large for the provider, or cannot be written
 */
export async function generateUserData(
  { workspace, config }: ClusterDirectory,
  request: UserDataRequest,
  hooks: UserDataHooks,
): Promise<UserDataResult> {
  const { nodes, group, dryRun } = request;
  rejectMissingSources(config.cluster, request);
  const hasMachines = mayHaveMachines(workspace);
  const rendering = await renderForUserData({ workspace, config }, request, hooks.onKey);
  const { rendered, saved } = rendering;
  const desired = { workspace, config, rendered };
  // the warnings are dropped if the running cluster matches: a pipeline or another copy of the directory may have applied the
  // change
  const needsApply = (await hooks.compare(desired, rendering.needsApply.length > 0)) ? [] : rendering.needsApply;
  const bootsControlPlane = !dryRun && config.cluster.controlPlaneNodes.some(({ name }) => nodes.has(name));
  if (bootsControlPlane && mayHaveMachines(workspace)) rejectSecondEtcd(needsApply);
  hooks.onRendered({ ...rendering, needsApply });
  if (hasMachines && restrictsListedWorkers(config.cluster, request)) await hooks.checkFirewalls(desired);

  // a pool (`--workers GROUP`) needs a bootstrap token. It is extended before unsafe settings are rejected, so that they cannot
  // make it expire. They are also rejected if the API does not respond
  const openGroup = (name: string) =>
    hooks.openGroup(name, desired).finally(() => rejectFindings(config.warnings, request));
  const { token, isDue = false, oldestApi } = group === undefined ? NO_GROUP : await openGroup(group);
  const { source, warnings: ofVersion } = await limitToApi(desired, request.clusterOptions, oldestApi);
  if (group !== undefined) rejectUnpinnedWorkers(source.config.cluster, config.cluster);
  const forgotten = checkEarlierMerges(source, request);
  const { settings, upload } = await prepareUploads(source, request);
  const { made, warnings: ofSize } = await documentsOf(source, { ...request, settings }, { token, hasMachines });

  const warnings = [...userDataWarnings(source, request, made), ...forgotten, ...ofSize];
  const uploaded = await upload?.(made);
  if (!dryRun) rendered.markApplied?.();
  await recordMerges(workspace, request);
  const replaced = replacedFiles(workspace, request, made);
  const written = await writeUserData(source, request, made);
  // with --set, the keys were created by another rendering than that of the user-data
  const newKeys = (saved?.newKeys ?? []).filter((each) => !rendered.warnings.includes(each));
  // only a dry run reports this: see `Review`
  const needsRun = isDue || bucketOf(settings) !== undefined || needsSaving(source, rendering);
  return {
    made,
    written,
    contents: contentsOf(source, nodes, token, made),
    renewed: (saved?.pki ?? []).filter(({ kind }) => kind !== 'created').map(({ path }) => path),
    undelivered: rendered.undelivered,
    needsApply,
    uploaded,
    review: dryRun ? reviewOf(source, needsRun, group !== undefined) : undefined,
    warnings: [
      ...warnings,
      ...(request.output === 'stdout' ? [] : olderFiles(made, request.folder, workspace)),
      ...ofVersion,
      ...newKeys,
      ...unsavedToken(source, group),
      ...(await warnOfPoolOverrides(desired, group)),
      ...replaced,
    ],
  };
}

/**
 * This check comes after the token of the pool is extended, which a missing pin must not prevent.
 * @param cluster in the version that the workers get
 */
function rejectUnpinnedWorkers(cluster: Cluster, desired: Cluster): void {
  const set = cluster === desired ? '' : ` --set spec.kubernetesVersion=${cluster.version.text}`;
  const diagnostics = missingPins(cluster, { images: workerImages(cluster), command: `bootstrap images pin${set}` });
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'the workers would run an image without its pin', { diagnostics });
}

/**
 * Warns about files that earlier user-data has merged, and that this run lacks.
 * @throws BootstrapError `refused` instead if the user-data is for a replacement, which would lack a file of the old machine
 */
function checkEarlierMerges({ workspace, rendered }: RenderedCluster, request: UserDataRequest): readonly Diagnostic[] {
  const replaced = rendered.identities.replacement?.node ?? '';
  // the nodes whose machines are being replaced: one control-plane node, the workers of a pool, or none
  const nodes = request.nodes.has(replaced) ? new Set([replaced]) : request.replacesWorkers ? request.nodes : undefined;
  const [first] = nodes ? findForgottenMerges(workspace, { ...request, nodes }) : [];
  if (first) throw new BootstrapError('refused', first.message, { hint: first.hint ?? '' });
  return findForgottenMerges(workspace, request);
}

/** Rejects user-data for a new etcd member of a running cluster, because the existing members do not expect it. */
function rejectSecondEtcd(needsApply: UserDataRendering['needsApply']): void {
  const found = needsApply.find(({ rejection }) => rejection.code === 'new-etcd-member');
  if (found) throw new RuleError([found.rejection], 'refused', found.message, found.hint ? { hint: found.hint } : {});
}

const mergedLines = ({ settings }: UserDataRequest) => settings.own.flatMap(({ lines }) => lines);

function rejectMissingSources(cluster: Cluster, request: UserDataRequest): void {
  const nodes = allNodes(cluster).filter(({ name }) => request.nodes.has(name));
  const diagnostics = missingSources(cluster, nodes, mergedLines(request));
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'the firewall needs the networks of the cluster', { diagnostics });
}

/** Whether a merged file sets up a firewall on workers of the cluster file. Then the running nodes probably have one too. */
function restrictsListedWorkers(cluster: Cluster, request: UserDataRequest): boolean {
  const workers = cluster.workers.filter(({ name }) => request.nodes.has(name) && name !== request.group);
  return workers.length > 0 && findRestrictedFirewall(cluster, workers, mergedLines(request)) !== undefined;
}

const NO_GROUP: Partial<GroupAccess> = {};

/** A group is rendered only in memory, so `bootstrap serve` never learns its token. */
function unsavedToken({ config: { cluster } }: RenderedCluster, group: string | undefined): readonly Diagnostic[] {
  const node = cluster.workers.find(({ name }) => name === group);
  if (!node || !podUrl(cluster, node)) return [];

  const message = `the machines of ${group} do not get the static pods with via: http, because their token is not saved in pki/`;
  return [warning(message, 'use via: file for these pods, or --node for each worker')];
}

function contentsOf(
  { config, rendered }: RenderedCluster,
  nodes: ReadonlySet<string>,
  token: CreatedToken | undefined,
  made: readonly UserData[],
): Contents {
  const files = rendered.fileSets.filter(({ node }) => nodes.has(node)).flatMap((fileSet) => fileSet.files);
  return {
    controlPlane: config.cluster.controlPlaneNodes.some(({ name }) => nodes.has(name)),
    replacement: nodes.has(rendered.identities.replacement?.node ?? ''),
    secrets: files.some(({ sensitive }) => sensitive),
    keys: describeKeys(files, made),
    token,
    sharedSecrets: token ? secretPaths(files) : [],
  };
}

function describeKeys(files: readonly NodeFile[], made: readonly UserData[]): readonly string[] {
  const has = (prefix: string) => files.some(({ path, sensitive }) => sensitive && path.startsWith(prefix));
  const hasAllCas = has(`${PKI}/front-proxy-ca.key`) && made.some(({ upkeep }) => upkeep === 'included');

  const keys: string[] = [];
  if (has(`${PKI}/ca.key`)) keys.push(hasAllCas ? 'the keys of all CAs' : 'the key of the cluster CA');
  if (has(`${PKI}/sa.key`)) keys.push('the service-account key');
  if (has(`${PKI}/encryption/`)) keys.push('the key for Secrets');
  if (!keys.length && has(`${PKI}/kubelet/`)) keys.push("the kubelet's key");
  if (has('/etc/containerd/')) keys.push('registry logins');
  return keys;
}
