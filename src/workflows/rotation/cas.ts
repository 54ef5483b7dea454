/**
 * The checks and waits between the phases of a CA rotation, which phases.ts lists: `trust` adds the new CA, `issue`
 * switches to its certificates, and `distrust` removes the old CA. A "survey" (survey.ts) finds the clients that the
 * next phase would lock out.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { inspectFiles, keepsKey } from '../../pki/rotation/files.ts';
import {
  changesSigner,
  currentRecord,
  isRollback,
  type Journal,
  lastPlaced,
  removesTrust,
  sidesOf,
} from '../../pki/rotation/journal.ts';
import { serverTrustOf } from '../../pki/trust/chain.ts';
import { removedByRotation } from '../../pki/trust/retired.ts';
import { certificatesOf } from '../../pki/trust/trust-bundles.ts';
import { type Certificate, shareAuthority } from '../../pki/x509/certificate.ts';
import { keyFingerprint } from '../../pki/x509/keys.ts';
import { authorityOf } from '../../render/credentials/kubeconfig.ts';
import { SERVER_TRUST_FILE } from '../../render/credentials/pki-files.ts';
import { manifestPath } from '../../render/draft-node.ts';
import { PKI } from '../../render/layout.ts';
import { argValue } from '../../render/manifests/flag-use.ts';
import {
  removeFromAuthentication,
  waitForAuthentication,
  waitForRootCas,
} from '../../rollout/objects/wait-for-trust.ts';
import { readyApi } from '../../session/connections.ts';
import { suggest } from '../../util/advice.ts';
import { checkResult, type WaitOptions, waitFor } from '../../util/wait.ts';
import { findMissingServingCertificates } from '../desired/kubelet-certificates.ts';
import {
  apiOf,
  type ContextWithApi,
  caPair,
  type DirectContext,
  type PhaseContext,
  type RotationContext,
  workersBehind,
} from './context.ts';
import {
  findingText,
  isBlocking,
  type RotationDiagnostic,
  rejectBlocking,
  restartWorkloadsOrReject,
} from './findings.ts';
import { CLOCK_TOLERANCE_MS, SIGNER_RELOAD_MS, type SigningTime } from './kubelet-issuer.ts';
import { bothTrustedSince, podsUpdatedAt } from './pod-cas.ts';
import { adviseOnPools } from './pools.ts';
import { kubeletFinding, type SurveyInput, surveyBeforeDistrust, surveyBeforeIssue } from './survey.ts';
import { warnAboutUserKubeconfigs } from './user-kubeconfigs.ts';
import { awaitPhaseChecks, waitUntil } from './wait.ts';

/** Ensures that all clients trust the new CA before servers use it. */
export function checkBeforeIssue(context: RotationContext): Promise<void> {
  warnAboutUserKubeconfigs(context.run);
  return checkClients(context, surveyBeforeIssue);
}

/** Ensures that all clients trust the new CA, and that no client still has a certificate of the old CA. */
export function checkBeforeDistrust(context: RotationContext): Promise<void> {
  const { connections, journal } = context;
  return checkClients(context, async (input) => {
    const identities = await Promise.all(
      connections.controlPlane.map(async ({ name, agent }) => [name, await agent.kubeletIdentity()] as const),
    );
    const findings = await surveyBeforeDistrust({
      ...input,
      signing: signingTime(journal, context.run.config.cluster),
      kubeletIdentities: new Map(identities),
    });
    return isRollback(journal) ? findings : [...findings, ...(await servingFindings(context))];
  });
}

/** The checks before `issue` or `distrust` that need no SSH. The user has already waited for processes to reload their files. */
export async function checkClientsDirectly(
  context: DirectContext,
  signing = signingTime(context.journal, context.run.config.cluster),
): Promise<void> {
  // the journal is still at the delivered phase: if that changed the signer, the next one removes trust
  const survey: Survey = changesSigner(context.journal)
    ? (input) => surveyBeforeDistrust({ ...input, signing, kubeletIdentities: new Map() })
    : surveyBeforeIssue;
  await restartWorkloadsOrReject(context, () => surveyUntilStable(context, survey), podsUpdatedAt(context.journal));
}

/**
 * The times that show which CA has signed the certificate of a kubelet: from `since` on, it was certainly the CA that the
 * rotation keeps. All limits allow for clocks that differ.
 * @param journal in the phase that changes the signer
 */
export function signingTime(journal: Journal, cluster: Cluster): SigningTime {
  // without SSH, the user installs the files at an unknown time after their steps were printed
  const { seen, placed } = currentRecord(journal);
  const switched = seen ?? placed;
  const since = (switched ? Date.parse(switched) : Date.now()) + SIGNER_RELOAD_MS + CLOCK_TOLERANCE_MS;
  const duration = signingDuration(cluster);
  const issue = journal.records.find(({ phase }) => phase === 'issue');
  const begun = (issue ? Date.parse(issue.begun) : Date.now()) - CLOCK_TOLERANCE_MS;
  return isRollback(journal) ? { since, duration, before: begun } : { since, duration, notBefore: begun };
}

type Survey = (input: SurveyInput) => Promise<readonly RotationDiagnostic[]>;

/** Milliseconds after which pods that reload a changed CA have done so: the interval of client-go. */
const POD_RELOAD_MS = 5 * 60_000;

/**
 * Searches for clients that would lose access, waits until all processes have had time to reload their files, and searches again.
 * @throws BootstrapError `refused` with every client that would lose access in the next phase
 */
async function checkClients(context: RotationContext, survey: Survey): Promise<void> {
  const { run, journal } = context;
  const podsUpdated = podsUpdatedAt(journal);
  const findProblems = () => surveyUntilStable(context, survey);

  // report blockers before the wait, not after it
  const acceptedLosses = await restartWorkloadsOrReject(context, findProblems, podsUpdated);

  await waitUntil(run, lastPlaced(journal) + run.settings.settleMs, 'all processes reload their files (--settle)');
  if (acceptedLosses.some(({ code }) => code === 'pods'))
    await waitUntil(run, podsUpdated + POD_RELOAD_MS, 'pods reload the CA if they can');
  rejectBlocking(context, await findProblems());
}

/** Objects that the control plane updates automatically after a CA change. */
const TRANSIENT = new Set<RotationDiagnostic['code']>([
  'kube-root-ca.crt',
  'extension-apiserver-authentication',
  'token-secret',
]);
/** Timeout in seconds for these updates: kube-apiservers check every minute. */
const TRANSIENT_SECONDS = 90;

/** Repeats a survey until only problems remain that waiting does not resolve, or the timeout is reached. */
async function surveyUntilStable(context: ContextWithApi, survey: Survey) {
  const { run } = context;
  let findings: readonly RotationDiagnostic[] = [];

  const checkSettled = async () => {
    const input = await surveyInput(context);
    findings = input.kubernetes || input.frontProxy ? await survey(input) : [];
    const pending = findings.filter((finding) => isBlocking(finding) && TRANSIENT.has(finding.code));
    return checkResult(pending.map(findingText));
  };

  const onPending = ([first = '']: readonly string[]) =>
    run.waiting(`waiting up to ${TRANSIENT_SECONDS} s for the control plane to update it: ${first}`);
  await waitFor(checkSettled, { seconds: TRANSIENT_SECONDS, pauseMs: 5000, signal: run.signal, onPending });
  run.waiting('');
  return adviseOnPools(context, findings);
}

async function surveyInput(context: ContextWithApi): Promise<SurveyInput> {
  const { run, journal } = context;
  const { cluster } = run.config;
  const behind = workersBehind(cluster, journal);
  return {
    api: await apiOf(context),
    kubernetes: caPair(context, 'kubernetes'),
    frontProxy: caPair(context, 'front-proxy'),
    // in a rollback, no pod is too old: pods from before the rotation trust the old CA, which is kept
    trustedSince: isRollback(journal) ? 0 : bothTrustedSince(journal),
    podsUpdated: isRollback(journal) ? 0 : podsUpdatedAt(journal),
    updatedNodes: allNodes(cluster)
      .map(({ name }) => name)
      .filter((name) => !behind.includes(name)),
    workersBehind: behind,
    now: Date.now(),
    signal: run.signal,
  };
}

/** Kubelets that request their serving certificates may still use one from the old CA. */
async function servingFindings(context: RotationContext): Promise<readonly RotationDiagnostic[]> {
  const { cluster } = context.run.config;
  const pair = caPair(context, 'kubernetes');
  if (!cluster.checksKubelets || !pair) return [];

  const listedNodes = new Set(allNodes(cluster).map(({ name }) => name));
  const uncertified = await findMissingServingCertificates(context.connections, pair.fresh);
  const unlisted = [...uncertified].filter(([node]) => !listedNodes.has(node));
  return unlisted.map(([node, why]) => {
    const message = `\`kubectl logs\` and \`exec\` would fail there: ${why}`;
    const renew = 'rm /var/lib/kubelet/pki/kubelet-server-current.pem && systemctl restart kubelet';
    const hint = `on ${node}: \`${renew}\`; then ${suggest('bootstrap apply')} approves a new certificate`;
    return kubeletFinding(node, message, hint);
  });
}

/** Milliseconds: the default of --cluster-signing-duration of kube-controller-manager. */
const YEAR_MS = 8760 * 3_600_000;

/**
 * How long the certificates are valid that kube-controller-manager signs. If the nodes differ, the longest duration is
 * used: it gives the earliest estimate of when a certificate was signed.
 */
function signingDuration({ controlPlaneNodes: nodes }: Cluster): number {
  const given = nodes.map(({ controllerManager }) => argValue(controllerManager.extraArgs, 'cluster-signing-duration'));
  return Math.max(...given.map((text) => parseDuration(text ?? '') ?? YEAR_MS));
}

/** Waits until pods and aggregated API servers can read the trusted CAs in the API. */
export async function awaitPublishedCas(context: RotationContext): Promise<void> {
  const { run, journal, rendered, connections } = context;
  const bundle = (name: AuthorityName) =>
    journal.subjects.includes(name) ? rendered.identities.authorities.get(name)?.bundle : undefined;
  const clientCas = bundle('kubernetes');
  const frontProxy = bundle('front-proxy');
  if (clientCas === undefined && frontProxy === undefined) return;

  const api = await readyApi(connections);
  if (clientCas !== undefined) await awaitPhaseChecks(run, (options) => waitForPodCas(context, api, options));

  const wanted = { 'client-ca-file': clientCas, 'requestheader-client-ca-file': frontProxy };
  await awaitPhaseChecks(run, (options) => waitForAuthentication(api, wanted, options));
}

/** Waits until pods get the cluster CAs of this phase. A `--root-ca-file` of the user may have more CAs, and may lack the issuers. */
export function waitForPodCas(context: PhaseContext, api: ApiClient, options: WaitOptions) {
  const { journal, rendered } = context;
  const authority = authorityOf(rendered.identities, 'kubernetes');
  const defaultFlag = `--root-ca-file=${authority.chain ? SERVER_TRUST_FILE : `${PKI}/ca-bundle.crt`}`;
  const hasOwnFile = rendered.fileSets
    .flatMap(({ files }) => files)
    .some(({ path, content }) => path === manifestPath('kube-controller-manager') && !content.includes(defaultFlag));
  if (!hasOwnFile) return waitForRootCas(api, serverTrustOf(authority), options);

  const isRemoval = removesTrust(journal, currentRecord(journal).phase);
  const removed = certificatesOf(isRemoval ? (caPair(context, 'kubernetes')?.old ?? '') : '');
  return waitForRootCas(api, authority.bundle, options, (ca) => !shareAuthority([ca], removed));
}

/** Like `awaitPublishedCas`, and removes the old CA from the API. */
export async function awaitOldCaUnpublished(context: RotationContext): Promise<void> {
  await awaitPublishedCas(context);
  const api = await readyApi(context.connections);
  await awaitPhaseChecks(context.run, (options) => unpublishOldCas(context, api, options));
}

/** Removes the CAs that this phase no longer trusts from the ConfigMap for aggregated API servers. */
export function unpublishOldCas({ run, journal }: PhaseContext, api: ApiClient, options: WaitOptions) {
  const isRemoved = (ca: Certificate, name: AuthorityName) => {
    if (!journal.subjects.includes(name)) return false;
    const files = inspectFiles(run.store, journal, name);
    // the journal has the fingerprint even if the certificate is lost
    const isOld = !keepsKey(files) && keyFingerprint(ca.publicKey) === files.keys[sidesOf(journal).removed].fingerprint;
    return isOld || shareAuthority([ca], removedByRotation(files));
  };
  return removeFromAuthentication(api, isRemoved, options);
}
