/**
 * Reads a running cluster for `init --from-cluster`. This file reads the API; read-kubeadm-nodes.ts reads the machines.
 */

import { existsSync } from 'node:fs';
import { type ApiClient, openApi } from '../../clients/api-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { allNodes } from '../../config/cluster.ts';
import type { Source } from '../../config/from-kubeadm/config-maps.ts';
import { convertKubeadm, type KubeadmInput } from '../../config/from-kubeadm/convert.ts';
import type { KubeadmOptions } from '../../config/from-kubeadm/documents.ts';
import { clusterFileError } from '../../config/load.ts';
import { readTextFile } from '../../config/read/read-file.ts';
import { readKubeconfig, unusedProxy } from '../../directory/kubeconfig.ts';
import { loadUnchecked } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { readApiRecord } from '../../health/state/generations.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf, parseManifest } from '../../kubernetes/api/manifest.ts';
import { type Node, nodeAddresses, nodeNameOf, PATHS, type Pod } from '../../kubernetes/api/objects.ts';
import { TEMPORARY_TAINT } from '../../kubernetes/api/schedulable.ts';
import { familyOf, isAddress, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import { openAgent } from '../../machines/open-agent.ts';
import { CONTROL_PLANE_LABEL } from '../../render/cluster/object.ts';
import { openTransports } from '../../session/connections.ts';
import { readPkiOnNodes } from '../../session/read-managed-nodes.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Json, sameJson } from '../../util/json.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { restoreFilesFromSecret } from '../apply/finish/stored-directory.ts';
import { readControlPlane } from './read-kubeadm-nodes.ts';

/**
 * Reads something from the API of a cluster.
 * @param kubeconfig its path
 */
function queryCluster<T>(
  run: Run,
  workspace: Workspace,
  kubeconfig: string,
  ask: (api: ApiClient) => Promise<T>,
): Promise<T> {
  const { server, ...access } = readKubeconfig(kubeconfig, workspace.show(kubeconfig));
  const api = openApi({ ...access, what: `the API at ${server}` });
  return run.step(`asking ${api.what}`, () => ask(api)).finally(() => api.close());
}

/**
 * Reads a cluster whose cluster directory is lost: the existing cluster file or the one in the API, and the certificates and keys on
 * the nodes. Restores missing files that the cluster file uses.
 * @returns undefined if no cluster file exists, or if bootstrap does not manage the nodes
 */
export async function readManagedCluster(
  run: Run,
  workspace: Workspace,
  kubeconfig: string,
  { sets, dryRun }: { readonly sets: readonly string[]; readonly dryRun: boolean },
) {
  const shown = workspace.show(workspace.clusterFile);
  const localText = existsSync(workspace.clusterFile) ? readTextFile(workspace.clusterFile, shown) : undefined;

  const readFromApi = async () => {
    const proxy = unusedProxy(readKubeconfig(kubeconfig, workspace.show(kubeconfig)).reach.host);
    if (proxy) run.warn(proxy);
    return queryCluster(run, workspace, kubeconfig, async (api) => ({
      ...(await restoreFilesFromSecret(api, workspace, { dryRun })),
      generations: (await readApiRecord(api)).generations,
    }));
  };

  const fromApi = await readFromApi().catch((error: unknown) => {
    // with a cluster file, the API is optional: the keys are on the nodes
    if (localText === undefined || !(error instanceof BootstrapError || error instanceof ProbeError)) throw error;
    run.warn(`${shown} was not compared with the last applied one: ${error.message}`, withSlowHint(error.timedOut));
    return { text: undefined, written: [], generations: [] };
  });
  const { text: applied, written, generations } = fromApi;

  const text = localText ?? applied;
  if (text === undefined) return undefined;
  if (applied !== undefined && !sameJson(parseManifest(text), parseManifest(applied)))
    run.warn(`${shown} differs from the last applied one`, `${suggest('bootstrap plan')} shows the effects`);

  const { cluster } = await loadUnchecked(workspace, { set: sets }, { text });
  const machines = new Set(allNodes(cluster).map(({ name }) => name));
  const needed = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  await using connected = await openTransports(run, { cluster, machines, needed });
  const { transports, unreachable } = connected;
  const reached = [...transports.values()].filter(({ node }) => !unreachable.has(node));
  const agents = reached.map((each) => openAgent(each, { packageDir: workspace.packageDir, signal: run.signal }));
  const found = await run.step('reading certificates and keys from the nodes', () =>
    readPkiOnNodes(cluster, agents, generations),
  );
  if (found) return { ...found, text };

  // kubeadm manages the cluster again, so the files that were restored from the API are out of date
  await removeFiles(written);
  return undefined;
}

/**
 * Reads a running kubeadm cluster: its API, then its control-plane nodes.
 * @param kubeconfig its path
 */
export async function readKubeadmCluster(run: Run, workspace: Workspace, kubeconfig: string, options: KubeadmOptions) {
  const found = await queryCluster(run, workspace, kubeconfig, readKubeadmObjects);
  const { cluster: clusterConfig, others } = found;
  const { server } = readKubeconfig(kubeconfig, workspace.show(kubeconfig));
  const madeBy = `${suggest('bootstrap init --from-cluster')} from ${server}`;
  const input: KubeadmInput = { ...options, ...clusterConfig, others, madeBy };
  const { text, diagnostics } = convertKubeadm(input);
  if (diagnostics.length) throw clusterFileError(clusterConfig.file, diagnostics);

  // This first conversion is needed to connect to the nodes. It is checked only after the second one has added their settings.
  const config = await loadUnchecked(workspace, { set: [], profile: [] }, { text });
  const nodes = await readControlPlane(run, workspace, config, found.kubelet, found.generations);
  const conversion = convertKubeadm({ ...input, running: nodes.running });
  return { ...nodes, source: clusterConfig.file, conversion, workers: found.workers };
}

/** Annotations in which kubeadm stores the settings of a node (cmd/kubeadm/app/constants). */
const SOCKET = 'kubeadm.alpha.kubernetes.io/cri-socket';
const ADVERTISED = 'kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint';

/**
 * Reads kubeadm's ConfigMaps and the Nodes from the API without changing anything.
 * @throws BootstrapError `refused` if the cluster was not created by kubeadm; otherwise like the client
 */
async function readKubeadmObjects(api: ApiClient) {
  const configMap = async (name: string, key: string): Promise<Source> => ({
    file: `ConfigMap kube-system/${name}`,
    text: (await api.get(PATHS.configMaps.named('kube-system', name)))?.data?.[key] ?? '',
  });
  const [cluster, kubelet, proxyConfig, nodes, apiServers, kubeProxy, coreDns] = await Promise.all([
    configMap('kubeadm-config', 'ClusterConfiguration'),
    configMap('kubelet-config', 'kubelet'),
    configMap('kube-proxy', 'config.conf'),
    listNodes(api),
    api.list(PATHS.pods.in('kube-system'), { query: { labelSelector: 'component=kube-apiserver' } }),
    api.get(PATHS.daemonSets.named('kube-system', 'kube-proxy')),
    api.get(PATHS.deployments.named('kube-system', 'coredns')),
  ]);
  if (!cluster.text) {
    const message = `${api.what}: this cluster was not created by kubeadm: it has no ${cluster.file}`;
    const hint = `write its cluster file by hand, and import its PKI with ${suggest('bootstrap init --pki DIR')}`;
    throw new BootstrapError('refused', message, { hint });
  }

  const skipPhases: string[] = [];
  if (!kubeProxy) skipPhases.push('addon/kube-proxy');
  if (!coreDns) skipPhases.push('addon/coredns');

  const isControlPlane = (node: Node) => Object.hasOwn(node.metadata?.labels ?? {}, CONTROL_PLANE_LABEL);
  const nodeDocuments = nodes.filter(isControlPlane).map((node, i): Source => {
    const server = apiServers.find((pod) => nodeNameOf(pod) === nameOf(node));
    // cluster-wide settings are only in the first document
    return { file: `Node ${nameOf(node)}`, text: nodeDocument(node, server, i === 0 ? skipPhases : undefined) };
  });
  const componentConfigs = kubeProxy ? [kubelet, proxyConfig] : [kubelet];

  return {
    cluster,
    /** The other documents of kubeadm's configuration. */
    others: [...nodeDocuments, ...componentConfigs.filter(({ text }) => text)],
    kubelet: kubelet.text,
    generations: (await readApiRecord(api)).generations,
    /** Workers, which the cluster file does not contain. */
    workers: nodes.filter((node) => !isControlPlane(node)).map(nameOf),
  };
}

/**
 * The kubeadm configuration that would create this node.
 * @param server the mirror pod of its kube-apiserver
 * @param skipPhases set only for the first node, which gets an InitConfiguration; the others get a JoinConfiguration
 */
function nodeDocument(node: Node, server: Pod | undefined, skipPhases: readonly string[] | undefined): string {
  const addresses = nodeAddresses(node, 'InternalIP');
  const advertised = parseEndpoint(server?.metadata?.annotations?.[ADVERTISED] ?? '', 6443);
  const { host, port } = 'error' in advertised ? { host: addresses[0] ?? '', port: 6443 } : advertised;
  const otherFamily = addresses.find((each) => isAddress(each) && isAddress(host) && familyOf(each) !== familyOf(host));
  const criSocket = node.metadata?.annotations?.[SOCKET];
  const localAPIEndpoint = { advertiseAddress: host, bindPort: port };

  const document: Json = {
    apiVersion: 'kubeadm.k8s.io/v1beta4',
    kind: skipPhases ? 'InitConfiguration' : 'JoinConfiguration',
    nodeRegistration: {
      name: nameOf(node),
      ...(criSocket !== undefined && { criSocket }),
      ...taintsOf(node),
      ...(otherFamily !== undefined && { kubeletExtraArgs: [{ name: 'node-ip', value: `${host},${otherFamily}` }] }),
    },
    ...(skipPhases ? { localAPIEndpoint, skipPhases } : { controlPlane: { localAPIEndpoint } }),
  };
  return JSON.stringify(document, null, 2);
}

/** The user's taints; left out if there are only the default ones. */
function taintsOf(node: Node): { readonly taints?: Json } {
  const permanent = (node.spec?.taints ?? [])
    .map(({ key = '', value, effect = '' }) => ({ key, ...(value && { value }), effect }))
    .filter(({ key }) => !TEMPORARY_TAINT.test(key));
  const [first] = permanent;
  const isUsual = permanent.length === 1 && first?.key === CONTROL_PLANE_LABEL && first.effect === 'NoSchedule';
  return isUsual && !('value' in first) ? {} : { taints: permanent };
}
