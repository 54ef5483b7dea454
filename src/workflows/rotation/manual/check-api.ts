/**
 * For a rotation without SSH (see next-phase.ts): checks through the API that the user has installed the files of the
 * current phase.
 */

import { askKubelet, type KubeletObservation } from '../../../clients/kubelet-client.ts';
import { keyIdOf, mintToken, signedWith } from '../../../clients/service-account-tokens.ts';
import { allNodes } from '../../../config/cluster.ts';
import { bundlesInClusterInfo, CLUSTER_INFO_PATH } from '../../../health/certificates/held.ts';
import { KUBELET_OWN } from '../../../health/certificates/inventory.ts';
import { desiredPods } from '../../../health/pods/desired.ts';
import { mirrorPods } from '../../../health/pods/mirror-pod.ts';
import { isUpToDate, readApiRecord } from '../../../health/state/generations.ts';
import { isOfControlPlane } from '../../../health/state/through-api.ts';
import { nameOf, readManifest } from '../../../kubernetes/api/manifest.ts';
import { conditionOf, PATHS } from '../../../kubernetes/api/objects.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { changesSigner, currentRecord, isOnlyPrepared, removesTrust, sidesOf } from '../../../pki/rotation/journal.ts';
import { type CaPair, trustsAll } from '../../../pki/trust/trust-bundles.ts';
import { readCertificate } from '../../../pki/x509/certificate.ts';
import { publicKeyOf } from '../../../pki/x509/keys.ts';
import { authorityOf, keyPairOf } from '../../../render/credentials/kubeconfig.ts';
import { INPUTS_DIGEST, MANIFEST_DIGEST } from '../../../render/manifests/stamp.ts';
import { ROOT_CA, waitForAuthentication } from '../../../rollout/objects/wait-for-trust.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { pendingText } from '../../../util/failed-check.ts';
import { listAt, textAt } from '../../../util/json.ts';
import { isoSeconds, listed } from '../../../util/text.ts';
import { signingTime, waitForPodCas } from '../cas.ts';
import { caPair, type DirectContext } from '../context.ts';
import { listNodesForRotation, type RotationDiagnostic } from '../findings.ts';
import { endsAt, issuerOfKubelet, type SigningTime } from '../kubelet-issuer.ts';
import { acceptsTokenKey } from '../service-account.ts';
import { kubeletFinding, lastKubeletCertificates } from '../survey.ts';
import type { Evidence } from './evidence.ts';

/**
 * Checks what the API shows of the current phase.
 * @throws ProbeError if it stops responding
 */
export async function checkThroughApi(context: DirectContext, evidence: Evidence): Promise<void> {
  const { run, journal, rendered, api } = context;
  const nodes = await listNodesForRotation({ api, signal: run.signal });
  // the file sets of control-plane nodes come first
  const controlPlane = rendered.fileSets.slice(0, run.config.cluster.controlPlaneNodes.length);
  for (const fileSet of controlPlane) {
    const node = nodes.find((each) => nameOf(each) === fileSet.node.toLowerCase());
    // the mirror pods of a kubelet that does not report are not checked, because they only show their last known state
    if (!node || conditionOf(node, 'Ready')?.status === 'Unknown')
      evidence.problems.push(`${fileSet.node}: its kubelet does not report to the API`);
    else evidence.problems.push(...(await checkPods(context, fileSet)));
  }

  if (isOnlyPrepared(journal)) return;
  // the record of trusted keys is checked, because some phases change nothing else that the API shows
  if (!isUpToDate(rendered.trust, await readApiRecord(api)))
    evidence.problems.push('the phase is not recorded in the API');
  if (journal.subjects.includes('service-account'))
    evidence.problems.push(...(await checkTokenKeys(context, evidence)));
  else evidence.problems.push(...(await checkPublishedCas(context)));

  await checkKubelets(context, new Set(nodes.map(nameOf)), evidence);
}

async function checkPods({ run, api }: DirectContext, fileSet: NodeFiles): Promise<readonly string[]> {
  const files = fileSet.files.filter(isOfControlPlane);
  const pods = desiredPods({ ...fileSet, files });
  const names = pods.map(({ name }) => name);
  const found = await mirrorPods(api, names, { node: fileSet.node, pods }, { signal: run.signal });

  return pods.flatMap(({ name, component }, i) => {
    const pod = found.get(name);
    if (!pod) return [`${name}: does not run`];

    // etcd's manifest may differ from the rendered one, because `apply` keeps the flags with which a member has joined
    const digestAnnotation = component === 'etcd' ? INPUTS_DIGEST : MANIFEST_DIGEST;
    const desired = textAt(readManifest(files[i]?.content ?? ''), 'metadata', 'annotations', digestAnnotation);
    if (pod.annotations[digestAnnotation] !== desired)
      return [`${name}: does not run with the manifest in nodes/${fileSet.node}`];
    return pod.ready ? [] : [`${name}: is not ready`];
  });
}

async function checkTokenKeys(context: DirectContext, { unverified }: Evidence): Promise<readonly string[]> {
  const { run, journal, rendered, api } = context;
  const { signal } = run;
  const token = await mintToken(api, { signal });
  if (signedWith(token) !== keyIdOf(publicKeyOf(rendered.identities.serviceAccount.key)))
    return [`${api.what}: does not have the sa.key of this phase`];

  // the removed key must be rejected, the kept key accepted
  const isRemoval = removesTrust(journal, currentRecord(journal).phase);
  const isAccepted = await acceptsTokenKey(api, context, sidesOf(journal)[isRemoval ? 'removed' : 'kept']);
  if (isAccepted === undefined) {
    unverified.push('that the API rejects tokens of the removed key: that key is not here');
    return [];
  }

  const mustBeAccepted = !isRemoval;
  return isAccepted === mustBeAccepted ? [] : [`${api.what}: does not have the sa.pub of this phase`];
}

async function checkPublishedCas(context: DirectContext): Promise<readonly string[]> {
  const { run, journal, rendered, api } = context;
  const { signal } = run;
  const ifRotated = (name: 'kubernetes' | 'front-proxy') =>
    journal.subjects.includes(name) ? authorityOf(rendered.identities, name) : undefined;
  const clusterCa = ifRotated('kubernetes');
  const frontProxy = ifRotated('front-proxy');
  if (!clusterCa && !frontProxy) return [];

  const withoutWaiting = { seconds: 0, signal };
  const wanted = { 'client-ca-file': clusterCa?.bundle, 'requestheader-client-ca-file': frontProxy?.bundle };
  const problems = (await waitForAuthentication(api, wanted, withoutWaiting)).map(pendingText);
  if (!clusterCa) return problems;

  const pendingRootCas = await waitForPodCas(context, api, withoutWaiting);
  problems.push(...pendingRootCas.map(pendingText));

  const published = bundlesInClusterInfo(await api.get(CLUSTER_INFO_PATH, { signal }));
  if (!published.every((each) => trustsAll(each, clusterCa.bundle, 'exactly')))
    problems.push('cluster-info does not contain exactly the trusted CAs');
  return problems;
}

/** Each phase restarts the kubelets, which read the cluster CA and their own certificate only at startup. */
async function checkKubelets(
  context: DirectContext,
  registered: ReadonlySet<string>,
  evidence: Evidence,
): Promise<void> {
  const { run, journal, api } = context;
  const pair = caPair(context, 'kubernetes');
  if (!pair) return;

  const { signal } = run;
  const all = allNodes(run.config.cluster).map(({ name }) => name);
  const missing = all.filter((name) => !registered.has(name.toLowerCase()));
  if (missing.length) evidence.unverified.push(`nodes that are not registered: ${listed(missing)}`);

  const begun = Date.parse(currentRecord(journal).begun);
  const issued = await lastKubeletCertificates({ api, signal }, pair);
  const present = all.filter((name) => !missing.includes(name));
  const kubelets = await mapConcurrent(present, async (node) => ({
    ...(await askKubelet(api, node.toLowerCase(), Date.now(), { signal })),
    node,
  }));
  const signing = signingTimeOfSteps(context, kubelets);
  evidence.signing = signing;

  const findProblem = (kubelet: KubeletObservation): RotationDiagnostic | undefined => {
    const { node } = kubelet;
    if (kubelet.startedAt === undefined) {
      const message = `its kubelet cannot be checked (${kubelet.problem ?? 'it has no metrics'})`;
      return kubeletFinding(node, message, 'start it, and repeat the steps for this node');
    }

    if (kubelet.startedAt < begun - START_PRECISION_MS) {
      const message = `its kubelet has not restarted since ${isoSeconds(kubelet.startedAt)}`;
      return kubeletFinding(node, message, 'repeat the steps for this node');
    }

    if (!changesSigner(journal)) return undefined;
    const issuer = issuerOf(context, kubelet, issued.get(node.toLowerCase()), { pair, signing });
    if (issuer === 'new') return undefined;

    const verdict = issuer === 'old' ? 'was issued by the old CA' : 'may be from the old CA';
    const hint = `on ${node}: copy its files, then \`rm ${KUBELET_OWN} && systemctl restart kubelet\``;
    return kubeletFinding(node, `the client certificate of its kubelet ${verdict}`, hint);
  };

  evidence.findings.push(...kubelets.flatMap((kubelet) => findProblem(kubelet) ?? []));
}

/** Linux reports the time of the boot, and so the start of a process, in whole seconds. */
const START_PRECISION_MS = 1000;

/** The ends of certificates and the starts of processes are reported in whole seconds, and are read a moment later. */
const ESTIMATE_PRECISION_MS = 10_000;

/**
 * Like `signingTime`, with an earlier `since` if the restarts of the kubelets allow it.
 *
 * The next run may come days after the delivery, and kubelets, also those of pools, have got certificates in the meantime.
 * The printed steps restart the control-plane kubelets only after a wait for the controller-managers to load the new CA. So
 * that CA has signed since the first of these restarts.
 */
export function signingTimeOfSteps(
  { run, journal }: DirectContext,
  kubelets: readonly KubeletObservation[],
): SigningTime {
  const { cluster } = run.config;
  const signing = signingTime(journal, cluster);
  const controlPlane = kubelets.filter(({ node }) => cluster.controlPlaneNodes.some(({ name }) => name === node));
  const firstRestart = Math.min(...controlPlane.map(({ startedAt = 0 }) => startedAt));

  const begun = Date.parse(currentRecord(journal).begun);
  if (firstRestart < begun) return signing;
  return { ...signing, since: Math.min(signing.since, Math.max(begun, firstRestart - ESTIMATE_PRECISION_MS)) };
}

/** Like `issuerOfKubelet`, for a node that may also use the certificate in `nodes/`. */
function issuerOf(
  { journal, rendered }: DirectContext,
  kubelet: KubeletObservation,
  requested: { readonly isOld: boolean; readonly notAfter: number } | undefined,
  rotation: { readonly pair: CaPair; readonly signing: SigningTime },
) {
  const { node, certificateEnds: ends } = kubelet;
  // without certificate rotation, the kubelet reports no expiry, and uses the copied file
  if (ends === undefined) return 'new';
  if (requested && endsAt(requested.notAfter, ends)) return requested.isOld ? 'old' : 'new';

  const copied = readCertificate(keyPairOf(rendered.identities, node, 'kubelet').certificate);
  if (endsAt(copied.notAfter, ends)) return 'new';

  // a certificate from this phase would have matched `requested` above, unless the API has already deleted its request
  const now = Date.now();
  if (requested?.isOld || now - Date.parse(currentRecord(journal).begun) < REQUEST_RETENTION_MS) return 'old';
  return issuerOfKubelet(kubelet, undefined, { ...rotation, now });
}

/** How long the API lists an approved request (pkg/controller/certificates/cleaner). */
const REQUEST_RETENTION_MS = 3_600_000;

/** When pods got both CAs, by the clock of the API server; undefined if that is unknown. */
export async function readPodCasUpdate({ run, api }: DirectContext): Promise<Date | undefined> {
  const configMap = await api.get(PATHS.configMaps.named('kube-system', ROOT_CA), { signal: run.signal });
  const times = listAt(configMap, 'metadata', 'managedFields').map((each) => textAt(each, 'time'));
  const last = times.filter(Boolean).sort().at(-1);
  return last === undefined ? undefined : new Date(last);
}
