import type { ClusterObservation } from '../../src/health/checks/status/observe.ts';
import { statusOf } from '../../src/health/checks/status/status-of.ts';
import { NO_CONTAINERS } from '../../src/health/pods/containers.ts';
import type { NodeState } from '../../src/health/state/node-state.ts';
import { clusterOf, specOf } from './render-fixtures.ts';
import {
  BUNDLES,
  CRASHING,
  healthWith,
  NAMES,
  NOW,
  nodeOf,
  podsWith,
  REFUSED,
  wellCluster,
  withMember,
  withNode,
} from './status-fixtures.ts';

const cluster = clusterOf(specOf(3));
export const problemsOf = (observed: ClusterObservation) => statusOf({ ...observed, cluster }, BUNDLES, NOW).problems;
export const MIB = 1024 ** 2;
/** The records of the node script, for a file system of 100 GiB. */
export const disk = (path: string, freeMiB: number, { inodes = 900_000, writable = 'yes' } = {}) =>
  new Map([
    ['file-system', [[path, 'a', String(MIB), '102400', String(freeMiB), '1000000', String(inodes), writable]]],
  ]);

const etcdDown = withMember('cp3', { healthy: false, lag: undefined, dbSize: undefined });
export const etcdExits = (error: string, more: Partial<NodeState> = {}) =>
  withNode(
    'cp3',
    {
      pods: podsWith('etcd', CRASHING),
      health: healthWith({ 'kube-apiserver': REFUSED }),
      logs: new Map([['etcd', JSON.stringify({ level: 'fatal', msg: 'cannot start', error })]]),
      ...more,
    },
    etcdDown,
  );
export const FULL = etcdExits('no space left on device', { machine: disk('/var/lib/etcd', 0) });
export const FREED = etcdExits('no space left on device', { machine: disk('/var/lib/etcd', 50_000) });
export const FROZEN = withNode('cp3', { containers: { ...NO_CONTAINERS, frozen: new Set(['etcd']) } }, etcdDown);

const peerOf = (i: number) => [cluster.controlPlaneNodes[i]?.addresses[0] ?? '', '2380'];
export const BLOCKED = wellCluster({
  nodes: NAMES.map((name) => nodeOf(name, { machine: new Map(name === 'cp3' ? [] : [['silent', [peerOf(2)]]]) })),
  ...etcdDown,
});
