import type { ApiClient } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { compareSettings, findBlockers } from '../../../directory/records/installed-settings.ts';
import { rosterOf } from '../../../directory/write/certificates.ts';
import { CLUSTER_INFO_PATH } from '../../../health/certificates/held.ts';
import {
  findOutdatedDirectory,
  type GenerationRecord,
  outdatedDirectoryHint,
  outdatedDirectoryLines,
  readApiRecord,
  recordInFiles,
} from '../../../health/state/generations.ts';
import { type ApiView, readApiView } from '../../../health/state/through-api.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { endsWithState, rosterEntry } from '../../../pki/records/generation.ts';
import { readJournal } from '../../../pki/rotation/overlay.ts';
import { openPkiStore } from '../../../pki/store.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import { PORTS } from '../../../render/layout.ts';
import { hasApi, loopback } from '../../../render/view/common.ts';
import { observeFirewalls } from '../../../rollout/evidence/firewalls.ts';
import { readNetwork } from '../../../rollout/evidence/network-objects.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import type { Rejection } from '../../../rules/rejection.ts';
import { evidenceOfFiles, findRejections } from '../../../rules/rules.ts';
import { readerOf, readSettings } from '../../../rules/settings.ts';
import { asProcessChange } from '../../../rules/without-apply.ts';
import { tryDirectApi } from '../../../session/api-fallback.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { etcdNodesIn } from '../../../workflows/apply/needs-apply.ts';
import { buildNodeApiView } from '../../../workflows/apply/plan-through-api.ts';
import { endpointOf, type FirstSettings } from './first-settings.ts';

/**
 * Checks that machines from new user-data would fit the cluster that already runs. It compares with the API, or with the settings of the
 * first machines (first-settings.ts).
 */

/**
 * Rejects changes with which new machines would split or skew a running cluster. Its API takes precedence over the first settings,
 * because the cluster may have been changed over SSH since.
 * @returns whether the API was compared
 * @throws BootstrapError `refused`
 */
export async function rejectSplit(run: Run, source: RenderedCluster, first: FirstSettings): Promise<boolean> {
  const ofApi = await findSplitsInApi(run, source);
  rejectAll(ofApi ?? (await compareWithFirst(source, first)));
  return ofApi !== undefined;
}

/** Undefined if the API does not respond, or does not show its control plane. */
export function findSplitsInApi(run: Run, source: RenderedCluster): Promise<readonly Rejection[] | undefined> {
  return askApi(run, source, async (api) =>
    compareWithApi(source, api, await readApiView(api, { signal: run.signal })),
  );
}

/**
 * Rejects new nodes that the firewalls of the running cluster would block, if its API responds.
 * @throws BootstrapError `refused`
 */
export async function rejectBlockedWorkers(run: Run, source: RenderedCluster): Promise<void> {
  const judge = async (api: ApiClient) =>
    findRejections('user-data', { firewalls: await observeFirewalls(api, source.config.cluster) });
  rejectAll((await askApi(run, source, judge)) ?? []);
}

async function askApi<T>(
  run: Run,
  { config, rendered }: RenderedCluster,
  ask: (api: ApiClient) => Promise<T>,
): Promise<T | undefined> {
  const { signal } = run;
  if (!hasApi(config.cluster)) return undefined;

  const api = await run.step('looking for an API', () => tryDirectApi(config.cluster, rendered.identities, signal));
  if (api instanceof BootstrapError) return undefined;
  return ask(api)
    .catch(ignoreProbeError)
    .finally(() => api.close());
}

/** Undefined if the API does not show its control plane, as just after the first boot. */
export async function compareWithApi(
  source: RenderedCluster,
  api: ApiClient,
  view: ApiView,
): Promise<readonly Rejection[] | undefined> {
  const { config, rendered } = source;
  const record = await readApiRecord(api);
  const outdated = findOutdatedDirectory(rendered.trust, [record]);
  if (outdated)
    return [
      { field: 'pki/', message: outdatedDirectoryLines(outdated).join('; '), hint: outdatedDirectoryHint(outdated) },
    ];

  const published = serverIn((await api.get(CLUSTER_INFO_PATH))?.data?.['kubeconfig'] ?? '');
  const hasApiServers = [...view.pods.keys()].some((name) => name.startsWith('kube-apiserver-'));
  if (!hasApiServers || !published) return undefined;

  // for each node, the settings that the API shows (`now`), and those in the rendered files (`wanted`)
  const nodes = rendered.fileSets.map((fileSet) => {
    const { wanted, files } = buildNodeApiView(fileSet, { view, rendered: () => undefined, isRendered: () => false });
    const now = readSettings(readerOf({ files }));
    return { node: fileSet.node, now, wanted: readSettings(readerOf(wanted)), isChosen: true };
  });
  const comparison = { nodes, members: etcdNodesIn(view), isInstalled: true };
  const change = asProcessChange(comparison);

  // cluster-info has the endpoint for clients, which machines with their own load balancer do not use
  const [node] = config.cluster.controlPlaneNodes;
  const isLocal = node && nodes.some(({ now }) => now.hasOwnBalancer);
  const installed = isLocal ? { host: loopback(node), port: PORTS.ownBalancer } : published;
  const newMachines = {
    ...comparison,
    endpoint: endpointChange(source, formatHostPort(installed)),
    isRecorded: isEncryptionRecorded(source, record, [...change.running.keys()]),
  };
  return findRejections('user-data', {
    ...evidenceOfFiles(comparison),
    newMachines,
    network: await readNetwork(api, config.cluster.networking),
    firewalls: await observeFirewalls(api, config.cluster),
  });
}

/**
 * Whether the running cluster has the same keys for encrypting Secrets as the cluster directory. The API does not show these
 * keys, but it records a digest of them together with the list of control-plane nodes (the roster). So both the desired and the
 * running nodes are tried.
 * @param running the control-plane nodes that exist
 */
function isEncryptionRecorded(
  { workspace, config: { cluster }, rendered }: RenderedCluster,
  { generations }: GenerationRecord,
  running: readonly string[],
): boolean {
  // nothing to compare without encryption or without a record. During a rotation, the keys may differ, because the files of
  // each phase work with those of the previous one
  if (!cluster.encryption.length || !generations.length || readJournal(openPkiStore(workspace.dir))) return true;

  const isRecorded = (roster: readonly string[]) =>
    endsWithState(generations, new Set([...rendered.trust.trust, ...roster]));
  return isRecorded(rosterOf(cluster)) || isRecorded(running.map(rosterEntry));
}

export async function compareWithFirst(source: RenderedCluster, first: FirstSettings): Promise<readonly Rejection[]> {
  const comparison = compareSettings(first, source, source.rendered.fileSets);
  const newMachines = { ...comparison, endpoint: endpointChange(source, first.endpoint) };
  return [
    ...otherAuthorities(source, first),
    ...(await findBlockers('user-data', source, comparison, first.objects)),
    ...(await findRejections('user-data', { newMachines })),
  ];
}

function otherAuthorities({ rendered }: RenderedCluster, { nodes }: FirstSettings): readonly Rejection[] {
  const records = [...nodes].map(([node, { contents }]) => recordInFiles(node, contents));
  if (findOutdatedDirectory(rendered.trust, records)?.kind !== 'unrelated') return [];

  const message = 'it has other CAs or keys than the running machines, so new machines would not join them';
  const hint = `restore pki/ from git or a backup. With SSH, ${suggest('bootstrap init --from-cluster')} restores it in an empty directory`;
  return [{ field: 'pki/', message, hint }];
}

const endpointChange = (source: RenderedCluster, installed: string) =>
  hasApi(source.config.cluster) ? { installed, desired: endpointOf(source) } : undefined;
