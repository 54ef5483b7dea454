import type { ApiClient } from '../../src/clients/api-client.ts';
import type { EtcdMemberView } from '../../src/health/etcd/quorum.ts';
import { etcdSetting } from '../../src/render/manifests/process.ts';
import type { ClusterChange } from '../../src/rollout/evidence/cluster-change.ts';
import { type ObjectReader, readNetwork } from '../../src/rollout/evidence/network-objects.ts';
import type { Networking } from '../../src/rules/network.ts';
import { findRejections } from '../../src/rules/rules.ts';
import { runningWith } from '../../src/rules/running.ts';
import type { JsonMap } from '../../src/util/json.ts';
import type { State } from '../support/field-changes.ts';

/** The input of the rules for a change of a healthy cluster. */
export function changeBetween(before: State, after: State): ClusterChange {
  const names = new Set(before.cluster.controlPlaneNodes.map(({ name }) => name));
  const runs = (node: string) => {
    const fileSet = before.fileSets.find((each) => each.node === node);
    return fileSet && names.has(node) ? runningWith(fileSet) : undefined;
  };
  const members = [...names].flatMap((node): readonly EtcdMemberView[] => {
    const etcd = runs(node)?.processes.get('etcd');
    const setting = (name: string) => (etcd && etcdSetting(etcd, name)) ?? '';
    const peerUrls = [setting('initial-advertise-peer-urls')];
    return etcd ? [{ ...MEMBER, name: setting('name'), endpointNode: node, peerUrls }] : [];
  });
  // a machine is identified by its position in the file, even if its name changes
  const controlPlane = after.cluster.controlPlaneNodes.flatMap(({ name: node, index }) => {
    const now = runs(before.cluster.controlPlaneNodes.find((each) => each.index === index)?.name ?? '');
    const fileSet = after.fileSets.find((each) => each.node === node);
    return now && fileSet ? [{ node, now, wanted: runningWith(fileSet), etcdData: [], isRollback: false }] : [];
  });
  const etcd = {
    answering: names,
    healthy: names,
    dead: new Set<string>(),
    leader: 'cp1',
    members,
    versions: new Map<string, string>(),
    worksAs: undefined,
    mayNotLose: () => [],
    mayNotAdd: () => [],
    mayNotRemove: () => [],
  };
  return {
    controlPlane,
    running: new Map(controlPlane.map(({ node, now }) => [node, now])),
    unseen: [],
    kubelets: undefined,
    readyApis: names,
    etcd,
    workers: after.cluster.workers.map(({ name }) => name),
    served: [...after.cluster.controlPlaneNodes, ...after.cluster.workers].map(({ name }) => name),
    networking: after.cluster.networking,
    encryption: new Map(controlPlane.map(({ node, wanted }) => [node, wanted.encryption])),
    retired: new Set(),
    isStored: async () => true,
    endpointAnswers: async () => after.cluster.endpoint !== undefined,
    api: async () => apiOf(before),
  };
}

const MEMBER: EtcdMemberView = {
  name: '',
  id: '17',
  voter: true,
  learner: false,
  healthy: true,
  leader: false,
  out: false,
  lag: 0,
  dbSize: undefined,
  dbSizeInUse: undefined,
  dbSizeQuota: undefined,
  version: '3.6.8',
  storageVersion: undefined,
  isDowngrading: false,
  alarms: [],
  endpointNode: undefined,
  problem: undefined,
  peerUrls: [],
  clientUrls: [],
};

/** An API with the objects that Kubernetes has created for this cluster file. */
export function apiOf({ objects }: State, pods: readonly string[] = []): ApiClient {
  const service = { spec: { clusterIP: '10.96.0.1' } };
  const nodes: readonly JsonMap[] = [{ metadata: { name: 'w1' }, spec: { podCIDRs: ['10.244.3.0/24'] } }];
  const find = (path: string): JsonMap | undefined =>
    path.endsWith('/services/kubernetes')
      ? service
      : objects.find((object) => object.kind === 'ConfigMap' && path.endsWith(`/configmaps/${object.name}`))?.data;
  const request = async (_: string, path: string) => {
    const body = find(path);
    return { status: body ? 200 : 404, body, text: '' };
  };
  const list = async (path: string) =>
    path.endsWith('/pods') ? pods.map((name): JsonMap => ({ metadata: { name } })) : nodes;
  return { what: 'the apiserver', request, list } as unknown as ApiClient;
}

/** The verdict of `apply --objects` on this networking. */
export const networkRejections = async (api: ObjectReader, networking: Networking) =>
  findRejections('apply', { network: await readNetwork(api, networking) });
