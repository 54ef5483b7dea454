/**
 * For a rotation without SSH (see next-phase.ts): connects to the servers, to see which certificates they present and
 * which CAs they trust.
 */

import { openHttp, servedCertificate } from '../../../clients/https-client.ts';
import { failureIn, ignoreProbeError, ProbeError } from '../../../clients/probe-error.ts';
import { allNodes, type ClusterNode } from '../../../config/cluster.ts';
import { apiAddresses } from '../../../health/connect/find-api.ts';
import { kubeletAddress, manifestsOf } from '../../../health/pods/desired.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import type { KeyPair } from '../../../pki/pki.ts';
import { pathsOf } from '../../../pki/rotation/files.ts';
import { currentRecord, isOnlyPrepared, type Journal, removesTrust } from '../../../pki/rotation/journal.ts';
import { comesFrom } from '../../../pki/trust/trust-bundles.ts';
import { alternativeNames, type Certificate } from '../../../pki/x509/certificate.ts';
import { authorityOf } from '../../../render/credentials/kubeconfig.ts';
import { type Endpoint, nodeEndpoints } from '../../../render/manifests/process.ts';
import { bindAddress } from '../../../render/view/common.ts';
import { suggest } from '../../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../../util/errors.ts';
import type { Pem } from '../../../util/secret.ts';
import { listed } from '../../../util/text.ts';
import type { PhaseContext, RotationRun } from '../context.ts';
import { issueTestClient, type OldAuthority, readRotatedAuthorities, tryClient } from '../old-clients.ts';
import { pollingNodes } from '../pod-server.ts';
import { type Server, type ServerNode, serversOf, TEST_USER } from '../servers.ts';
import { kubeletFinding } from '../survey.ts';
import type { Evidence } from './evidence.ts';

/** An address of the API that responds, with its certificate. */
interface ServedApi {
  readonly name: string;
  readonly leaf: Certificate;
  /** False for the endpoint, where a load balancer may present its own certificate. */
  readonly isNode: boolean;
}

export async function readApiCertificates({ config: { cluster }, signal }: RotationRun): Promise<readonly ServedApi[]> {
  const ofNodes = apiAddresses({ ...cluster, endpoint: undefined }).map(formatHostPort);
  const served = await mapConcurrent(apiAddresses(cluster), async ({ name, host, port }) => {
    const leaf = await servedCertificate(name, { reach: { host, port }, signal }).catch(ignoreProbeError);
    return leaf ? [{ name, leaf, isNode: ofNodes.includes(formatHostPort({ host, port })) }] : [];
  });
  return served.flat();
}

/** @throws BootstrapError `refused` if the API has a certificate that this copy of the directory cannot have issued */
export function rejectUnknownApi({ store }: RotationRun, journal: Journal, served: readonly ServedApi[]): void {
  const { certificate, trusted } = pathsOf('kubernetes');
  const hasIssued = journal.records.some(({ phase }) => phase === 'issue');
  const files = [certificate.old, trusted, ...(hasIssued ? [certificate.new] : [])];
  const known = files.map((path) => (store.read(path)?.text ?? '') as Pem);

  // before the machines exist, a proxy or any other server may respond at these addresses
  const ofApis = served.filter(({ leaf }) => alternativeNames(leaf).dnsNames.includes('kubernetes.default.svc'));
  const unknown = ofApis.filter(({ leaf }) => !known.some((ca) => comesFrom(leaf, ca)));
  // an unknown certificate is tolerated if only the endpoint presents it, and another address has a known one: a load
  // balancer may have its own
  const isOnlyEndpoint = unknown.length < ofApis.length && !unknown.some(({ isNode }) => isNode);
  if (!unknown.length || isOnlyEndpoint) return;

  const addresses = listed(unknown.map(({ name }) => name));
  const message = `the API at ${addresses} has a certificate that this cluster directory has not issued: the directory is out of date, or belongs to another cluster`;
  throw new BootstrapError('refused', message, {
    hint: `run the command in the newest copy, or update this one, for example with \`git pull\`. If that copy is lost, ${suggest('bootstrap certs rotate-ca --from-nodes')} restores its rotation`,
  });
}

/** Checks that the API servers present a certificate of the CA that issues in this phase. */
export function checkApiCertificates(
  { rendered }: PhaseContext,
  served: readonly ServedApi[],
  { problems }: Evidence,
): void {
  const { certificate, bundle } = authorityOf(rendered.identities, 'kubernetes');
  for (const { name, leaf } of served)
    if (comesFrom(leaf, bundle) && !comesFrom(leaf, certificate))
      problems.push(`the apiserver at ${name}: still has the certificate of the previous phase`);
}

/** Checks that `bootstrap serve` has a certificate that kubelets will trust in the next phase. */
export async function checkServedPods({ run, journal, rendered }: PhaseContext, evidence: Evidence): Promise<void> {
  const { cluster } = run.config;
  if (!cluster.serve || !pollingNodes(cluster, journal.subjects).length) return;

  const object = `bootstrap serve at ${formatHostPort(cluster.serve.endpoint)}`;
  try {
    const leaf = await servedCertificate(object, { reach: cluster.serve.endpoint, signal: run.signal });
    if (comesFrom(leaf, authorityOf(rendered.identities, 'kubernetes').certificate)) return;

    const message = 'does not have the certificate of this phase, so kubelets would get no static pods from it';
    const hint = `run ${suggest('bootstrap render --publish')}; if the server runs from a copy of serve/, update that copy`;
    evidence.findings.push({ code: 'pod-server', severity: 'error', object, message, hint });
  } catch (error) {
    evidence.unverified.push(`${object}, which a restarted kubelet needs for its pods: ${failureIn(error).seen}`);
  }
}

/** Connects directly to each API server, etcd member and kubelet, and checks which of the rotated CAs it trusts. */
export async function checkTrustedCas(context: PhaseContext, evidence: Evidence): Promise<void> {
  const { run, journal } = context;
  if (isOnlyPrepared(journal)) return;

  const isRemoval = removesTrust(journal, currentRecord(journal).phase);
  const tested = readRotatedAuthorities(run.store, journal, isRemoval ? 'removed' : 'kept');
  const results = await checkAllServers(context, tested, isRemoval ? 'refused' : 'trusted');

  const unreachable: string[] = [];
  for (const { node, server, problem, isUnknown } of results) {
    if (isUnknown) unreachable.push(server.name);
    if (!problem) continue;
    if (node.role === 'control-plane') evidence.problems.push(`${server.name}: ${problem}`);
    else evidence.findings.push(kubeletFinding(node.name, `its kubelet ${problem}`, 'repeat the steps for this node'));
  }

  if (unreachable.length) {
    const servers = listed([...new Set(unreachable)], 12);
    evidence.unverified.push(
      `the CAs and certificates of these servers, which do not respond to this machine: ${servers}`,
    );
  }

  evidence.unverified.push(...tested.filter(({ key }) => !key).map((ca) => untestedText(ca, isRemoval)));
}

function untestedText({ name, certificate }: OldAuthority, isRemoval: boolean): string {
  const expectation = isRemoval ? 'reject the removed' : 'accept the new';
  return `that servers ${expectation} CA ${name}: its ${certificate ? 'key' : 'certificate'} is not here`;
}

/** Tests each server with the CA that it uses for its clients. */
async function checkAllServers(
  context: PhaseContext,
  tested: readonly OldAuthority[],
  expected: 'trusted' | 'refused',
) {
  const { run, rendered } = context;
  const nodes = allNodes(run.config.cluster).flatMap((node, i) => {
    const fileSet = rendered.fileSets[i];
    return fileSet ? { node, fileSet } : [];
  });

  const checkNode = async ({ node, fileSet }: (typeof nodes)[number]) => {
    const check = async (server: Server, ca: OldAuthority) => {
      const result = await checkServer(server, ca, expected, run.signal);
      return { node, server, ...result };
    };

    const servers = serversOn(context, node, fileSet);
    const serversUsing = (ca: OldAuthority) => servers.filter(({ authority }) => authority === ca.name);
    return Promise.all(tested.flatMap((ca) => serversUsing(ca).map((server) => check(server, ca))));
  };

  const byNode = await mapConcurrent(nodes, checkNode, MACHINES_AT_ONCE);
  return byNode.flat();
}

async function checkServer(
  { client, connect }: Server,
  ca: OldAuthority,
  expected: 'trusted' | 'refused',
  signal: AbortSignal,
): Promise<{ readonly problem?: string; readonly isUnknown?: true }> {
  try {
    // first with a valid client: otherwise a rejection of the test client would prove nothing
    if (!(await connect(client.pair))) return { problem: `rejects the certificate of ${client.name}` };
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof ProbeError)) return { problem: errorText(error) };
    return error.code === 'unreachable' ? { isUnknown: true } : { problem: error.seen };
  }

  if (!ca.key) return {};
  const pair = await issueTestClient(ca, ca.key);
  const { outcome } = await tryClient(() => connect(pair), signal);
  if (outcome === expected) return {};
  if (outcome === 'unknown') return { isUnknown: true };
  return {
    problem: expected === 'trusted' ? `does not trust both CAs ${ca.name}` : `still trusts the removed CA ${ca.name}`,
  };
}

/** The servers of a node, at its own address. etcd's peer port is left out, because it accepts only other members. */
function serversOn(
  { run: { signal }, rendered }: PhaseContext,
  node: ClusterNode,
  fileSet: NodeFiles,
): readonly Server[] {
  const bound = node.role === 'control-plane' ? bindAddress(node.apiServer.extraArgs, null) : undefined;
  const host = bound ?? node.addresses[0];
  const direct: ServerNode = {
    node: node.name,
    endpoints: () => nodeEndpoints(manifestsOf(fileSet)),
    reach: async ({ port }: Endpoint) => ({ host, port }),
  };
  const pki = rendered.identities;
  const nodeClients = new Map(node.role === 'control-plane' ? [[node.name, direct]] : []);

  const name = `kubelet of ${node.name}`;
  const { isLocal, ...reach } = kubeletAddress(fileSet, host);
  const connect = async (client: KeyPair) => {
    if (isLocal) throw new ProbeError(name, 'unreachable', 'it accepts only local connections');

    // the server is not verified: most kubelets have self-signed certificates, and the request contains nothing secret
    const http = openHttp({ what: name, reach, tls: { server: undefined, client } });
    const request = { method: 'GET', path: '/healthz', milliseconds: 5000, signal };
    const { status } = await http.request(request).finally(() => http.close());
    // `connect` must return a user name, or '' for a rejection. A kubelet reports no name, so a fixed one stands for success
    return status === 401 ? '' : TEST_USER;
  };

  const client = { name: 'super-admin.conf', pair: pki.superAdmin, user: TEST_USER };
  return [
    ...serversOf({ nodeClients, pki, signal }).filter(({ isPeerPort }) => !isPeerPort),
    { name, authority: 'kubernetes', client, connect },
  ];
}
