import { existsSync, readFileSync } from 'node:fs';
import { openApi } from '../../../clients/api-client.ts';
import { servedCertificate } from '../../../clients/https-client.ts';
import { ignoreProbeError, ProbeError } from '../../../clients/probe-error.ts';
import { readKubeconfig } from '../../../directory/kubeconfig.ts';
import { recordInstalled } from '../../../directory/records/copied.ts';
import { markApplied } from '../../../directory/records/endpoints.ts';
import { forgetInstalled } from '../../../directory/records/installed-settings.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { type GenerationRecord, readApiRecord } from '../../../health/state/generations.ts';
import { type ApiView, readApiView } from '../../../health/state/through-api.ts';
import { describeRestartRisks } from '../../../kubernetes/kubelet/restart-risks.ts';
import { lifeState } from '../../../pki/checks/life.ts';
import { retiredIn } from '../../../pki/secrets/encryption.ts';
import { openPkiStore, openPlainStore, type PkiStore } from '../../../pki/store.ts';
import { type ClusterTrust, isRemoved, originOf, readClusterTrust } from '../../../pki/trust/retired.ts';
import { certificatesIn, isIssuedBy } from '../../../pki/x509/certificate.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import { rejectAll } from '../../../rules/reject-changes.ts';
import { evidenceOfFiles, findRejections } from '../../../rules/rules.ts';
import { readSettings } from '../../../rules/settings.ts';
import type { ComparedNode, FileComparison } from '../../../rules/without-apply.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { etcdNodesIn, kubeletVersionsIn } from '../../../workflows/apply/needs-apply.ts';
import { CONTROL_PLANE_LIST } from '../files.ts';
import { olderCertificateRejections, outdatedTrustRejections } from './outdated.ts';
import type { InstalledFiles } from './reports.ts';
import { type DeliverySource, readList } from './source.ts';
import { invalidCertificateRejections, isOldMember, oldQuorumRejections } from './unusable.ts';

/**
 * The safety checks before a delivery script changes any node. They compare the rendered files with the nodes' reports, and with the API
 * if it responds.
 *
 * For each compared node, `now` is its current settings (undefined without a report), `wanted` the rendered ones, and
 * `processes` its control-plane components.
 */

export interface CopyRequest {
  readonly workspace: Workspace;
  readonly source: DeliverySource;
  readonly kubeconfig: string;
  /** The nodes that get their files. */
  readonly chosen: readonly string[];
  readonly reports: ReadonlyMap<string, InstalledFiles>;
}

const OBJECTS_UNDECIDED = `API objects are not compared: ${suggest('bootstrap apply --objects')} decides on their changes`;

interface ApiFacts {
  readonly view: ApiView;
  readonly record: GenerationRecord;
}

/**
 * Checks that copying the files does not harm the cluster, and then records in the directory that they are installed. It does
 * not read the cluster file, which may differ from what is copied.
 * @throws BootstrapError `refused` for a change that copying cannot make; `unreachable` if a necessary report is missing
 */
export async function checkCopy(run: Run, request: CopyRequest): Promise<void> {
  const { workspace, source, chosen, reports } = request;
  const store = openPkiStore(workspace.dir);
  const nodes = compareNodes(request, reports);
  const trust = readClusterTrust(openPlainStore(workspace.dir));
  const hasControlPlane = nodes.some(({ wanted }) => wanted.processes.size);
  const answer = hasControlPlane ? await queryApi(run, request, store, trust) : undefined;
  const api = answer instanceof ProbeError ? undefined : answer;
  rejectMissingReports(nodes, api);

  // only pods from the API have UIDs with dashes, so they show that the cluster has run
  const pods = [...reports.values()].flatMap((each) => each.pods);
  const comparison: FileComparison = {
    nodes,
    members: listMembers(nodes, api),
    isInstalled: Boolean(api?.record.generations.length) || pods.some((uid) => uid.includes('-')),
    nodeObjects: api && [...api.view.nodes.values()],
    kubelets: api && kubeletVersionsIn(api.view),
    endpointAnswers: async () => api !== undefined,
    endpointHost: hasControlPlane ? serverIn(readFileSync(request.kubeconfig, 'utf8'))?.host : undefined,
    retired: new Set(retiredIn(store).map(({ provider }) => provider)),
  };
  // only kubelets that have run are protected from changes, so that a setting with which one never started can be corrected
  const inUse = nodes.filter(({ node }) => reports.get(node)?.pods.length || api?.view.nodes.has(node.toLowerCase()));
  const ofChosen = new Map([...reports].filter(([node]) => chosen.includes(node)));
  const outdated = outdatedTrustRejections(source, store, nodes, api?.record);
  // An "old member" is an etcd member whose certificates are from before a rotation of its CA (unusable.ts).
  const oldMembers = nodes.map(({ node }) => node).filter((node) => isOldMember(reports.get(node), trust));
  const members = readList(source, CONTROL_PLANE_LIST);
  const machines = { ...comparison, nodes: inUse };
  const disks = inUse.flatMap(({ node, now, wanted, isChosen }) =>
    isChosen && now ? [{ node, now, wanted, disks: reports.get(node)?.disks }] : [],
  );
  rejectAll([
    // If the whole directory is outdated, rejections of its single certificates would only repeat that.
    ...(outdated.length ? outdated : certificateRejections(source, ofChosen)),
    ...oldQuorumRejections(members, oldMembers, chosen),
    ...(await findRejections('copy', { ...evidenceOfFiles(comparison), machines, disks })),
  ]);

  for (const risk of describeRestartRisks(inUse)) run.warn(risk);
  if (inUse.some(({ now }) => now?.processes.size)) run.note(OBJECTS_UNDECIDED);
  if (answer instanceof ProbeError && nodes.some(({ now }) => now?.processes.size))
    run.warn(`only the files on the nodes were compared, because the API cannot be used: ${answer.seen}`);

  // The checks have passed, so the directory records that its files are about to be installed.
  markApplied(workspace);
  await recordInstalled(workspace);
  if (nodes.some(({ isChosen, wanted }) => isChosen && wanted.processes.size)) forgetInstalled(workspace);
}

const certificateRejections = (source: DeliverySource, reports: CopyRequest['reports']) => [
  ...olderCertificateRejections(source, reports),
  ...[...reports].flatMap(([node, report]) => invalidCertificateRejections(source, node, report)),
];

function compareNodes(
  { source, chosen }: CopyRequest,
  reports: ReadonlyMap<string, InstalledFiles>,
): readonly ComparedNode[] {
  const controlPlane = readList(source, CONTROL_PLANE_LIST);
  return [...new Set([...controlPlane, ...chosen])].map((node) => ({
    node,
    now: reports.get(node)?.settings,
    wanted: readSettings((path) => source.read(node, path)),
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

/**
 * Returns the error if the API cannot be used, as before an installation or with expired certificates.
 * @throws BootstrapError `refused` if it runs with a CA that the directory does not know
 */
async function queryApi(
  { signal }: Run,
  request: CopyRequest,
  store: PkiStore,
  trust: ClusterTrust,
): Promise<ApiFacts | ProbeError> {
  const { workspace, kubeconfig } = request;
  const readStored = (path: string) => store.read(path)?.text;
  const hint = `${suggest('bootstrap render')} writes it`;
  if (!existsSync(kubeconfig))
    throw new BootstrapError('usage', `${workspace.show(kubeconfig)} does not exist`, { hint });

  const { server, ...access } = readKubeconfig(kubeconfig, workspace.show(kubeconfig), hint, readStored);
  const api = openApi({ ...access, what: `the API at ${server}` });
  try {
    return { view: await readApiView(api, { signal }), record: await readApiRecord(api) };
  } catch (error) {
    if (!(error instanceof ProbeError)) throw error;
    if (error.problem === 'tls') await rejectUnknownApi(server, { ...access, signal }, trust);
    return error;
  } finally {
    api.close();
  }
}

/**
 * Rejects an API whose certificate is from a CA that this directory has never known. A certificate that is not valid now is
 * ignored: expired ones, and those from a wrong clock, can always be replaced.
 */
async function rejectUnknownApi(
  server: string,
  { reach, identity, ca, signal }: Omit<ReturnType<typeof readKubeconfig>, 'server'> & Pick<Run, 'signal'>,
  trust: ClusterTrust,
): Promise<void> {
  const served = await servedCertificate('the API', { reach, name: identity, signal }).catch(ignoreProbeError);
  if (!served || lifeState(served, Date.now(), 0) !== 'ok') return;
  if (certificatesIn(ca).some((each) => isIssuedBy(served, each))) return;
  // A CA that this directory has removed does not cause a rejection: the machine was reverted, and is behind the directory.
  const own = trust.get('kubernetes');
  if (own && isRemoved(originOf(served, own))) return;

  const message = `the API at ${server} has a certificate of a CA that this cluster directory does not know, so ${nothingChanged()}`;
  throw new BootstrapError('refused', message, {
    hint: `if its CAs were rotated in another copy of this directory, get cluster.yaml and pki/ from there, and run ${suggest('bootstrap render')}. Otherwise, this address leads to a different cluster: check spec.controlPlaneEndpoint and the load balancer`,
  });
}

/** Without the API, only the reports of all control-plane nodes show that no cluster exists yet. */
function rejectMissingReports(nodes: readonly ComparedNode[], api: ApiFacts | undefined): void {
  const startsEtcd = nodes.some(
    ({ isChosen, now, wanted }) => isChosen && wanted.processes.has('etcd') && !now?.processes.has('etcd'),
  );
  const needsAllReports = startsEtcd && !api;
  if (needsAllReports) rejectUnreadable(nodes.filter(({ now }) => !now).map(({ node }) => node));
}

/** @param updated the nodes that have got their files already */
export function rejectUnreadable(nodes: readonly string[], updated: readonly string[] = []): void {
  if (!nodes.length) return;

  const done = updated.length ? `only ${listed(updated, 7)} got the files` : nothingChanged();
  throw new BootstrapError('unreachable', `cannot read the files on ${listed(nodes)}, so ${done}`, {
    hint: 'check the connection. An installation needs all control-plane nodes, because any of them may already run the cluster',
  });
}
