import { UNSTATED_VERSION } from '../../src/kubernetes/versions/version.ts';

/**
 * A cluster file with only the protections that this spec sets, for tests about other things. Unlike bootstrap/v1alpha1, it can create a
 * cluster.
 */
export function withoutProtections(given: object, head: object = {}) {
  const { nodes, ...spec }: Record<string, object | undefined> = { ...given };
  const etcd = { backup: null, ...spec['etcd'] };
  return {
    apiVersion: 'bootstrap/v1beta1',
    kind: 'Cluster',
    ...head,
    spec: {
      kubernetesVersion: UNSTATED_VERSION,
      podSecurity: null,
      encryption: null,
      ...spec,
      etcd: etcd.backup ? { ...etcd, backup: { schedule: 'daily', ...(etcd.backup as object) } } : etcd,
      networking: { networkPolicy: false, blockMetadata: false, firewallSources: null, ...spec['networking'] },
      pki: { extendOnNodes: false, ...spec['pki'] },
      // last, where commands and tests append to it
      nodes,
    },
  };
}
