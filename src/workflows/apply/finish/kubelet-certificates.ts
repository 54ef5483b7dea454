import type { ApiClient } from '../../../clients/api-client.ts';
import { type Cluster, nodeNames } from '../../../config/cluster.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { pkiInventory } from '../../../pki/inventory.ts';
import type { Pki } from '../../../pki/pki.ts';
import {
  approve,
  type KubeletRequest,
  kubeletRequests,
  requestName,
} from '../../../rollout/objects/kubelet-requests.ts';
import { planChanges } from '../../../rollout/plan/has-changes.ts';
import type { ObjectChange } from '../../../rollout/plan/types.ts';
import { anyApi } from '../../../session/connections.ts';
import type { Run } from '../../../session/run.ts';
import { inOrderOf } from '../../../util/order.ts';
import { scaled } from '../../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../../util/wait.ts';
import type { MissingServingCertificates } from '../../desired/kubelet-certificates.ts';
import {
  findMissingServingCertificates,
  SERVING_CERTIFICATE_HINT,
  trustedIn,
} from '../../desired/kubelet-certificates.ts';
import type { ApiTaskContext } from '../context.ts';
import { updateControlPlane } from '../control-plane/update.ts';
import type { ApiTaskInput, TaskInput } from '../input.ts';
import { prePullStaticPodImages } from '../prepare/images.ts';
import { alwaysRun, defineApiTask, definePhase, type PlannedTask, type Task } from '../task.ts';

/**
 * The tasks for the serving certificates of kubelets: approving their requests, and then letting the API servers verify
 * them.
 */

/** Lets the API servers verify the certificates of kubelets, once all nodes have one. */
export const enableKubeletTlsVerification: Task = (input) => {
  const { unverified } = input;
  if (!unverified) return undefined;

  const what =
    'kube-apiserver will restart again to verify kubelet certificates, once all nodes have one from the cluster CA';
  return {
    warnings: [`${what}; nodes without one: ${[...unverified.uncertified.keys()].join(', ')}`],
    when: alwaysRun,
    run: async ({ run, plan, results, runMore }) => {
      const expectedSoon = new Set([...results.revisions.keys(), ...results.approved]);
      const wait = () => awaitServingCertificates(run, input, expectedSoon);
      // if the plan was empty, the user has confirmed nothing, so the next plan enables the verification
      results.uncertified = planChanges(plan)
        ? await run.step('checking the certificates of kubelets', wait)
        : unverified.uncertified;
      warnOfMissingServingCerts(run, results.uncertified);

      // `unverified.later` is the desired state with the verification turned on
      if (!results.uncertified.size)
        await runMore(unverified.later, [
          definePhase('prepare', [prePullStaticPodImages]),
          definePhase('control-plane', [updateControlPlane]),
        ]);
    },
  };
};

/** Warns about nodes that prevent the verification of kubelet certificates. */
export function warnOfMissingServingCerts({ warn }: Pick<Run, 'warn'>, uncertified: MissingServingCertificates): void {
  const nodes = [...uncertified].map(([node, why]) => `${node}: ${why}`);
  if (!nodes.length) return;
  const what = 'kube-apiserver does not verify kubelet certificates yet, because not all nodes have one';
  warn(`${what}; ${nodes.join('; ')}`, SERVING_CERTIFICATE_HINT);
}

/** The pending requests for serving certificates. Workers with `serverTLSBootstrap` send them regardless of the cluster file. */
export async function listPendingKubeletCsrs(
  api: ApiClient,
  cluster: Cluster,
  pki: Pki,
): Promise<readonly KubeletRequest[]> {
  const requests = await kubeletRequests(api, pkiInventory(cluster, pki.endpoints));
  return inOrderOf(nodeNames(cluster), requests, ({ node }) => node);
}

/** Approves the serving certificates that kubelets request, without showing them in the plan. */
export function approveKubeletCsrs(input: ApiTaskInput): PlannedTask<ApiTaskContext> | undefined {
  const { cluster } = input.config;
  if (input.access === 'read-only') return undefined;
  if (input.access === 'ssh' && !input.connections.controlPlane.length) return undefined;

  return {
    step: 'approving certificates of kubelets',
    when: ({ objects = [] }) => cluster.common.kubelet.serverCertificates || objects.some((each) => each.isApproval),
    run: async (context) => {
      const api = input.access === 'ssh' ? await anyApi(input.connections) : input.api;
      if (api) await approveValidCsrs(context, input, api);
    },
  };
}

/** Like `approveKubeletCsrs`, and the plan shows the requests that exist already. */
export const showAndApproveKubeletCsrs = defineApiTask(async (input) => {
  if (input.access === 'read-only') return undefined;

  const { api, config, rendered } = input;
  const requests = api ? await listPendingKubeletCsrs(api, config.cluster, rendered.identities) : [];
  const objects = requests.filter(({ problem }) => problem === undefined).map(approvalOf);
  return { ...approveKubeletCsrs(input), objects };
});

const approvalOf = (request: KubeletRequest): ObjectChange => ({
  kind: 'change',
  object: requestName(request),
  ref: { kind: 'CertificateSigningRequest', name: nameOf(request.object) },
  fields: ['status.conditions'],
  isApproval: true,
});

async function approveValidCsrs({ run, results }: ApiTaskContext, { config, rendered }: ApiTaskInput, api: ApiClient) {
  const approved = await approveRequests(
    run,
    api,
    await listPendingKubeletCsrs(api, config.cluster, rendered.identities),
  );
  results.objects.push(...approved.map(requestName));
  results.approved.push(...approved.map(({ node }) => node));
}

/** Approves valid certificate requests of kubelets and warns about the others. */
export async function approveRequests(
  { onEvent, signal, warn }: Run,
  api: ApiClient,
  requests: readonly KubeletRequest[],
) {
  const approved = requests.filter(({ problem }) => problem === undefined);
  for (const request of approved) {
    await approve(api, request, { signal });
    onEvent({ kind: 'object', object: requestName(request), what: 'approved' });
  }

  for (const { user, object, problem } of requests)
    if (problem !== undefined)
      warn(
        `CertificateSigningRequest ${nameOf(object)} of ${user} is not approved: ${problem}`,
        `\`kubectl describe csr ${nameOf(object)}\` shows it; \`kubectl certificate approve\` or \`deny\` decides`,
      );
  return approved;
}

/** Timeout in seconds for a kubelet to serve a new certificate. */
const SERVING_CERT_TIMEOUT_SECONDS = scaled(30);

/**
 * Waits until all kubelets serve a certificate from the cluster CA, unless a node lacks one that is not about to get it.
 * @param expectedSoon nodes that have just received a certificate, or are about to
 * @returns the nodes that still lack one
 */
async function awaitServingCertificates(
  { signal, waiting }: Run,
  { connections, rendered }: TaskInput,
  expectedSoon: ReadonlySet<string>,
) {
  let missing: MissingServingCertificates = new Map();
  const check = async (): Promise<CheckResult> => {
    missing = await findMissingServingCertificates(connections, trustedIn(rendered.identities));
    const pending = [...missing].map(([node, why]) => `${node}: ${why}`);
    const isWorthWaiting = [...missing.keys()].every((node) => expectedSoon.has(node));
    return isWorthWaiting ? checkResult(pending) : { kind: 'failed', pending };
  };

  await waitFor(check, { seconds: SERVING_CERT_TIMEOUT_SECONDS, signal, onPending: ([first = '']) => waiting(first) });
  return missing;
}
