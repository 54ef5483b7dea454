import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Cluster } from '../../src/config/cluster.ts';
import type { RestartedProcess } from '../../src/config/fields.ts';
import { loadCluster } from '../../src/config/load.ts';
import type { Segment } from '../../src/config/tree.ts';
import type { NodeFiles } from '../../src/node-files/node-files.ts';
import type { EnsuredPki } from '../../src/pki/ensure.ts';
import { type PkiInventory, pkiInventory } from '../../src/pki/inventory.ts';
import type { Pki } from '../../src/pki/pki.ts';
import { ensureEncryption } from '../../src/pki/secrets/encryption.ts';
import { inMemory, openPkiStore, type PkiStore } from '../../src/pki/store.ts';
import { clusterObjects } from '../../src/render/cluster/cluster-objects.ts';
import { type ClusterObject, objectName } from '../../src/render/cluster/object.ts';
import { renderCluster } from '../../src/render/render.ts';
import { restartsRuntime } from '../../src/rollout/plan/has-changes.ts';
import { below, type Json } from '../../src/util/json.ts';
import { BESIDE, type Block } from './field-samples.ts';
import { ensure } from './pki-tools.ts';
import { bareNode, nodeWith, planned } from './plan-fixtures.ts';
import { contextFor } from './render-fixtures.ts';

const PROFILES = fileURLToPath(new URL('../../profiles', import.meta.url));

/** Everything that is derived from a cluster file. */
export interface State {
  readonly cluster: Cluster;
  readonly fileSets: readonly NodeFiles[];
  readonly objects: readonly ClusterObject[];
}

/** The current and the changed cluster. */
export interface States {
  readonly document: Block;
  readonly first: State;
  /** Renders a changed cluster file, without keeping the result. */
  readonly next: (document: Json) => Promise<State>;
  readonly end: () => void;
}

/** Creates a cluster with this spec in its own directory, including certificates. */
export async function startStates(spec: Block): Promise<States> {
  const document: Block = { apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', metadata: { name: 'prod' }, spec };
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-changes-'));
  for (const [name, text] of Object.entries(BESIDE)) writeFileSync(join(dir, name), text);
  const made = new Map<string, Promise<EnsuredPki>>();
  const pkiFor = async (inventory: PkiInventory, store: PkiStore): Promise<Pki> => {
    const key = JSON.stringify(inventory);
    const pki = made.get(key) ?? ensure(inventory, dir, {}, store);
    made.set(key, pki);
    return (await pki).pki;
  };
  const make = async (of: Json, store: PkiStore): Promise<State> => {
    const { cluster } = loadCluster({
      file: join(dir, 'cluster.yaml'),
      shown: 'cluster.yaml',
      text: JSON.stringify(of),
      profileFolders: [{ path: PROFILES, shown: 'profiles' }],
    });
    const context = await contextFor(cluster);
    const encryption = await ensureEncryption(cluster.encryption, undefined, store, randomBytes);
    const pki = { ...(await pkiFor(pkiInventory(cluster), store)), encryption };
    const { objects } = clusterObjects(cluster, pki, context);
    return { cluster, fileSets: renderCluster(cluster, pki, context).fileSets, objects };
  };
  return {
    document,
    first: await make(document, openPkiStore(dir)),
    next: (other) => make(other, inMemory(openPkiStore(dir))),
    end: () => rmSync(dir, { recursive: true, force: true }),
  };
}

const COMPONENTS: readonly string[] = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
const BALANCERS: readonly string[] = ['kube-vip', 'haproxy', 'keepalived'];
const processOf = (pod: string): RestartedProcess => {
  if (BALANCERS.includes(pod)) return 'load balancer';
  return COMPONENTS.includes(pod) ? (pod as RestartedProcess) : 'static pods';
};
const WORKLOADS = new Map<string, RestartedProcess>([
  ['Deployment kube-system/coredns', 'CoreDNS'],
  ['DaemonSet kube-system/kube-proxy', 'kube-proxy'],
]);

/** The processes that a change restarts on any node. */
export function restartsBetween(before: State, after: State): ReadonlySet<RestartedProcess> {
  const found = new Set<RestartedProcess>();
  for (const fileSet of after.fileSets) {
    const had = before.fileSets.find(({ node }) => node === fileSet.node);
    const { pods, kubelet, changes } = planned(fileSet, had ? nodeWith(had) : bareNode());
    if (restartsRuntime({ changes })) found.add('containerd');
    if (kubelet !== 'none') found.add('kubelet');
    for (const { pod } of pods) found.add(processOf(pod));
  }
  for (const object of after.objects) {
    const process = WORKLOADS.get(objectName(object));
    const had = before.objects.find((other) => objectName(other) === objectName(object));
    const template = (of: ClusterObject | undefined) => JSON.stringify(below(of?.data, 'spec', 'template'));
    if (process && had && template(had) !== template(object)) found.add(process);
  }
  return found;
}

/** A copy of the document with a different value at this path. */
export function changed(document: Json, [step, ...rest]: readonly Segment[], value: Json): Json {
  if (step === undefined) return value;
  if (Array.isArray(document)) return document.map((item: Json, i) => (i === step ? changed(item, rest, value) : item));
  const map = document as { readonly [key: string]: Json };
  return { ...map, [step]: changed(map[step] ?? {}, rest, value) };
}
