/** Reads the facts from a running cluster that decide which upgrade notes of a Kubernetes version apply to it. */

import type { ReadingApi } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { namespaceOf, PATHS, type Pod } from '../../kubernetes/api/objects.ts';
import type { Evidence, EvidenceKind } from '../../rules/upgrade-notes.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { listNodes } from '../state/node-objects.ts';

/** The machines that a command has inspected. */
interface InspectedMachines {
  /** The keywords of templates/node/preflight.sh, by the name of the Node. */
  readonly reports: ReadonlyMap<string, { has: (keyword: string) => boolean }>;
  /** The static pods that bootstrap does not manage, by the name of the Node. */
  readonly otherManifests: ReadonlyMap<string, readonly string[]>;
}

interface Sources {
  readonly api: ReadingApi | undefined;
  /** Undefined without SSH. */
  readonly inspect?: () => Promise<InspectedMachines>;
}

/** Returns the names of what it finds; undefined if that is unknown. */
type Reader = (sources: Sources) => Promise<readonly string[] | undefined>;

const inApi =
  (read: (api: ReadingApi) => Promise<readonly string[]>): Reader =>
  async ({ api }) =>
    api && read(api);

/**
 * A reader for facts about machines. If it finds nothing, the result is unknown unless all Nodes were inspected, also those of
 * pools.
 */
const onMachines =
  (find: (machines: InspectedMachines) => readonly string[]): Reader =>
  async ({ api, inspect }) => {
    if (!inspect) return undefined;

    const machines = await inspect();
    const found = find(machines);
    if (found.length) return found;

    const nodes = api && (await listNodes(api, { metadataOnly: true }));
    return nodes?.every((node) => machines.reports.has(nameOf(node))) ? [] : undefined;
  };

const reporting = (keyword: string) =>
  onMachines(({ reports }) => [...reports].filter(([, report]) => report.has(keyword)).map(([node]) => node));

/** kube-apiserver's own access to the kubelets. */
const API_SERVER_BINDING = 'kubeadm:apiserver-kubelet-client';

/**
 * A reader for the ClusterRoleBindings to roles that explicitly grant a matching resource or URL. Roles with wildcards do not
 * count, and the default bindings of Kubernetes and kubeadm are left out.
 */
const bindingsTo = (field: 'resources' | 'nonResourceURLs', granted: RegExp) =>
  inApi(async (api) => {
    const [roles, bindings] = await Promise.all([
      api.list(PATHS.clusterRoles.all),
      api.list(PATHS.clusterRoleBindings.all),
    ]);
    const grants = (rule: Json) => listAt(rule, field).some((each) => granted.test(String(each)));
    const names = new Set(roles.filter((role) => listAt(role, 'rules').some(grants)).map(nameOf));
    return bindings
      .filter(({ roleRef, subjects }) => names.has(roleRef?.name ?? '') && subjects?.length)
      .filter(({ metadata }) => metadata?.labels?.['kubernetes.io/bootstrapping'] === undefined)
      .map(nameOf)
      .filter((name) => name !== API_SERVER_BINDING);
  });

const podsThat = (fieldSelector: string, matches: (pod: Pod) => boolean) =>
  inApi(async (api) => {
    const pods = await api.list(PATHS.pods.all, { query: { fieldSelector } });
    return pods.filter(matches).map((pod) => `${namespaceOf(pod)}/${nameOf(pod)}`);
  });

const readsEnvFile = (pod: Pod) =>
  ['initContainers', 'containers']
    .flatMap((field) => listAt(pod, 'spec', field))
    .some((container) => listAt(container, 'env').some((variable) => below(variable, 'valueFrom', 'fileKeyRef')));

async function listDraDrivers(api: ReadingApi): Promise<readonly string[]> {
  const group = '/apis/resource.k8s.io';
  const version = textAt(await api.get(group), 'preferredVersion', 'version');
  const slices = version ? await api.list(`${group}/${version}/resourceslices`) : [];
  return [...new Set(slices.map((slice) => textAt(slice, 'spec', 'driver')))];
}

const READERS: Readonly<Record<EvidenceKind, Reader>> = {
  cgroupV1: reporting('cgroup-v1'),
  selinux: reporting('selinux-enabled'),
  lastSubordinateId: reporting('last-subordinate-id'),
  otherManifests: onMachines(({ otherManifests }) =>
    [...otherManifests].flatMap(([node, paths]) => paths.map((path) => `${path} on ${node}`)),
  ),
  metricsReaders: bindingsTo('nonResourceURLs', /^\/metrics\*?$/),
  logReaders: bindingsTo('resources', /^nodes\/(?:logs?|proxy)$/),
  draDrivers: inApi(listDraDrivers),
  flexVolumes: inApi(async (api) =>
    (await api.list(PATHS.persistentVolumes.all)).filter(({ spec }) => spec?.flexVolume).map(nameOf),
  ),
  pendingUserNamespaces: podsThat('status.phase=Pending', ({ spec }) => spec?.hostUsers === false && !!spec.nodeName),
  envFiles: podsThat('status.phase!=Succeeded,status.phase!=Failed', readsEnvFile),
  windowsNodes: inApi(async (api) => {
    const query = { labelSelector: 'kubernetes.io/os=windows' };
    return (await listNodes(api, { query, metadataOnly: true })).map(nameOf);
  }),
};

/** Reads what these upgrade notes depend on. A kind that cannot be read stays unknown, and stops no upgrade. */
export async function readEvidence(kinds: readonly EvidenceKind[], sources: Sources): Promise<Evidence> {
  const read = async (kind: EvidenceKind) => [kind, await READERS[kind](sources).catch(ignoreProbeError)] as const;
  return Object.fromEntries(await Promise.all([...new Set(kinds)].map(read)));
}
