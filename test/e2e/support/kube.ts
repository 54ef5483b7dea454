import { join } from 'node:path';
import { NODE_ADDRESSES, type NodeName } from './cluster.ts';
import { CLUSTER, KUBE_BIN } from './places.ts';
import { admin, inHost } from './rig.ts';

export const kubectl = (...args: readonly string[]): Promise<string> =>
  admin(join(KUBE_BIN, 'kubectl'), '--kubeconfig', join(CLUSTER, 'admin.conf'), ...args);

export const kubeJson = async (...args: readonly string[]) => JSON.parse(await kubectl(...args, '-o', 'json'));

/** A static pod as reported by the API. */
export interface StaticPod {
  readonly name: string;
  readonly node: string;
  readonly uid: string;
  /** Container ID, which changes with each restart. */
  readonly container: string;
  readonly restarts: number;
  /** The times when its container started and when it became ready, in ISO 8601 with whole seconds. */
  readonly started: string;
  readonly ready: string | undefined;
}

/** Returns the mirror pods of the control plane, by name. */
export async function staticPods(): Promise<readonly StaticPod[]> {
  const { items } = await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'tier=control-plane');
  return items
    .map((pod: KubePod): StaticPod => {
      const status = pod.status.containerStatuses?.[0];
      const ready = pod.status.conditions?.find(({ type }) => type === 'Ready');
      return {
        name: pod.metadata.name,
        node: pod.spec.nodeName,
        uid: pod.metadata.uid,
        container: status?.containerID ?? '',
        restarts: status?.restartCount ?? 0,
        started: status?.state.running?.startedAt ?? '',
        ready: ready?.status === 'True' ? ready.lastTransitionTime : undefined,
      };
    })
    .sort((a: StaticPod, b: StaticPod) => (a.name < b.name ? -1 : 1));
}

interface KubePod {
  readonly metadata: { readonly name: string; readonly uid: string };
  readonly spec: { readonly nodeName: string };
  readonly status: {
    readonly containerStatuses?: readonly {
      readonly containerID?: string;
      readonly restartCount: number;
      readonly state: { readonly running?: { readonly startedAt: string } };
    }[];
    readonly conditions?: readonly {
      readonly type: string;
      readonly status: string;
      readonly lastTransitionTime: string;
    }[];
  };
}

const PKI = '/etc/kubernetes/pki/etcd';
/** The command on a control-plane node, also of kubeadm, which has no ca-bundle.crt. */
export const ETCDCTL = `etcdctl --cacert=$(ls ${PKI}/ca*.crt | head -n 1) --cert=${PKI}/healthcheck-client.crt --key=${PKI}/healthcheck-client.key`;

/** Returns the leader and the number of healthy members according to etcdctl. */
export async function etcdMembers(): Promise<{ readonly leader: string | undefined; readonly healthy: number }> {
  const urls = Object.entries(NODE_ADDRESSES).map(([name, address]) => ({ name, url: `https://${address}:2379` }));
  const text = await inHost(
    'cp1',
    `${ETCDCTL} --endpoints=${urls.map(({ url }) => url).join(',')} endpoint status -w json`,
  );
  const all: readonly EtcdctlStatus[] = JSON.parse(text);
  const leads = all.find(({ Status }) => Status.leader === Status.header.member_id);
  return {
    leader: urls.find(({ url }) => url === leads?.Endpoint)?.name,
    healthy: all.filter(({ Status }) => Status.leader && !Status.errors?.length).length,
  };
}

interface EtcdctlStatus {
  readonly Endpoint: string;
  readonly Status: {
    readonly header: { readonly member_id: number };
    readonly leader: number;
    readonly errors?: readonly string[];
  };
}

/** Returns the SHA-256 of each control-plane file on a node, by path. */
export async function filesOn(node: NodeName): Promise<ReadonlyMap<string, string>> {
  const text = await inHost(
    node,
    'find /etc/kubernetes /etc/systemd/system/kubelet.service.d /var/lib/kubelet/config.yaml -type f -exec sha256sum {} +',
  );
  return new Map(
    text
      .trim()
      .split('\n')
      .map((line) => [line.slice(66), line.slice(0, 64)] as const),
  );
}
