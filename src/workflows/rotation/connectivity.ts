/**
 * Verifies a phase of a CA rotation over SSH: all control-plane components must still connect to each other. servers.ts
 * opens the connections.
 */

import { bodyOf } from '../../clients/api-client.ts';
import { poll } from '../../clients/api-retry.ts';
import { watchObjects } from '../../clients/api-watch.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { firstAnswer } from '../../health/connect/node-client.ts';
import { hasValidLease, judgeKubelet } from '../../health/readiness/kubelet.ts';
import { readLeaseHolderClock } from '../../health/state/cluster-state.ts';
import { leasePath, readLease } from '../../health/state/node-objects.ts';
import { type ApiStatus, type Lease, PATHS } from '../../kubernetes/api/objects.ts';
import { currentRecord } from '../../pki/rotation/journal.ts';
import { newClusterState } from '../../session/connections.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { errorText, isTimeout } from '../../util/errors.ts';
import { known } from '../../util/fact.ts';
import { count } from '../../util/text.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import type { RotationContext } from './context.ts';
import {
  ANSWER_SECONDS,
  ConnectivityError,
  type ConnectivityInput,
  type Server,
  serversOf,
  withApiServer,
} from './servers.ts';
import { awaitPhaseChecks } from './wait.ts';

/** Waits until all components of the control plane can connect to each other. Workers are checked when they are updated. */
export async function awaitConnectivity({ run, journal, rendered, connections }: RotationContext): Promise<void> {
  const { nodeClients } = connections;
  const isControlPlane = (node: string) => run.config.cluster.controlPlaneNodes.some(({ name }) => name === node);
  const nodes = new Map([...rendered.identities.nodes].filter(([name]) => isControlPlane(name)));
  const since = Date.parse(currentRecord(journal).placed ?? '');
  const input = { nodeClients, pki: { ...rendered.identities, nodes }, since, signal: run.signal };

  const leases: LeaseMemory = new Map();
  let tried = 0;
  const listPending = async () => {
    const state = newClusterState(connections);
    const readClock = (lease: Lease | undefined) => readLeaseHolderClock(state, connections.controlPlane, lease);
    const found = await checkConnectivity({ ...input, readClock }, leases);
    tried = found.tried.length;
    return found.broken;
  };

  const servers = [...nodeClients.values()];
  const paths = servers.map(({ node }) => leasePath(node));
  const watch = watchObjects(servers, paths);
  await awaitPhaseChecks(run, (options) => poll({ ...options, pauseMs: 2000, watch }, listPending));
  run.note(`${currentRecord(journal).phase}: tested ${count(tried, 'connection')} between components: all work`);
}

/** Parallel connections for each control-plane node, all through one SSH connection. */
const CONNECTIONS_PER_NODE = 8;

/**
 * Checks once whether each server of the control plane and its clients accept each other's certificates: kube-apiservers, etcd
 * members and kubelets. Leases show that kubelets, kube-controller-manager and kube-scheduler can connect.
 * @param seen remembers the first renew time of each Lease between calls, to detect a renewal
 * @returns the names of all checked connections, and why some of them do not work
 * @throws only if interrupted
 */
export async function checkConnectivity(input: LeaseCheckInput, seen: LeaseMemory) {
  const checks = [...serversOf(input).map(authenticationCheck), ...apiServerChecks(input), ...leaseChecks(input, seen)];

  const problemOf = async ({ name, act }: ConnectivityCheck) => {
    try {
      await act();
      return [];
    } catch (error) {
      if (input.signal.aborted) throw error;
      return [`${name}: ${problemIn(error)}`];
    }
  };

  const broken = await mapConcurrent(checks, problemOf, CONNECTIONS_PER_NODE * Math.max(1, input.nodeClients.size));
  return { tried: checks.map(({ name }) => name), broken: broken.flat() };
}

interface ConnectivityCheck {
  /** `apiserver of cp1 → etcd`. */
  readonly name: string;
  /** @throws ProbeError or ConnectivityError if the connection does not work */
  readonly act: () => Promise<unknown>;
}

/** Checks that a server authenticates its client as the expected user. */
function authenticationCheck({ name, client, connect }: Server): ConnectivityCheck {
  const act = async () => {
    const user = await connect(client.pair);
    if (user === client.user) return;
    throw new ConnectivityError(user ? `is authenticated as ${user} instead of ${client.user}` : 'gets 401');
  };
  return { name: `${client.name} → ${name}`, act };
}

/** Why a connection failed, without the name of the server. */
export const problemIn = (error: unknown): string =>
  withSlowHint(isTimeout(error), error instanceof ProbeError ? error.seen : errorText(error));

/** Checks every kube-apiserver as a client of etcd and of the kubelet on its node. */
function apiServerChecks({ nodeClients, signal }: ConnectivityInput): readonly ConnectivityCheck[] {
  const options = { seconds: ANSWER_SECONDS, signal };
  return withApiServer(nodeClients).flatMap(({ node, api }): readonly ConnectivityCheck[] => {
    const kubelet = async () => {
      const path = `${PATHS.nodes.named(node.toLowerCase())}/proxy/healthz`;
      const client = await api();
      const answer = await client.request('GET', path, { ...options, fresh: true });
      if (answer.status === 200 && answer.text.trim() === 'ok') return;

      const message = bodyOf<ApiStatus>(answer)?.message;
      throw new ConnectivityError(message ? `gets ${answer.status}: ${message}` : `gets ${answer.status}`);
    };

    // a single object is always read from etcd, with quorum; /readyz of 1.36 does not check etcd
    const etcd = async () => (await api()).get(PATHS.namespaces.named('kube-system'), options);
    return [
      { name: `apiserver of ${node} → kubelet of ${node}`, act: kubelet },
      { name: `apiserver of ${node} → etcd`, act: etcd },
    ];
  });
}

interface LeaseCheckInput extends ConnectivityInput {
  /** Reads the current time on the machine that holds a Lease; undefined if that is unknown. */
  readonly readClock: (lease: Lease | undefined) => Promise<number | undefined>;
}

/** The renew time of each lease when it was first read. */
type LeaseMemory = Map<string, string>;

/**
 * Whether the kubelets and the leading kube-controller-manager and kube-scheduler renew their Leases, and whether every
 * kube-controller-manager and kube-scheduler is healthy.
 */
function leaseChecks({ nodeClients, pki, since = 0, readClock, signal }: LeaseCheckInput, seen: LeaseMemory) {
  const apiServers = withApiServer(nodeClients);
  if (!apiServers.length) return [];

  const leaseCheck = (from: string, name: string, namespace?: string): ConnectivityCheck => ({
    name: `${from} → apiserver`,
    act: async () => {
      const options = { namespace, seconds: ANSWER_SECONDS, signal };
      const found = await firstAnswer(apiServers, (api) => readLease(api, name, options));
      const renewal = found?.spec?.renewTime;
      if (!renewal) throw new ConnectivityError('has no Lease there');

      const earlierRenewal = seen.getOrInsert(from, renewal);
      // an unchanged Lease is judged by its age, which needs the clock of its holder
      const clock = earlierRenewal === renewal ? await readClock(found) : undefined;
      // `since` is when the files of the phase were installed. If that is unknown, only a renewal between two calls counts
      const maxAgeMs = Number.isNaN(since) ? Number.NEGATIVE_INFINITY : Date.now() - since;
      if (hasValidLease(judgeKubelet({ lease: known(found), earlierRenewal, clock, maxAgeMs }))) return;
      throw new ConnectivityError(`has not renewed its Lease since ${renewal}`);
    },
  });

  const componentChecks = (field: 'controllerManager' | 'scheduler', name: 'controller-manager' | 'scheduler') => {
    const running = [...nodeClients.values()].filter((nodeClient) => nodeClient.endpoints()[field] !== undefined);
    if (!running.length) return [];

    const health = running.map((nodeClient): ConnectivityCheck => {
      const act = async () => {
        const { ok, seen: problem } = await nodeClient.health(`kube-${name}`);
        if (!ok) throw new ConnectivityError(problem);
      };
      return { name: `${name} of ${nodeClient.node} → itself`, act };
    });
    return [leaseCheck(`leading ${name}`, `kube-${name}`, 'kube-system'), ...health];
  };

  return [
    ...[...pki.nodes.keys()].map((node) => leaseCheck(`kubelet of ${node}`, node)),
    ...componentChecks('controllerManager', 'controller-manager'),
    ...componentChecks('scheduler', 'scheduler'),
  ];
}
