/**
 * Reads everything that `status` reports, over SSH or through the API only. `health/checks/status/status-of.ts` judges
 * the result.
 *
 * The cluster directory is "outdated" if the cluster has newer keys or nodes, which another copy of the directory has
 * installed. "Unlisted" Nodes are those that the cluster file does not list, such as the workers of a pool.
 */

import { join } from 'node:path';
import type { ReadingApi } from '../../clients/api-client.ts';
import type { ObjectApi } from '../../clients/api-retry.ts';
import { servedCertificate } from '../../clients/https-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { type Cluster, nodeNames, s3Of } from '../../config/cluster.ts';
import type { RenderedCluster, RenderedDirectory } from '../../directory/cluster-directory.ts';
import type { NodeSelection } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { type Finding, finding } from '../../health/causes/table.ts';
import { findRemovedInApi } from '../../health/certificates/held.ts';
import { LOOPBACK_NAME } from '../../health/certificates/loopback.ts';
import { addonFindings } from '../../health/checks/addons.ts';
import { checkAggregatedApis } from '../../health/checks/api-checks.ts';
import { readAgentNotes } from '../../health/checks/network/cilium.ts';
import { observePodNetwork } from '../../health/checks/network/findings.ts';
import { unenforcedPolicies } from '../../health/checks/network/policies.ts';
import { findRecordedTestFailures } from '../../health/checks/smoke-test-record.ts';
import { removedInApiFindings } from '../../health/checks/status/certificates.ts';
import type { ClusterObservation, EtcdObservation } from '../../health/checks/status/observe.ts';
import { staticPodFindingsThroughApi } from '../../health/checks/status/static-pods.ts';
import { checkWorkloads } from '../../health/checks/work/workloads.ts';
import { probeConnection } from '../../health/endpoints/reach.ts';
import { observeExternalEtcd } from '../../health/etcd/external.ts';
import { declaredPods } from '../../health/pods/observe.ts';
import { type DirectoryTrust, revisionsWithRemovedTrust } from '../../health/state/generations.ts';
import { isReached, type NodeState } from '../../health/state/node-state.ts';
import { findPreviousVersion } from '../../health/state/open-upgrade.ts';
import { readOpenReplacement } from '../../health/state/replacement.ts';
import { type ApiView, hasStoppedReporting, nodeThroughApi, servedThroughApi } from '../../health/state/through-api.ts';
import { formerRevisions } from '../../machines/node-facts.ts';
import { sameEndpoint } from '../../pki/records/endpoints.ts';
import { currentRecord } from '../../pki/rotation/journal.ts';
import { readJournal } from '../../pki/rotation/overlay.ts';
import { openPlainStore } from '../../pki/store.ts';
import { type ClusterTrust, readClusterTrust } from '../../pki/trust/retired.ts';
import { API_SERVER_CERTIFICATE } from '../../render/layout.ts';
import { listTokens } from '../../rollout/token.ts';
import { type Connections, newClusterState } from '../../session/connections.ts';
import { observePools, observePoolsAsReader } from '../../session/observe-pools.ts';
import type { ReaderContext, ReaderInput } from '../../session/reader.ts';
import { openReader } from '../../session/reader.ts';
import type { Run } from '../../session/run.ts';
import type { OpenRequest } from '../../session/session.ts';
import { compareWithRecords, openSession, withInstalledCertificates } from '../../session/session.ts';
import { valueIfKnown } from '../../util/fact.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { oneLine } from '../../util/text.ts';
import { endpointsOf, reachableAt } from '../desired/endpoints.ts';
import { missingCertificates, SERVING_CERTIFICATE_HINT, withoutEarlyChecks } from '../desired/kubelet-certificates.ts';
import {
  getConfiguredEndpoint,
  handleNetworkProbeError,
  observeHealth,
  POD_NETWORK_CHECK_TEXT,
} from './observe-health.ts';
import { observeStaticPodHealth } from './observe-pods.ts';
import { NO_WORKERS, observeWorkers } from './observe-workers.ts';

/** The observed state of the nodes, and their desired files. */
type Observed = ClusterObservation & Pick<RenderedDirectory, 'fileSets'>;

/** The state of all machines of a cluster, including unreachable ones. */
export async function observeCluster(
  run: Run,
  request: OpenRequest & Omit<NodeSelection, 'needed'>,
): Promise<Observed> {
  const { chosen } = request;
  await using session = await openSession(run, request);
  const { signal } = run;

  // in parallel, so that both share the same request to each machine
  const [generations, reachable] = await Promise.all([
    compareWithRecords(session.connections, session.rendered),
    // unreadable nodes are reported separately
    reachableAt(session.connections).catch(() => undefined),
  ]);
  const { outdated } = generations;
  const { workspace, config, cluster, rendered, connections } = await withInstalledCertificates(
    run,
    session,
    generations,
    request,
  );

  // without a ready kube-apiserver, only the machines are checked
  const state = newClusterState(connections);
  const api = valueIfKnown(await state.readyApi());
  const [health, endpoints, addons = [], uncertified, withoutChecks, networkNotes = []] = await Promise.all([
    observeHealth({ workspace, config, rendered, connections, chosen, state, api, depth: 'thorough' }),
    api && reachable && endpointsOf({ cluster, rendered, signal }, reachable, api),
    api && addonFindings(api, cluster),
    api && missingCertificates(cluster, connections, rendered.identities, state).catch(() => undefined),
    withoutEarlyChecks(config, { rendered, connections, endpoints: undefined }, state).catch(() => undefined),
    api && readNetworkNotes(api, cluster, signal),
  ]);

  const ofKubelets = [...(uncertified ?? [])].map(([node, why]) => kubeletCertificateFinding(node, why));
  // An outdated directory does not know which objects should exist and which CAs are trusted, so these findings are left out.
  const healthFindings = (health.findings ?? []).filter(
    ({ cause }) => !outdated || !['objects-missing', 'untrusted-ca'].includes(cause),
  );
  const replacedNode = api && (await findReplacedNode(workspace, api));
  const ofPods = await observeStaticPodHealth({ workspace, config, rendered }, connections, api, health.nodes);
  const ofWorkers = await observeUnlisted({ workspace, config, rendered }, chosen, api, { ...health, outdated });
  const upgradedFrom = await findPreviousVersion(health.nodes, rendered.fileSets, connections.controlPlane);
  const trust = trustUnlessOutdated(workspace, outdated);

  return {
    ...health,
    nodes: ofPods.nodes,
    unlisted: ofWorkers.unlisted,
    ...(outdated ? { outdated } : { removedTrust: removedTrustOn(health.nodes, rendered.trust) }),
    ...aboutCluster(workspace, cluster, upgradedFrom),
    generationForBucket: s3Of(cluster) && !outdated ? rendered.trust.generations.at(-1)?.id : undefined,
    commandsWithoutSsh: commandsWithoutSsh(workspace, cluster, connections),
    endpoints,
    notes: [...(health.notes ?? []), ...networkNotes, ...ofWorkers.notes],
    unchecked: [...(health.unchecked ?? []), ...ofWorkers.unchecked],
    findings: [
      ...findUnfinishedReplacement(replacedNode, health),
      ...healthFindings,
      ...(await findRemovedCas(api, cluster, trust)),
      ...addons,
      ...ofKubelets,
      ...ofPods.findings,
      ...ofWorkers.findings,
    ],
    fileSets: (withoutChecks?.rendered ?? rendered).fileSets,
  };
}

/** Checks the unlisted Nodes and their pools. It reuses the Nodes that the checks of the pod network have read. */
async function observeUnlisted(
  source: RenderedCluster,
  chosen: ReadonlySet<string>,
  api: ReadingApi | undefined,
  { podNetwork, outdated }: Pick<ClusterObservation, 'podNetwork' | 'outdated'>,
) {
  const nodes = podNetwork?.objects;
  if (!api || !nodes || !areAllNodesSelected(source.config.cluster, chosen))
    return { ...NO_WORKERS, unlisted: undefined };

  const unlisted = await observePools(source, outdated ? undefined : source.rendered.identities, nodes, api);
  return { ...(await observeWorkers({ api, readTokens: () => listTokens(api) }, nodes)), unlisted };
}

/** With `--node`, other Nodes are not reported. */
const areAllNodesSelected = (cluster: Cluster, chosen: ReadonlySet<string>): boolean =>
  nodeNames(cluster).every((name) => chosen.has(name));

/** An outdated directory does not know which CAs are trusted. */
const trustUnlessOutdated = ({ dir }: Workspace, outdated: ClusterObservation['outdated']): ClusterTrust =>
  outdated ? new Map() : readClusterTrust(openPlainStore(dir));

async function findRemovedCas(api: ReadingApi | undefined, cluster: Cluster, trust: ClusterTrust) {
  return removedInApiFindings((api && (await findRemovedInApi(api, cluster, trust).catch(ignoreProbeError))) ?? []);
}

function kubeletCertificateFinding(node: string, why: string): Finding {
  const on = { node: oneLine(node, 63), component: 'kubelet' };
  return finding('warning', 'kubelet-certificate', { why: oneLine(why), hint: SERVING_CERTIFICATE_HINT }, on);
}

async function readNetworkNotes(api: ReadingApi, cluster: Cluster, signal: AbortSignal) {
  const warnings = await unenforcedPolicies(api, cluster, signal);
  const ofPolicies = warnings.map(
    ({ message, hint }) => ({ topic: 'policies', text: oneLine(`${message}; ${hint}`, 600) }) as const,
  );
  return [...ofPolicies, ...((await readAgentNotes(api, cluster, signal).catch(ignoreProbeError)) ?? [])];
}

/** The commands to suggest instead if SSH has failed and no machine is connected; otherwise undefined. */
function commandsWithoutSsh(
  { dir, show }: Workspace,
  cluster: Cluster,
  { controlPlane, workers, unreachable }: Connections,
): readonly string[] | undefined {
  const hasSshFailed = cluster.controlPlaneNodes.some(
    ({ name, transport }) => transport === 'ssh' && unreachable.has(name),
  );
  if (controlPlane.length || workers.length || !hasSshFailed) return undefined;

  return [`bootstrap status --kubeconfig ${shellQuoted(show(join(dir, 'admin.conf')))}`];
}

async function findReplacedNode({ dir }: Workspace, api: ObjectApi): Promise<string | undefined> {
  const replacement = await readOpenReplacement(api, openPlainStore(dir)).catch(ignoreProbeError);
  return replacement?.node;
}

/** Reports a node that is being replaced as down until its new etcd member votes: before that, neither of its machines works. */
function findUnfinishedReplacement(node: string | undefined, { etcd, nodes }: ClusterObservation): readonly Finding[] {
  if (etcd.kind !== 'seen' || !nodes.some((each) => each.node === node)) return [];
  if (etcd.view.members.some(({ voter, endpointNode }) => voter && endpointNode === node)) return [];

  return [finding('error', 'node-down', { hasEtcdMember: true, isReplaced: true }, { node })];
}

/** The control-plane nodes whose kubelet does not report. It uses the local API server, so this also shows if that or etcd fails. */
function findDownNodes(replacedNode: string | undefined, cluster: Cluster, view: ApiView): readonly Finding[] {
  return cluster.controlPlaneNodes.flatMap(({ name }) => {
    const object = view.nodes.get(name.toLowerCase());
    if (object && !hasStoppedReporting(object)) return [];
    const evidence = {
      hasEtcdMember: cluster.etcd.kind === 'local',
      isReplaced: name === replacedNode,
    };
    return finding('error', 'node-down', evidence, { node: name });
  });
}

function aboutCluster({ dir }: Workspace, cluster: Cluster, upgradedOnNodes: string | undefined) {
  const journal = readJournal(openPlainStore(dir));
  return {
    name: cluster.name,
    kubernetesVersion: cluster.version.text,
    upgradedFrom: cluster.upgradedFrom?.text ?? upgradedOnNodes,
    rotation: journal && {
      subjects: journal.subjects,
      phase: currentRecord(journal).phase,
      since: journal.records[0]?.begun ?? '',
    },
    // in milliseconds
    certValidity: cluster.pki.certValidityHours * 3.6e6,
    endpoint: getConfiguredEndpoint(cluster),
    members: cluster.controlPlaneNodes.map(({ name }) => name),
  };
}

/** Observes the cluster through the API only, for read-only access. */
export async function observeThroughApi(
  run: Run,
  input: ReaderInput & Pick<NodeSelection, 'chosen'>,
): Promise<Observed> {
  const { workspace, config, chosen } = input;
  const { cluster } = config;
  await using context = await openReader(run, input);
  const { api, place, view, fileSets, outdated, unseen, queryEtcd } = context;
  const members = cluster.controlPlaneNodes.map(({ name }) => name);
  const isThroughEndpoint = cluster.endpoint && sameEndpoint(place, cluster.endpoint);
  const [served, loopback, probeFailures] = await run.step('looking at the endpoint', () =>
    Promise.all([
      servedThroughApi(place, members, run.signal),
      // with several API servers, it would be unknown which one has answered
      members.length === 1
        ? servedCertificate('the API', { reach: place, name: LOOPBACK_NAME, signal: run.signal }).catch(
            ignoreProbeError,
          )
        : undefined,
      // One connection per control-plane node, because the load balancer may choose a different API server each time.
      isThroughEndpoint ? Promise.all(members.map(() => probeConnection(api, run.signal))) : [],
    ]),
  );

  const states = fileSets.map((fileSet) => ({
    ...nodeThroughApi(view, fileSet),
    isWorker: !members.includes(fileSet.node),
    loopback: members.includes(fileSet.node) ? loopback : undefined,
    certificates: served
      .filter(({ node }) => node === fileSet.node)
      .map(({ certificate }) => ({ ...certificate, path: API_SERVER_CERTIFICATE })),
  }));
  const etcd = await observeEtcdThroughApi(cluster, states, queryEtcd);
  const reporting = states.filter(({ node, health }) => chosen.has(node) && health.kubelet?.ok).map(({ node }) => node);
  const userPods = declaredPods(cluster, [], []).filter(({ node }) => reporting.includes(node));
  const unlisted = areAllNodesSelected(cluster, chosen) ? await observePoolsAsReader(input, context) : undefined;
  // a read-only user may not read the CAs of aggregated API servers
  const trust = context.isReader ? new Map() : trustUnlessOutdated(workspace, outdated);
  const ofWorkers = unlisted ? await observeWorkers(context, [...view.nodes.values()]) : NO_WORKERS;

  return {
    ...aboutCluster(workspace, cluster, await findPreviousVersion(states, fileSets)),
    ...(outdated && { outdated }),
    nodes: states.filter(({ node }) => chosen.has(node)),
    unlisted,
    kubeconfig: workspace.show(input.kubeconfig),
    etcd,
    ...(probeFailures.length && {
      endpointProbes: [
        { from: undefined, tries: probeFailures.length, failed: probeFailures.flatMap((why) => why ?? []) },
      ],
    }),
    podNetwork: await observePodNetwork({ cluster, api, signal: run.signal, testsThroughApi: true }, []).catch(
      handleNetworkProbeError,
    ),
    findings: [
      ...findDownNodes(await findReplacedNode(workspace, api), cluster, view).filter(({ node = '' }) =>
        chosen.has(node),
      ),
      ...(await addonFindings(api, cluster)),
      ...(await staticPodFindingsThroughApi(api, userPods, run.signal)),
      ...(await checkAggregatedApis(api, run.signal)),
      ...(await findRemovedCas(api, cluster, trust)),
      ...((await findRecordedTestFailures(api).catch(ignoreProbeError)) ?? []),
      ...((await checkWorkloads({ cluster, api, signal: run.signal }).catch(ignoreProbeError)) ?? []),
      ...ofWorkers.findings,
    ],
    notes: [...(await readNetworkNotes(api, cluster, run.signal)), ...ofWorkers.notes],
    unchecked: [
      ...unseen,
      ...(unlisted?.unchecked ?? []),
      ...ofWorkers.unchecked,
      'files, revisions, clocks and disks of the nodes',
      ...(etcd.kind === 'pods' ? [`the status of the etcd members: ${oneLine(etcd.why)}`] : []),
      'whether the API accepts writes, and whether the scheduler and the controllers do their work',
      `${POD_NETWORK_CHECK_TEXT}: only the nodes can check that`,
    ],
    fileSets,
  };
}

async function observeEtcdThroughApi(
  cluster: Cluster,
  states: readonly NodeState[],
  queryEtcd: ReaderContext['queryEtcd'],
): Promise<EtcdObservation> {
  if (!cluster.controlPlaneNodes.length) return { kind: 'none' };
  if (cluster.etcd.kind === 'external') return { kind: 'external', ...(await observeExternalEtcd(cluster, [])) };

  const answer = await queryEtcd();
  if (typeof answer !== 'string') return { kind: 'seen', view: answer, isThroughApi: true };

  const isUp = ({ pods, health }: NodeState) => pods?.get('etcd')?.ready === true && health.kubelet?.ok === true;
  return { kind: 'pods', ready: states.filter(isUp).map(({ node }) => node), why: answer };
}

/** By node: its earlier revisions that still trust a CA or key that has been removed since. */
function removedTrustOn(nodes: readonly NodeState[], { trust }: DirectoryTrust) {
  return new Map(
    nodes.filter(isReached).flatMap(({ node, contact, contents }) => {
      const revisions = revisionsWithRemovedTrust(contents, formerRevisions(contact.facts), trust);
      return revisions.length ? [[node, revisions] as const] : [];
    }),
  );
}
