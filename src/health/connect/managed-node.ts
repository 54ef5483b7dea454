/** The types through which health checks and rollouts use a node. `session/connections.ts` creates their values. */

import type { ClusterNode } from '../../config/cluster.ts';
import type { HostPort } from '../../kubernetes/values/addresses.ts';
import type { FactsRequest, NodeAgent } from '../../machines/agent.ts';
import type { FirewallSources } from '../../machines/firewall-sources.ts';
import type { Firewalld } from '../../machines/firewalld.ts';
import type { Records } from '../../machines/node-script.ts';
import type { MachinePackages, MachineUpdates } from '../../machines/packages.ts';
import type { MachineReport, PreflightQuestions } from '../../machines/preflight.ts';
import type { ProbeResult, ProbeTarget } from '../../machines/probe.ts';
import type { Transport } from '../../machines/transport.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { MANIFESTS } from '../../render/layout.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { mapInOrderOf } from '../../util/order.ts';
import type { Health } from '../components/component-health.ts';

/** A node that is checked or changed: its desired files and the connections to it. */
export interface ManagedNode {
  /** As in the cluster file. */
  readonly name: string;
  /** The name of its Node in the API, which is in lower case. */
  readonly nodeName: string;
  readonly node: ClusterNode;
  readonly fileSet: NodeFiles;
  readonly digest: string;
  /** In a rollback: the files of `fileSet` that are installed already, and differ from those of the stored revision. */
  readonly keptPaths?: readonly string[];
  /** The user may have copied the desired files, but not restarted the kubelet. */
  readonly mayHaveUnreadFiles?: boolean;
  readonly agent: NodeAgent;
  /** Undefined without spec.packages and spec.bundle: then bootstrap installs no kubelet or container runtime. */
  readonly packages?: MachinePackages | undefined;
  /** Undefined without spec.packages.openFirewalld. */
  readonly firewalld?: Firewalld | undefined;
  /** Undefined if bootstrap restricts no firewall, and has not done so before. */
  readonly firewallSources?: FirewallSources | undefined;
  readonly updates: MachineUpdates;
  /** Inspects the machine before it becomes a node. */
  readonly inspect: (questions: PreflightQuestions) => Promise<MachineReport>;
  /** Inspects the machine of a running cluster; see `recheckMachine`. */
  readonly recheck: (verb: 'recheck' | 'diagnose', questions: PreflightQuestions) => Promise<Records>;
  /** The health of its kubelet, at this loopback port. Never throws. */
  readonly kubeletHealth: (port: number) => Promise<Health>;
  readonly monitor: Transport['monitor'];
  /** Connects from the node to these targets; see `probeFrom`. */
  readonly probe: (
    targets: readonly ProbeTarget[],
    pods: readonly string[],
  ) => Promise<readonly ProbeResult[] | undefined>;
}

export interface WorkerNode extends ManagedNode {
  /** Connects from the node to an API server; returns the error if that fails. */
  readonly reachesApi: (place: HostPort) => Promise<string | undefined>;
}

export function factsRequest({ fileSet, node }: Pick<ManagedNode, 'fileSet' | 'node'>): FactsRequest {
  return { paths: fileSet.files.map(({ path }) => path), etcdDataDir: node.etcd.dataDir, manifestsDir: MANIFESTS };
}

/**
 * Reads several nodes in parallel.
 * @returns the results in the order of the nodes, and the nodes that are unreachable
 */
export async function readReachable<N extends Pick<ManagedNode, 'agent'>, T>(
  nodes: readonly N[],
  read: (node: N) => Promise<T>,
): Promise<{ readonly found: readonly T[]; readonly unreachable: ReadonlyMap<string, BootstrapError> }> {
  const unreachable = new Map<string, BootstrapError>();
  const readIfReachable = async (node: N): Promise<readonly T[]> => {
    try {
      return [await read(node)];
    } catch (error) {
      if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
      unreachable.set(node.agent.node, error);
      return [];
    }
  };

  const found = (await mapConcurrent(nodes, readIfReachable, MACHINES_AT_ONCE)).flat(1) as readonly T[];
  const names = nodes.map(({ agent }) => agent.node);
  return { found, unreachable: mapInOrderOf(names, unreachable) };
}

export const ETCD_MANIFEST = `${MANIFESTS}/etcd.yaml`;
