import { createHmac } from 'node:crypto';
import { dirname, resolve } from 'node:path';
import { buildCluster } from '../config/build-cluster.ts';
import { allNodes, type Cluster, type ClusterNode } from '../config/cluster.ts';
import { withGroups } from '../config/merge/node-groups.ts';
import { readContents } from '../config/read/contents.ts';
import type { GivenSources } from '../config/read/sources.ts';
import { asList, asText, at, entriesOf, fromJson, type MapTree, setAt } from '../config/tree.ts';
import { BOOTSTRAP_KUBECONFIG, groupEntry, lacksGroup } from '../output/user-data/worker-group.ts';
import type { Pki } from '../pki/pki.ts';
import { certificatesIn } from '../pki/x509/certificate.ts';
import type { TrustBypass } from '../render/check/trust.ts';
import { draftNode } from '../render/draft-node.ts';
import { fillSources } from '../render/template/sources.ts';
import type { Partials } from '../render/template/template.ts';
import type { DesiredPool } from '../rules/pools.ts';
import { BootstrapError, type Diagnostic, describeDiagnostic } from '../util/errors.ts';
import { sha256 } from '../util/sha256.ts';
import { compareTexts } from '../util/text.ts';
import type { ClusterDirectory } from './cluster-directory.ts';
import type { CheckedCluster } from './load/load-cluster.ts';
import { findPartials } from './load/partials.ts';
import { templateFinder } from './load/template-files.ts';
import { Confidential, LOOKS_SECRET, poolSettings } from './pool-settings.ts';
import type { Workspace } from './workspace.ts';

/**
 * A pool is a node group whose workers boot from the same user-data, and are not listed in the cluster file. Their labels record digests
 * of their settings. This file calculates the desired values, with which src/rules/pools.ts finds outdated workers.
 */

/** The parts of the PKI that workers depend on. Missing certificates, keys and logins are not compared. */
export type PoolPki = Pick<Pki, 'authorities' | 'serviceAccount' | 'logins'>;

/**
 * What `user-data --workers NAME` would record in the labels of each of these pools. It renders no file, and writes nothing.
 * @param pki `rendered.identities`; during a rotation, those of the phase to compare with
 * @returns nothing for a cluster without an API server
 */
export async function desiredPools(
  directory: ClusterDirectory,
  pki: PoolPki,
  names: Iterable<string>,
): Promise<ReadonlyMap<string, DesiredPool>> {
  const { workspace, config } = directory;
  const pools = new Map<string, DesiredPool>();
  const unique = [...new Set(names)];
  if (!unique.length || !config.cluster.controlPlaneNodes.length) return pools;

  const { version, upgradedFrom, spec, packages } = config.cluster;
  const common = { version: (upgradedFrom ?? version).text, ...authorityDigests(pki) };
  const aboutVersion = {
    hasDefaultVersion: at(spec, ['kubernetesVersion'])?.origin.kind === 'default',
    isUpgrading: upgradedFrom !== undefined,
    installsKubelet: packages !== undefined,
  };

  const { workers, sourceTemplates } = placeholders(workspace, config.cluster, unique);
  const partials = sourceTemplates.length ? findPartials(workspace, config.cluster.layers) : undefined;
  for (const unfilled of workers) {
    const { name } = unfilled;
    const { cluster, node, error } = await withWorker({ ...config.cluster, sourceTemplates }, unfilled, partials);
    const settings = poolSettings({ workspace, cluster, context: config.context, node });

    const secrets: unknown[] = [];
    const publicDigest = (data: object) => digest(canonical(data, secrets) ?? '');
    const values = {
      ...common,
      kubelet: publicDigest(settings.kubelet),
      machine: publicDigest(settings.machine),
      endpoint: publicDigest(settings.endpoint),
      secrets: secretsDigest(cluster, pki, secrets),
    };
    pools.set(name, { name, values, ...aboutVersion, blocker: blockerOf(config.cluster, name, error) });
  }
  return pools;
}

/** The node groups that no listed node is in: only `user-data --workers` uses them. */
export function unlistedGroups(cluster: Cluster): readonly string[] {
  const used = new Set(allNodes(cluster).map(({ group }) => group));
  return entriesOf(at(cluster.spec, ['nodeGroups'])).flatMap(([name]) => (used.has(name) ? [] : name));
}

/** A worker for each of the {@link unlistedGroups} that has its own files or kubelet settings. No rendered file shows these. */
export async function poolWorkers(workspace: Workspace, cluster: Cluster): Promise<readonly ClusterNode[]> {
  const hasSettings = (name: string) => ['kubelet', 'files'].some((key) => at(cluster.spec, ['nodeGroups', name, key]));
  const names = unlistedGroups(cluster).filter(hasSettings);
  if (!names.length || !cluster.controlPlaneNodes.length) return [];

  const { workers, sourceTemplates } = placeholders(workspace, cluster, names);
  const partials = sourceTemplates.length ? findPartials(workspace, cluster.layers) : undefined;
  const filled = await Promise.all(workers.map((each) => withWorker({ ...cluster, sourceTemplates }, each, partials)));
  return filled.map(({ node }) => node);
}

/**
 * Finds "bypasses" among the settings of the {@link poolWorkers}: those with their own CAs or keys, which a rotation would not
 * update.
 */
export async function findPoolBypasses(
  workspace: Workspace,
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
): Promise<readonly TrustBypass[]> {
  const joins = { name: 'bootstrap-kubeconfig', values: [BOOTSTRAP_KUBECONFIG], at: cluster.spec };
  return (await poolWorkers(workspace, cluster)).flatMap((worker) => {
    // the kubelet settings that `groupEntry` gives to every worker of a pool, which joins with a bootstrap token
    const kubelet = { ...worker.kubelet, serverCertificates: false, extraArgs: [...worker.kubelet.extraArgs, joins] };
    return draftNode({ ...context, cluster, node: { ...worker, kubelet } }, true).bypasses;
  });
}

/**
 * A placeholder worker for each pool, built from the settings that are already merged. A pool without a group in the cluster file
 * has the settings of an empty group.
 */
function placeholders(workspace: Workspace, cluster: Cluster, names: readonly string[]) {
  const entries = names.map((name) => ({ name, group: name, role: 'worker', addresses: ['192.0.2.1'] }));
  const nodes = fromJson(entries, 'spec.nodes', cluster.spec.origin);
  // A placeholder control-plane node is needed too: in a cluster without one, the workers would get all files without `nodes`,
  // which otherwise go only to the control plane.
  const controlPlane = fromJson({ name: '-', addresses: ['192.0.2.2'] }, 'spec.nodes', cluster.spec.origin);
  const spec = withGroups(setAt(cluster.spec, ['nodes'], setAt(nodes, [names.length], controlPlane)) as MapTree);

  const base = dirname(workspace.clusterFile);
  const finder = templateFinder(workspace, cluster.layers);
  const given = manifestsOf(cluster, base);
  const contents = readContents(spec, { base, dir: workspace.dir, trusted: workspace.trusted, finder, given });
  return buildCluster(cluster, spec, contents, base);
}

/**
 * The manifests of static pods that are already in memory. They are reused, because a file may not exist yet: `pods add` writes a
 * new one only after it has shown its plan.
 */
function manifestsOf({ spec, controlPlaneNodes: [first] }: Cluster, base: string): GivenSources {
  const manifests = new Map<string, { readonly file: string; readonly text: string }>();
  for (const entry of asList(at(spec, ['staticPods']))) {
    const path = asText(at(entry, ['source']));
    const { from, template } = first?.staticPods.find(({ source }) => source.at === entry)?.source ?? {};
    if (path !== undefined && from?.kind === 'file' && !template) manifests.set(resolve(base, path), from);
  }
  return manifests;
}

/**
 * Adds the worker of a pool like `user-data` does, and fills its templates, which can list the other nodes.
 * @returns also the first error in these templates. Loading the cluster file fills only those of listed nodes
 */
async function withWorker(cluster: Cluster, unfilled: ClusterNode, partials: Partials | undefined) {
  const others = cluster.workers.filter(({ name }) => name !== unfilled.name);
  const { cluster: filled, diagnostics } = await fillSources({ ...cluster, workers: [...others, unfilled] }, partials);
  const error = diagnostics.find(({ severity }) => severity === 'error');
  return { cluster: filled, node: filled.workers.at(-1) ?? unfilled, error };
}

/** What the user must do before user-data can be generated for this pool; undefined if nothing prevents that. */
function blockerOf(cluster: Cluster, name: string, templateError: Diagnostic | undefined): string | undefined {
  if (lacksGroup(cluster, name)) return `add \`${name}: {}\` to spec.nodeGroups, which lacks this group`;
  if (templateError) return `fix this error first: ${describeDiagnostic(templateError)}`;

  try {
    groupEntry(cluster, name);
    return undefined;
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return `fix this error first: ${error.message}; ${error.hint}`;
  }
}

/** Hexadecimal digits. 40 bits are enough: labels must be short, and an accidental match only hides that a worker is outdated. */
const DIGEST_LENGTH = 10;

const digest = (text: string): string => sha256(text).slice(0, DIGEST_LENGTH);

function authorityDigests({ authorities }: PoolPki): Pick<DesiredPool['values'], 'trust' | 'signer'> {
  const { bundle = '', certificate = '' } = authorities.get('kubernetes') ?? {};
  const trusted = certificatesIn(bundle).map(({ fingerprint }) => fingerprint);
  const [signer] = certificatesIn(certificate);
  return {
    trust: trusted.length ? digest(trusted.sort().join()) : undefined,
    signer: signer && digest(signer.publicKeyInfo.toString('hex')),
  };
}

/**
 * A text that is equal for equal data, whatever the order of its keys; undefined for empty data.
 * @param secrets gets the secret values, which the text does not depend on. Without it, they are part of the text
 */
function canonical(data: unknown, secrets?: unknown[]): string | undefined {
  if (data === undefined) return undefined;
  if (typeof data !== 'object' || data === null) {
    const text = String(data);
    return JSON.stringify(secrets ? withoutSecretLines(text, secrets) : text);
  }
  if (data instanceof Confidential && secrets) {
    secrets.push(data.value);
    return 'secret';
  }

  const entries = Object.entries(data).sort(([a], [b]) => compareTexts(a, b));
  const texts = entries.flatMap(([key, value]) => {
    const isSecret = secrets && typeof value === 'string' && LOOKS_SECRET.test(key);
    const text = canonical(isSecret ? new Confidential(value) : value, secrets);
    return text === undefined ? [] : `${JSON.stringify(key)}:${text}`;
  });
  return texts.length ? `{${texts.join()}}` : undefined;
}

/**
 * Moves the lines that look secret from a text to `secrets`. It also moves the line after each, because a value can be below its
 * name.
 */
function withoutSecretLines(text: string, secrets: unknown[]): string {
  const lines = text.split('\n');
  const isSecret = (i: number) => LOOKS_SECRET.test(lines[i] ?? '') || LOOKS_SECRET.test(lines[i - 1] ?? '');
  for (const [i, line] of lines.entries()) if (isSecret(i)) secrets.push(line);
  return lines.map((line, i) => (isSecret(i) ? '\0' : line)).join('\n');
}

/**
 * Anyone who can read Nodes could test guessed passwords against a plain digest, so this one is an HMAC. Its key is that of the cluster
 * CA, because a new CA outdates all workers anyway; with an external CA, it is the service-account key.
 * @returns `KEY.DIGEST`; undefined if there are no secrets, or a key or login is not available
 */
function secretsDigest({ registries }: Cluster, pki: PoolPki, secrets: readonly unknown[]): string | undefined {
  const loginNames = [...registries.hosts.values()].flatMap(({ credentials }) => asText(credentials) ?? []);
  const logins = [...new Set(loginNames)].map((name) => pki.logins?.get(name)?.reveal());
  const text = canonical({ secrets, logins: logins.sort() });
  const key = (pki.authorities.get('kubernetes')?.key ?? pki.serviceAccount.key).reveal();
  if (text === undefined || !key || logins.includes(undefined)) return undefined;

  const hmac = (message: string) => createHmac('sha256', key).update(`bootstrap/pool ${message}`).digest('hex');
  return `${hmac('key').slice(0, 6)}.${hmac(text).slice(0, DIGEST_LENGTH)}`;
}
