import type { ApiClient } from '../../clients/api-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import { REVISIONS } from '../../machines/revisions.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { findKeyFile, parseOwnKeys } from '../../rules/own-keys.ts';
import type { ControlPlaneNodeChange, DataChange } from '../../rules/rejection.ts';
import { RUNNING_PATHS, type Running, runningBy, runningWith } from '../../rules/running.ts';
import { changesApiServerMinor } from '../../rules/versions.ts';
import { sha256 } from '../../util/sha256.ts';
import type { ClusterView, Observer } from '../control-plane/observer.ts';
import type { RolloutRequest } from '../control-plane/plan.ts';
import { unconfirmedIn } from '../plan/has-changes.ts';
import { isFirstBootUnfinished } from '../plan/order.ts';
import type { Survey } from '../survey.ts';

/**
 * Builds the `ClusterChange`: the current and the desired settings of each control-plane node, which the rules in
 * `src/rules` judge.
 */

/** A change with everything that `apply` observes, and with access to the API. */
export interface ClusterChange extends DataChange {
  readonly etcd: ClusterView['etcd'];
  readonly endpointAnswers: () => Promise<boolean>;
  /** Names of the worker nodes in the cluster file. */
  readonly workers: readonly string[];
  /** Reachable nodes that are updated, including workers. */
  readonly served: readonly string[];
  /** The desired networking in the API; undefined if no API objects are applied. */
  readonly networking: Cluster['networking'] | undefined;
  /** Undefined if no kube-apiserver is ready. */
  readonly api: () => Promise<ApiClient | undefined>;
}

/**
 * Reads the files of a control-plane node.
 * @throws BootstrapError if they cannot be read
 */
export const runningOn = async (agent: Pick<NodeAgent, 'read'>): Promise<Running> =>
  runningBy(await agent.read(RUNNING_PATHS));

/** Compares the running cluster with the desired one. A cluster that has never started has no restrictions. */
export async function clusterChange(
  request: Pick<RolloutRequest, 'nodes' | 'chosen' | (keyof RolloutRequest & keyof ClusterChange)>,
  { running, nodes: surveyedNodes, situation, view }: Survey,
  observer: Pick<Observer, 'kubelets'>,
): Promise<ClusterChange> {
  const { controlPlane, nodes: allNames, chosen, api } = request;
  const compared = controlPlane.map(
    async ({ name: node, fileSet, digest, agent }): Promise<readonly ControlPlaneNodeChange[]> => {
      const now = running.get(node);
      const facts = surveyedNodes.get(node)?.facts;
      if (!now || !facts || !chosen.has(node)) return [];

      const { current, revisions, etcdData } = facts;
      // a new machine has nothing to lose
      if (!now.processes.size && !etcdData.length) return [];

      const wantsCurrentRevision = revisions.some((each) => each.number === current && each.digest === digest);
      // `current` is the last confirmed revision, so desiring it while another one is unconfirmed means a rollback
      const isRollback = wantsCurrentRevision && unconfirmedIn(facts) !== undefined;
      // the API server has run with the files of an unconfirmed revision, so it may have written data with them
      const hasServed = facts.transaction?.state === 'placed' && view.readyApis.has(node);
      const wanted = await loadOwnKeys(runningWith(fileSet), { agent, fileSet, revisions });
      return [{ node, now, wanted, isRollback, hasServed, etcdData }];
    },
  );
  const changes = (await Promise.all(compared)).flat();

  const isNewCluster = isFirstBootUnfinished(situation);
  // the nodes whose API servers will write to etcd. Unlike `changes`, this includes new machines
  const writers = isNewCluster ? [] : controlPlane.filter(({ name }) => chosen.has(name));
  const change: ClusterChange = {
    ...request,
    controlPlane: isNewCluster ? [] : changes,
    running,
    unseen: allNames.filter((node) => !surveyedNodes.has(node)),
    etcd: view.etcd,
    kubelets: undefined,
    readyApis: view.readyApis,
    encryption: new Map(writers.map(({ name, fileSet }) => [name, runningWith(fileSet).encryption])),
    api: () => api(view),
  };

  if (!changesApiServerMinor(change)) return change;
  return { ...change, kubelets: await observer.kubelets() };
}

interface KeySource {
  readonly agent: Pick<NodeAgent, 'read'>;
  /** The files to take the EncryptionConfiguration from. If this is left out or lacks the file, the installed file is read. */
  readonly fileSet?: NodeFiles;
  /** The node's stored revisions. If the file set has only the SHA-256 of the file, its content is looked up in them. */
  readonly revisions?: NodeFacts['revisions'];
}

/**
 * Adds `ownKeys` to a configuration: the keys of an EncryptionConfiguration that the user provides, instead of bootstrap.
 * @throws BootstrapError if the node cannot be read
 */
export async function loadOwnKeys(running: Running, source: KeySource): Promise<Running> {
  const path = findKeyFile(running);
  if (path === undefined) return running;

  const content = await readKeyFile(path, source);
  return { ...running, ownKeys: content && parseOwnKeys(content) };
}

async function readKeyFile(path: string, { agent, fileSet, revisions = [] }: KeySource): Promise<Buffer | undefined> {
  const file = fileSet?.files.find((each) => each.path === path);
  if (!file) return (await agent.read([path])).get(path);
  if (!file.sha256) return file.content;

  const copies = revisions.map(({ number }) => `${REVISIONS}/${number}/files${path}`);
  const found = await agent.read([path, ...copies]);
  return [...found.values()].find((each) => sha256(each) === file.sha256);
}
