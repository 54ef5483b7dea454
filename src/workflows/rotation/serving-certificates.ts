/**
 * A step in the rotation of the cluster CA: kubelets that request their serving certificates from the cluster must get
 * new ones.
 */

import { poll } from '../../clients/api-retry.ts';
import { servedCertificate } from '../../clients/https-client.ts';
import { allNodes } from '../../config/cluster.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { type KubeletAddress, kubeletAddress, kubeletConfigIn } from '../../health/pods/desired.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { Reach } from '../../machines/transport.ts';
import { lastPlaced } from '../../pki/rotation/journal.ts';
import { comesFrom } from '../../pki/trust/trust-bundles.ts';
import { authorityOf } from '../../render/credentials/kubeconfig.ts';
import { argValue } from '../../render/manifests/flag-use.ts';
import { approve, type KubeletRequest } from '../../rollout/objects/kubelet-requests.ts';
import { suggest } from '../../util/advice.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { below } from '../../util/json.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import { listPendingKubeletCsrs } from '../apply/finish/kubelet-certificates.ts';
import { apiOf, caPair, type PhaseContext, type RotationContext, workersBehind } from './context.ts';
import { type RotationDiagnostic, reportFindings } from './findings.ts';
import type { Evidence } from './manual/evidence.ts';
import { restartOnNode } from './restart-on-node.ts';
import { kubeletFinding } from './survey.ts';
import { awaitPhaseChecks, waitUntil } from './wait.ts';

/** A kubelet with `serverTLSBootstrap`. It keeps the serving certificate that it has requested until that is about to expire. */
export interface RequestingKubelet {
  readonly node: string;
  readonly address: KubeletAddress;
  /** Without this file, it requests a new certificate at startup. */
  readonly file: string;
}

/** The kubelets of the cluster file that request their serving certificates; empty unless the cluster CA is rotated. */
export function listRequestingKubelets({ run, journal, rendered }: PhaseContext): readonly RequestingKubelet[] {
  if (!journal.subjects.includes('kubernetes')) return [];

  const fileSets = new Map(rendered.fileSets.map((fileSet) => [fileSet.node, fileSet]));
  return allNodes(run.config.cluster).flatMap(({ name, addresses, kubelet: { extraArgs } }) => {
    const fileSet = fileSets.get(name);
    if (!fileSet) return [];

    const setting =
      argValue(extraArgs, 'rotate-server-certificates') ?? below(kubeletConfigIn(fileSet), 'serverTLSBootstrap');
    if (!/^(1|t|true)$/i.test(String(setting))) return [];

    return {
      node: name,
      address: kubeletAddress(fileSet, addresses[0]),
      file: `${argValue(extraArgs, 'cert-dir') ?? '/var/lib/kubelet/pki'}/kubelet-server-current.pem`,
    };
  });
}

/** With an external CA, the controller-managers sign no requests. */
export const signsRequests = ({ rendered }: PhaseContext): boolean =>
  authorityOf(rendered.identities, 'kubernetes').key !== undefined;

/**
 * Replaces the serving certificates of the old CA, one kubelet at a time.
 * @throws BootstrapError `refused` with the kubelets that keep one; `failed` if a kubelet does not get a new one
 */
export async function renewServingCertificates(context: RotationContext): Promise<void> {
  const { run, journal, connections } = context;
  const behind = workersBehind(run.config.cluster, journal);
  const findings: RotationDiagnostic[] = [];
  for (const kubelet of listRequestingKubelets(context).filter(({ node }) => !behind.includes(node))) {
    const node = [...connections.controlPlane, ...connections.workers].find(({ name }) => name === kubelet.node);
    const served = await readServed(context, connections.routesTo(kubelet.node, kubelet.address));
    // not from the old CA, so there is nothing to renew
    if (served === 'other') continue;

    // if an interrupted run has removed the old certificate, the kubelet is waiting for the approval of its request
    const isWaiting = served === 'none' && (await findRequest(context, kubelet)) !== undefined;
    if (served === 'old' && node && signsRequests(context)) await renewCertificate(context, node, kubelet);
    else if (isWaiting && signsRequests(context)) await awaitCertificate(context, kubelet);
    else findings.push(describeProblem(context, kubelet, served));
  }

  reportFindings(context, findings);
}

/** Without SSH: checks that the user has replaced the serving certificates. */
export async function checkServingCertificates(context: PhaseContext, evidence: Evidence): Promise<void> {
  const read = async (kubelet: RequestingKubelet) => ({
    kubelet,
    served: await readServed(context, kubelet.address.isLocal ? [] : [async () => kubelet.address]),
  });

  const results = await mapConcurrent(listRequestingKubelets(context), read, MACHINES_AT_ONCE);
  const unknown: string[] = [];
  for (const { kubelet, served } of results) {
    if (served === 'old') evidence.findings.push(describeProblem(context, kubelet, served));
    if (served === 'none') unknown.push(kubelet.node);
  }
  if (unknown.length) evidence.unverified.push(`the serving certificates of the kubelets of ${listed(unknown)}`);
}

function describeProblem(
  context: PhaseContext,
  { node, file }: RequestingKubelet,
  served: 'old' | 'none',
): RotationDiagnostic {
  const then = signsRequests(context)
    ? `${suggest('bootstrap apply --objects')} approves its request`
    : 'sign its request with the external CA';
  const hint = `on ${node}: \`rm -f ${shellQuoted(file)} && systemctl restart kubelet\`; then ${then}`;

  if (served === 'old')
    return kubeletFinding(node, 'the serving certificate of its kubelet was issued by the old CA', hint);
  return {
    ...kubeletFinding(node, 'its kubelet does not respond, or has no serving certificate', hint),
    severity: 'warning',
  };
}

/**
 * Which CA has issued the certificate that a kubelet presents; `none` if no connection returns a certificate.
 * @param connectors alternative connections to the kubelet, tried in order
 */
async function readServed(
  context: PhaseContext,
  connectors: readonly (() => Promise<Reach>)[],
): Promise<'old' | 'other' | 'none'> {
  const { signal } = context.run;
  const pair = caPair(context, 'kubernetes');
  for (const connect of connectors) {
    try {
      const leaf = await servedCertificate('the kubelet', { reach: await connect(), signal });
      return pair && comesFrom(leaf, pair.old) ? 'old' : 'other';
    } catch (error) {
      if (signal.aborted || !(error instanceof BootstrapError)) throw error;
    }
  }
  return 'none';
}

async function renewCertificate(
  context: RotationContext,
  node: ManagedNode,
  kubelet: RequestingKubelet,
): Promise<void> {
  const { run, journal } = context;
  await waitUntil(
    run,
    lastPlaced(journal) + run.settings.settleMs,
    'the controller-managers reload their CA (--settle)',
  );

  run.note(`renewing the serving certificate of the kubelet of ${node.name}`);
  await restartOnNode(context, node, async (permit) => {
    await permit.use(node.agent).restartKubeletWithout(kubelet.file);
    await awaitCertificate(context, kubelet);
  });
}

/**
 * Approves the kubelet's request, and waits until it presents its new certificate.
 * @throws BootstrapError `refused` if only the user can approve the request; this stops before another kubelet loses its certificate
 */
async function awaitCertificate(context: RotationContext, kubelet: RequestingKubelet): Promise<void> {
  const { run, connections } = context;
  const findings: RotationDiagnostic[] = [];

  const listPending = async () => {
    const served = await readServed(context, connections.routesTo(kubelet.node, kubelet.address));
    if (served === 'other') return [];

    const request = await findRequest(context, kubelet);
    if (request?.problem !== undefined) {
      const message = `its request for a serving certificate is not approved: ${request.problem}`;
      const hint = `if the request is correct, run \`kubectl certificate approve ${nameOf(request.object)}\``;
      findings.push(kubeletFinding(kubelet.node, message, hint));
      // stop polling: waiting does not resolve this
      return [];
    }

    if (request) await approve(await apiOf(context), request, { signal: run.signal });
    return [`${kubelet.node}: its kubelet has no new serving certificate`];
  };

  await awaitPhaseChecks(run, (options) => poll(options, listPending));
  reportFindings(context, findings);
}

async function findRequest(context: RotationContext, { node }: RequestingKubelet): Promise<KubeletRequest | undefined> {
  const { run, rendered } = context;
  const requests = await listPendingKubeletCsrs(await apiOf(context), run.config.cluster, rendered.identities);
  return requests.find((each) => each.node === node.toLowerCase());
}
