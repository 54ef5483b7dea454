/**
 * A check in CA rotations for nodes that fetch their static pods from `bootstrap serve` (staticPodURL): they must keep
 * trusting that server.
 */

import { join } from 'node:path';
import { openHttp, servedCertificate } from '../../clients/https-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { formatHostPort, type HostPort } from '../../kubernetes/values/addresses.ts';
import type { Reach } from '../../machines/transport.ts';
import { publishedIndex } from '../../output/serve/layout.ts';
import { nextPhase, removesTrust } from '../../pki/rotation/journal.ts';
import type { Subject } from '../../pki/rotation/phases.ts';
import { comesFrom } from '../../pki/trust/trust-bundles.ts';
import { authorityOf, tokenOf } from '../../render/credentials/kubeconfig.ts';
import { bearer, podsPath, podUrl } from '../../render/view/kubelet.ts';
import { suggest } from '../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Pem, SecretText } from '../../util/secret.ts';
import { listed } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { caPair, type RotationContext } from './context.ts';
import { findingText, type RotationDiagnostic, restartWorkloadsOrReject } from './findings.ts';

/** The nodes whose kubelets verify `bootstrap serve` with a CA that is rotated. */
export function pollingNodes(cluster: Cluster, subjects: readonly Subject[]): readonly string[] {
  const nodes = subjects.includes('kubernetes') ? allNodes(cluster) : [];
  return nodes.filter((node) => podUrl(cluster, node)).map(({ name }) => name);
}

/** Seconds for the server to load a certificate that was just published, and to decrypt its key. */
const RELOAD_SECONDS = 3;

/**
 * Ensures that kubelets get their static pods by URL in the next phase. Each phase restarts them, and a restarted kubelet manages these
 * pods only after it has read its URL. The server may run on another machine from a copy of `serve/`, so only a request shows its state.
 * @throws BootstrapError `refused` with the solution
 */
export async function checkPodServer(context: RotationContext): Promise<void> {
  const { signal } = context.run;
  let findings: readonly RotationDiagnostic[] = [];
  const checkServer = async () => {
    findings = await podServerFindings(context);
    return checkResult(findings.map(findingText));
  };

  await waitFor(checkServer, { seconds: RELOAD_SECONDS, signal });
  // these findings have no workloads, so this only reports or rejects them, and needs no time for restarts
  await restartWorkloadsOrReject(context, async () => findings, 0);
}

async function podServerFindings(context: RotationContext): Promise<readonly RotationDiagnostic[]> {
  const { run, journal, rendered, connections } = context;
  const { cluster } = run.config;
  const nodes = pollingNodes(cluster, journal.subjects);
  const next = nextPhase(journal);
  if (!cluster.serve || !nodes.length || !next) return [];

  const { endpoint } = cluster.serve;
  const trusted = authorityOf(rendered.identities, 'kubernetes').bundle;
  const issuer = removesTrust(journal, next) ? caPair(context, 'kubernetes')?.fresh : undefined;
  const failureOf = async (node: string): Promise<PollFailure | undefined> => {
    const reach = await connections.forwardFrom(node, endpoint).catch((error: unknown) => {
      if (!(error instanceof BootstrapError) || error.code !== 'unreachable') throw error;
    });
    const token = tokenOf(rendered.identities, node);
    if (!reach) return { code: 'unchecked' };
    return pollAsKubelet({ reach, endpoint, node, token, trusted, issuer, signal: run.signal });
  };
  const failures = await mapConcurrent(nodes, failureOf, MACHINES_AT_ONCE);

  // nodes that are unreachable are ignored, unless the issuer must be checked and no node at all could do that
  const isIssuerUnchecked = issuer !== undefined && failures.every((failure) => failure?.code === 'unchecked');
  const groups = groupByFailure(nodes, failures).filter(
    ({ failure }) => failure.code !== 'unchecked' || isIssuerUnchecked,
  );

  const root = join(run.workspace.dir, 'serve');
  const published = publishedIndex(root)?.nodes;
  return groups.map(({ failure, names }) => {
    const copyHint = `if it runs from a copy, copy ${run.workspace.show(root)}/ there again`;
    // a clone of the cluster directory has no published pod lists, so the hint must not suggest copying it over the server's
    const isPublished = names.every((node) => published?.[node]?.list);
    const updateHint = isPublished
      ? `${copyHint}; otherwise restart it`
      : `run ${suggest('bootstrap apply')}; then, ${copyHint}`;
    const object = `bootstrap serve at ${formatHostPort(endpoint)}`;
    return { code: 'pod-server', severity: 'error', object, ...describe(failure, listed(names), updateHint) };
  });
}

/** @param failures in the order of the nodes */
function groupByFailure(nodes: readonly string[], failures: readonly (PollFailure | undefined)[]) {
  const groups = new Map<string, { failure: PollFailure; names: string[] }>();
  for (const [i, node] of nodes.entries()) {
    const failure = failures[i];
    if (!failure) continue;

    const group = groups.getOrInsertComputed(JSON.stringify(failure), () => ({ failure, names: [] }));
    group.names.push(node);
  }
  return [...groups.values()];
}

/** @param updateHint how to give the server the current files */
function describe(
  failure: PollFailure,
  nodes: string,
  updateHint: string,
): Pick<RotationDiagnostic, 'message' | 'hint'> {
  const noPods = `${nodes} would get no static pods from it`;
  switch (failure.code) {
    case 'removed-ca':
      return { message: `its certificate is from the CA that is being removed, so ${noPods}`, hint: updateHint };
    case 'unusable':
      return { message: `${failure.seen}, so ${noPods}`, hint: updateHint };
    case 'no-response':
      return {
        message: `${failure.seen}, so ${noPods}`,
        hint: 'start it, and check that these nodes can connect to it',
      };
    case 'unchecked':
      return {
        message: `its certificate cannot be checked from ${nodes}`,
        hint: 'make one of them reachable over SSH',
      };
  }
}

/** Why a kubelet would not get its pods. `unchecked`: its node is unreachable. */
type PollFailure =
  { readonly code: 'removed-ca' | 'unchecked' } | { readonly code: 'no-response' | 'unusable'; readonly seen: string };

interface Poll {
  /** Leads to the endpoint from the node. */
  readonly reach: Reach;
  readonly endpoint: HostPort;
  readonly node: string;
  readonly token: SecretText;
  /** The CAs that the kubelet trusts now. */
  readonly trusted: Pem;
  /** The CA that must have issued the server's certificate; undefined if any trusted one is enough. */
  readonly issuer: Pem | undefined;
  readonly signal: AbortSignal;
}

/** Requests the list of a node like its kubelet, but with HEAD, which the server's metrics do not count as a poll. */
export async function pollAsKubelet(poll: Poll): Promise<PollFailure | undefined> {
  const { reach, endpoint, node, token, trusted, issuer, signal } = poll;
  const what = 'bootstrap serve';
  const http = openHttp({ what, reach, tls: { server: { ca: trusted, identity: endpoint.host } } });

  try {
    const headers = { authorization: bearer(token.reveal()) };
    const request = { method: 'HEAD', path: podsPath(node), headers, milliseconds: 10_000, fresh: true, signal };
    const { status } = await http.request(request);
    if (status !== 200) return { code: 'unusable', seen: `it responds with status ${status}` };
    if (!issuer) return undefined;

    const leaf = await servedCertificate(what, { reach, name: endpoint.host, signal });
    return comesFrom(leaf, issuer) ? undefined : { code: 'removed-ca' };
  } catch (error) {
    if (!(error instanceof ProbeError)) throw error;
    return { code: error.code === 'unreachable' ? 'no-response' : 'unusable', seen: error.seen };
  } finally {
    http.close();
  }
}
