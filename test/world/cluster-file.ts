import { stringify } from 'yaml';
import type { Sshd } from '../support/sshd.ts';
import { withoutProtections } from '../support/without-protections.ts';
import { isMap, type Json, type JsonMap } from './json.ts';

/** The ports of one node; all nodes have the address 127.0.0.1. */
export interface NodePorts {
  readonly apiServer: number;
  readonly controllerManager: number;
  readonly scheduler: number;
  readonly etcdClient: number;
  readonly etcdPeer: number;
  readonly etcdMetrics: number;
  readonly kubeletHealth: number;
  readonly kubelet: number;
}

export const PORTS_PER_NODE = 8;

export const nodePorts = (ports: readonly number[]): NodePorts => {
  const [apiServer = 0, controllerManager = 0, scheduler = 0, ...others] = ports;
  const [etcdClient = 0, etcdPeer = 0, etcdMetrics = 0, kubeletHealth = 0, kubelet = 0] = others;
  return { apiServer, controllerManager, scheduler, etcdClient, etcdPeer, etcdMetrics, kubeletHealth, kubelet };
};

export interface FileNode {
  readonly name: string;
  readonly address: string;
  readonly ports: NodePorts;
  readonly sshd: Pick<Sshd, 'host' | 'port' | 'user' | 'identityFile' | 'configFile'>;
}

export interface FileHost extends Pick<FileNode, 'name' | 'address' | 'sshd'> {
  readonly health: number;
  readonly kubelet: number;
}

/** The entry of a worker. */
export const hostEntry = ({ name, address, sshd, health, kubelet }: FileHost): JsonMap => ({
  name,
  role: 'worker',
  addresses: [address],
  ssh: sshOf(sshd),
  kubelet: { config: { address: '127.0.0.1', healthzPort: health, port: kubelet } },
});

const sshOf = ({ host, port, user, identityFile, configFile }: FileNode['sshd']): JsonMap => ({
  host,
  port,
  user,
  identityFile,
  configFile,
});

/**
 * A cluster file for the world. Node addresses are unused ones, because the product rejects loopback addresses, and every component
 * that listens or is accessed by other nodes has its own port on 127.0.0.1.
 * @param version the Kubernetes version
 * @param spec merged into the spec; `nodes` is a map by name, with null to remove a node
 * @param fileOf turns the complete spec into the document
 */
export function clusterFile(
  all: readonly FileNode[],
  endpointPort: number,
  spec: JsonMap,
  version = 'v1.36.2',
  hosts: readonly FileHost[] = [],
  fileOf: (spec: object) => object = withoutProtections,
): string {
  const { nodes: perNode = {}, ...rest } = spec;
  const nodes = all.filter(({ name }) => !isMap(perNode) || perNode[name] !== null);
  const local = (port: number) => `https://127.0.0.1:${port}`;
  const standard: JsonMap = {
    profiles: nodes.length > 1 ? ['ha'] : ['single'],
    kubernetesVersion: version,
    controlPlaneEndpoint: `localhost:${endpointPort}`,
    apiServer: { certSANs: ['127.0.0.1'], extraArgs: { 'bind-address': '127.0.0.1' } },
    etcd: {
      local: {
        extraArgs: { 'initial-cluster': nodes.map(({ name, ports }) => `${name}=${local(ports.etcdPeer)}`).join() },
      },
    },
  };
  const entries = nodes.map(({ name, address, ports, sshd }) =>
    laidOver(
      {
        name,
        addresses: [address],
        ssh: sshOf(sshd),
        apiServer: { bindPort: ports.apiServer },
        controllerManager: { extraArgs: { 'secure-port': ports.controllerManager } },
        scheduler: { extraArgs: { 'secure-port': ports.scheduler } },
        kubelet: { config: { healthzPort: ports.kubeletHealth, port: ports.kubelet } },
        etcd: {
          local: {
            extraArgs: {
              'listen-client-urls': local(ports.etcdClient),
              'advertise-client-urls': local(ports.etcdClient),
              'listen-peer-urls': local(ports.etcdPeer),
              'initial-advertise-peer-urls': local(ports.etcdPeer),
              'listen-metrics-urls': `http://127.0.0.1:${ports.etcdMetrics}`,
            },
          },
        },
      },
      isMap(perNode) ? (perNode[name] ?? {}) : {},
    ),
  );
  return stringify(fileOf({ ...(laidOver(standard, rest) as JsonMap), nodes: [...entries, ...hosts.map(hostEntry)] }));
}

/** Merges maps; null is kept, because it has a meaning in a cluster file. */
function laidOver(below: Json | undefined, above: Json): Json {
  if (!isMap(above) || !isMap(below)) return above;
  const keys = new Set([...Object.keys(below), ...Object.keys(above)]);
  return Object.fromEntries(
    [...keys].map((key) => [key, key in above ? laidOver(below[key], above[key] ?? null) : (below[key] ?? null)]),
  );
}
