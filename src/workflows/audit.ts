/**
 * `bootstrap audit`: runs the security checks of the CIS benchmark, either on the rendered files or on the files that the
 * nodes have now.
 */

import type { RenderedDirectory } from '../directory/cluster-directory.ts';
import { renderClusterDirectory } from '../directory/cluster-directory.ts';
import { confinedStore, placeholderPki } from '../directory/keys/without-keys.ts';
import type { CheckedCluster } from '../directory/load/load-cluster.ts';
import type { NodeSelection } from '../directory/select-nodes.ts';
import { inventoryOf } from '../directory/write/certificates.ts';
import { unenforcedPolicies } from '../health/checks/network/policies.ts';
import type { ManagedNode } from '../health/connect/managed-node.ts';
import { readNodeState } from '../health/state/node-state.ts';
import { readManifest } from '../kubernetes/api/manifest.ts';
import type { ConfigMap } from '../kubernetes/api/objects.ts';
import { CIS_CHECKS } from '../kubernetes/cis-checks.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../node-files/node-files.ts';
import { ADMIN } from '../pki/inventory.ts';
import { inMemory, openPkiStore } from '../pki/store.ts';
import { issueTemporary } from '../pki/x509/temporary.ts';
import { type Audited, auditNodeFiles, isKubeletUnit, type ProxyConfig } from '../render/check/audit.ts';
import { clusterObjects } from '../render/cluster/cluster-objects.ts';
import { type ClusterObject, objectPath } from '../render/cluster/object.ts';
import { withNames } from '../render/etcd/etcd-user.ts';
import { renderCluster } from '../render/render.ts';
import { hasApi } from '../render/view/common.ts';
import { anyApi, type Connections } from '../session/connections.ts';
import type { Run } from '../session/run.ts';
import type { OpenRequest } from '../session/session.ts';
import { openSession } from '../session/session.ts';
import { sha256 } from '../util/sha256.ts';

/** The result of a check, and the nodes that it applies to. */
export interface AuditResult extends Audited {
  readonly nodes: readonly string[];
  /** The result for the rendered files, if the node has different ones. */
  readonly wanted: Omit<Audited, 'check'> | undefined;
  /** The check will pass once the desired files are applied. */
  readonly isFixedByApply: boolean;
}

type AuditInput = OpenRequest & Pick<NodeSelection, 'chosen'>;

/** The input of the checks. */
interface CheckInput {
  readonly fileSets: readonly NodeFiles[];
  readonly proxy: ProxyConfig;
}

/** Runs every check on the rendered files, in the order of the benchmark. */
export async function auditRendered({
  workspace,
  config,
  chosen,
  onRendered,
}: AuditInput): Promise<readonly AuditResult[]> {
  // a missing CA is generated in memory
  const rendered = await renderClusterDirectory(workspace, config, { dryRun: true, founding: true });
  onRendered?.(rendered);
  return auditFiles(config, rendered, chosen);
}

/** Like {@link auditRendered}, for users without keys. No check depends on the content of a key. */
export async function auditWithoutKeys({ workspace, config, chosen }: AuditInput): Promise<readonly AuditResult[]> {
  const { cluster, context } = config;
  const inventory = inventoryOf(workspace, cluster);
  const store = inMemory(confinedStore(workspace, openPkiStore(workspace.dir)));

  // a check compares the CAs; without their certificates, it assumes separate ones, as `init` creates them
  for (const { path } of inventory.authorities.filter((each) => !store.read(`${each.path}.crt`))) {
    const { authority } = await issueTemporary(ADMIN.subject);
    await store.write([{ path: `${path}.crt`, content: authority.certificate }]);
  }

  const identities = await placeholderPki(cluster, inventory, store);
  return auditFiles(config, { identities, ...renderCluster(cluster, identities, context) }, chosen);
}

type RenderedFiles = Pick<RenderedDirectory, 'fileSets' | 'identities'>;

function auditFiles(
  config: CheckedCluster,
  rendered: RenderedFiles,
  chosen: ReadonlySet<string>,
): readonly AuditResult[] {
  const fileSets = rendered.fileSets.filter(({ node }) => chosen.has(node)).map(withNames);
  const wanted = { fileSets, proxy: configIn(proxyObject(config, rendered)?.data) };
  // no node is read, so the desired files also stand for the current ones
  return findingsOf(wanted, wanted);
}

/**
 * Runs every check on the current files of the nodes.
 * @throws BootstrapError `unreachable` with these nodes
 */
export async function auditNodes(run: Run, { chosen, ...request }: AuditInput): Promise<readonly AuditResult[]> {
  await using session = await openSession(run, { ...request, needed: chosen, machines: chosen });
  const { config, rendered, connections } = session;
  return await run.step('reading the nodes', async () => {
    const nodes = [...connections.controlPlane, ...connections.workers];
    const object = proxyObject(config, rendered);
    const [proxy, ...fileSets] = await Promise.all([
      object && liveProxy(connections, object),
      ...nodes.map(readNodeFiles),
    ]);

    const api = hasApi(config.cluster) ? await anyApi(connections) : undefined;
    const policies = api ? await unenforcedPolicies(api, config.cluster, run.signal) : [];
    for (const { message, hint } of policies) run.warn(message, hint);

    const wanted = { fileSets: nodes.map(({ fileSet }) => withNames(fileSet)), proxy: configIn(object?.data) };
    return findingsOf({ fileSets, proxy }, wanted);
  });
}

/** The ConfigMap with the configuration of kube-proxy; undefined if bootstrap does not manage kube-proxy. */
function proxyObject({ cluster, context }: CheckedCluster, { identities }: RenderedFiles) {
  if (!hasApi(cluster) || cluster.proxy.disabled) return undefined;
  const { objects } = clusterObjects(cluster, identities, context);
  return objects.find(({ kind, name }) => kind === 'ConfigMap' && name === 'kube-proxy');
}

/** The configuration of kube-proxy in its ConfigMap. Undefined without the ConfigMap; null if it cannot be read. */
function configIn(object: ConfigMap | undefined): ProxyConfig {
  if (!object) return undefined;
  return readManifest(object.data?.['config.conf'] ?? '') ?? null;
}

async function liveProxy(connections: Connections, object: ClusterObject): Promise<ProxyConfig> {
  const api = await anyApi(connections);
  if (!api) return null;
  return api.get(objectPath(object)).then(configIn, () => null);
}

/**
 * The paths that checks inspect, without placeholders such as `$data-dir`. A pattern is widened to its whole directory,
 * so that unmanaged files are found too.
 */
const AUDITED_PATHS = CIS_CHECKS.flatMap(({ path }) => path?.split(',') ?? [])
  .filter((path) => !path.startsWith('$'))
  .map((path) => path.replace(/\/[^/]*\*.*/, '/**'));

/** The current files of a node as a file set. Secrets are not read: if their hash matches, the content is known. */
async function readNodeFiles(node: ManagedNode): Promise<NodeFiles> {
  const { files, directories } = node.fileSet;
  const desiredFiles = new Map(files.map((file) => [file.path, file]));
  const matchesDesired = (path: string, hash: string) => {
    const file = desiredFiles.get(path);
    return file && sha256(file.content) === hash;
  };

  const { contact, contents } = await readNodeState(node, {
    paths: [...AUDITED_PATHS, ...directories.map(({ path }) => path)],
    contents: (facts) =>
      [...facts.files]
        .filter(([path, file]) => !matchesDesired(path, file.sha256))
        .map(([path]) => path)
        .filter((path) => desiredFiles.get(path)?.sensitive === false || isKubeletUnit(path)),
  });

  const found = [...contact.facts.files].map(([path, { type, mode, owner, sha256: hash }]) => {
    const content =
      (matchesDesired(path, hash) ? desiredFiles.get(path)?.content : contents.get(path)) ?? Buffer.alloc(0);
    const file: NodeFile = { path, content, mode, owner, sensitive: false, effect: { kind: 'none' } };
    return { type, file };
  });
  return makeNodeFiles(
    node.name,
    // directories have the type `other`
    found.filter(({ type }) => type === 'other').map(({ file: { path, mode, owner } }) => ({ path, mode, owner })),
    found.filter(({ type }) => type === 'file').map(({ file }) => file),
  );
}

/** The files of a node after an `apply`, which keeps unmanaged files. */
function afterApply(current: NodeFiles, { directories, files }: NodeFiles): NodeFiles {
  return makeNodeFiles(current.node, mergeByPath(current.directories, directories), mergeByPath(current.files, files));
}

function mergeByPath<T extends { readonly path: string }>(entries: readonly T[], overrides: readonly T[]): T[] {
  const byPath = new Map([...entries, ...overrides].map((each) => [each.path, each]));
  return [...byPath.values()];
}

/**
 * Runs the checks on the current files (`seen`) and on the desired ones. Nodes with the same result of a check share one
 * finding.
 */
function findingsOf(seen: CheckInput, wanted: CheckInput): readonly AuditResult[] {
  const groups = new Map<string, AuditResult>();
  for (const [i, desired] of wanted.fileSets.entries()) {
    const current = seen.fileSets[i] ?? desired;
    const desiredResults = new Map(
      auditNodeFiles(desired, wanted.proxy).map(({ check, ...result }) => [check, result]),
    );
    const resultsAfterApply = current === desired ? [] : auditNodeFiles(afterApply(current, desired), wanted.proxy);
    const fixed = new Set(resultsAfterApply.filter(({ verdict }) => verdict === 'pass').map(({ check }) => check));

    for (const audited of auditNodeFiles(current, seen.proxy, desired)) {
      const { check, found } = audited;
      const desiredResult = desiredResults.get(check);
      const verdict = verdictOf(audited, desiredResult);
      const differing = desiredResult?.found === found ? undefined : desiredResult;
      const isFixedByApply = fixed.has(check);

      const key = [check.id, verdict, found, differing?.found, isFixedByApply].join('\n');
      const nodes = [...(groups.get(key)?.nodes ?? []), current.node];
      groups.set(key, { check, verdict, found, wanted: differing, isFixedByApply, nodes });
    }
  }

  const order = new Map(CIS_CHECKS.map((check, i) => [check, i]));
  return [...groups.values()].sort((a, b) => (order.get(a.check) ?? 0) - (order.get(b.check) ?? 0));
}

/** A check that applies to the desired files but not to the node means that a file is missing there, so it does not pass. */
function verdictOf({ check, verdict }: Audited, desired: AuditResult['wanted']): Audited['verdict'] {
  const isMissing = verdict === 'none' && desired?.verdict !== 'none';
  if (!isMissing) return verdict;
  return check.manual ? 'warn' : 'fail';
}
