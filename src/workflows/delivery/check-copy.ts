import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { openApi } from '../../clients/api-client.ts';
import { readKubeconfig } from '../../clients/kubeconfig.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import {
  findOutdatedDirectory,
  type GenerationRecord,
  outdatedDirectoryHint,
  outdatedDirectoryLines,
  readApiRecord,
  recordInFiles,
} from '../../health/state/generations.ts';
import { type ApiView, lookThroughApi } from '../../health/state/through-api.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { CONTROL_PLANE_LIST } from '../../operation/directory/delivery-files.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { GENERATIONS, readGenerations } from '../../pki/records/generation.ts';
import { retiredIn } from '../../pki/secrets/encryption.ts';
import { openPkiStore, type PkiStore } from '../../pki/store.ts';
import { factsIn } from '../../pki/x509/facts.ts';
import { DELIVERY, renderedFile } from '../../publish/directory.ts';
import { MANIFESTS, PKI } from '../../render/layout.ts';
import { MANIFEST_DIGEST } from '../../render/manifests/stamp.ts';
import { subnetRejections } from '../../rollout/changes/network.ts';
import { rejectAll } from '../../rollout/changes/reject-changes.ts';
import type { Rejection } from '../../rollout/changes/rejection.ts';
import { readSettings } from '../../rollout/changes/settings.ts';
import {
  asProcessChange,
  type ComparedNode,
  type FileComparison,
  findEtcdSteps,
  findHarmfulChanges,
  findMachineSteps,
} from '../../rollout/changes/without-apply.ts';
import { nothingChanged } from '../../util/changed.ts';
import { BootstrapError } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { etcdNodesIn, kubeletVersionsIn } from '../apply/needs-apply.ts';
import { type NodeReport, parseReports } from './reports.ts';

interface CopyRequest {
  readonly space: Workspace;
  readonly kubeconfig: string;
  /** The nodes that get their files. */
  readonly chosen: readonly string[];
  /** See `parseReports`. */
  readonly reports: string;
}

interface ApiFacts {
  readonly view: ApiView;
  readonly record: GenerationRecord;
}

/**
 * Checks that copying `nodes/` does not harm the cluster. It does not read the cluster file, which may differ from what is copied.
 * @returns the pods to wait for, by their manifest digests
 * @throws BootstrapError `refused` for a change that copying cannot make; `unreachable` if a necessary report is missing
 */
export async function checkCopy(run: Run, request: CopyRequest) {
  const store = openPkiStore(request.space.dir);
  const reports = parseReports(request.reports);
  const nodes = compareNodes(request, reports);
  const hasControlPlane = nodes.some(({ wanted }) => wanted.processes.size);
  const api = hasControlPlane ? await askApi(run, request) : undefined;
  rejectMissingReports(nodes, api);

  const comparison: FileComparison = {
    nodes,
    members: listMembers(nodes, api),
    isInstalled: Boolean(api?.record.generations.length) || [...reports.values()].some((each) => each.hasWorkloads),
    kubelets: api && kubeletVersionsIn(api.view),
    endpointAnswers: async () => api !== undefined,
    retired: new Set(retiredIn(store).map(({ provider }) => provider)),
  };
  // only kubelets that have run are protected from changes, so that a setting with which one never started can be corrected
  const inUse = nodes.filter(({ node }) => reports.get(node)?.hasPods || api?.view.nodes.has(node.toLowerCase()));
  rejectAll([
    ...outdatedDirectoryRejections(store, nodes, api),
    ...(await findHarmfulChanges(comparison)),
    ...subnetRejections(asProcessChange(comparison), api && [...api.view.nodes.values()]),
    ...findEtcdSteps(comparison),
    ...findMachineSteps({ ...comparison, nodes: inUse }),
  ]);

  if (!api && nodes.some(({ now }) => now?.processes.size))
    run.warn('the API does not respond, so only the files on the nodes were compared');
  return nodes.flatMap((each) => podsToAwait(each, api));
}

function compareNodes(
  { space, chosen }: CopyRequest,
  reports: ReadonlyMap<string, NodeReport>,
): readonly ComparedNode[] {
  const root = join(space.dir, 'nodes');
  const folder = join(root, DELIVERY);
  const needed = [CONTROL_PLANE_LIST, ...chosen.map((node) => `${node}.script`)];
  const missing = needed.map((name) => join(folder, name)).find((path) => !existsSync(path));
  if (missing)
    throw new BootstrapError('usage', `${space.show(missing)} does not exist`, {
      hint: 'check the names of the nodes, and run `bootstrap render`',
    });

  const controlPlane = readFileSync(join(folder, CONTROL_PLANE_LIST), 'utf8').split('\n').filter(Boolean);
  return [...new Set([...controlPlane, ...chosen])].map((node) => ({
    node,
    now: reports.get(node)?.settings,
    wanted: readSettings((path) => renderedFile(root, node, path)),
    isChosen: chosen.includes(node),
  }));
}

/** Without the API, an unreachable node counts as a member, so that it does not prevent a renewal on the others. */
function listMembers(nodes: readonly ComparedNode[], api: ApiFacts | undefined): readonly string[] {
  const isMember = ({ now }: ComparedNode) => (now ? now.processes.has('etcd') : !api);
  const fromFiles = nodes.filter(isMember).map(({ node }) => node.toLowerCase());
  const fromApi = api ? etcdNodesIn(api.view) : [];
  return [...new Set([...fromFiles, ...fromApi])];
}

/** Undefined if the API does not respond, as before an installation or with expired certificates. */
async function askApi({ signal }: Run, { space, kubeconfig }: CopyRequest): Promise<ApiFacts | undefined> {
  const { server, ...access } = readKubeconfig(kubeconfig, space.show(kubeconfig), '`bootstrap render` writes it');
  const api = openApi({ ...access, what: `the API at ${server}` });
  try {
    return { view: await lookThroughApi(api, { signal }), record: await readApiRecord(api) };
  } catch (error) {
    if (error instanceof ProbeError) return undefined;
    throw error;
  } finally {
    api.close();
  }
}

/** Without the API, only the reports of all control-plane nodes show that no cluster exists yet. */
function rejectMissingReports(nodes: readonly ComparedNode[], api: ApiFacts | undefined): void {
  const startsEtcd = nodes.some(
    ({ isChosen, now, wanted }) => isChosen && wanted.processes.has('etcd') && !now?.processes.has('etcd'),
  );
  const needsAllReports = startsEtcd && !api;
  const missing = nodes.filter(({ now, isChosen }) => !now && (isChosen || needsAllReports));
  if (!missing.length) return;

  const message = `cannot read the files on ${listed(missing.map(({ node }) => node))}, so ${nothingChanged()}`;
  throw new BootstrapError('unreachable', message, {
    hint: 'check the connection. An installation needs all control-plane nodes, because any of them may already run the cluster',
  });
}

function outdatedDirectoryRejections(
  store: PkiStore,
  nodes: readonly ComparedNode[],
  api: ApiFacts | undefined,
): readonly Rejection[] {
  const generations = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const trust = new Set(nodes.flatMap(({ node, wanted }) => [...recordInFiles(node, wanted.contents).trust]));
  const ofNodes = nodes.flatMap(({ node, now }) => (now?.processes.size ? recordInFiles(node, now.contents) : []));

  // each node is also compared without its generations: copying does not update them, so only its CAs and keys show a manual rotation
  const records: GenerationRecord[] = ofNodes.map((record) => ({ ...record, generations: [] }));
  if (generations.length) {
    records.push(...ofNodes);
    if (api) records.push(api.record);
  }

  const outdated = findOutdatedDirectory({ generations, trust }, records);
  if (!outdated) return [];
  return [{ field: 'pki/', what: outdatedDirectoryLines(outdated).join('; '), way: outdatedDirectoryHint(outdated) }];
}

function podsToAwait({ node, now, wanted, isChosen }: ComparedNode, api: ApiFacts | undefined) {
  // a new member is not awaited, because it becomes ready only after the others have their files
  if (!isChosen || !now?.processes.size) return [];

  const installed = factsIn(now.contents.get(`${PKI}/apiserver.crt`)?.toString());
  const isExpired = installed.some(({ notAfter }) => notAfter < Date.now());
  const manifests = [...wanted.contents].filter(([path]) => path.startsWith(`${MANIFESTS}/`));
  const restartsPods = manifests.some(([path, content]) => now.contents.get(path)?.equals(content) === false);
  // the same applies to a member with expired certificates. And without a restart, an API that is down will not come back
  if (!api && (isExpired || !restartsPods)) return [];

  return manifests.map(([, content]) => ({
    node,
    digest: textAt(readManifest(content), 'metadata', 'annotations', MANIFEST_DIGEST),
  }));
}
