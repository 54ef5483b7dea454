/** Checks what a ready API server does not prove: that writes pass admission, and that webhooks and aggregated APIs respond. */

import { type ApiAnswer, type ApiClient, isSuccess, messageOf, type ReadingApi } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { conditionOf, PATHS, type Webhook } from '../../kubernetes/api/objects.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { type JsonMap, textAt } from '../../util/json.ts';
import { groupByKey, listed, oneLine } from '../../util/text.ts';
import { type Admission, admissionText } from '../causes/api.ts';
import { type Finding, finding } from '../causes/table.ts';
import { CONFIG_MAP_PATH } from '../state/bootstrap-config-map.ts';
import { leasePath } from '../state/node-objects.ts';

export interface WriteChecks {
  readonly findings: readonly Finding[];
  /** Policies that deny writes which the cluster can do without. */
  readonly denials: readonly string[];
}

interface Write {
  readonly resource: string;
  readonly path: string;
  /** The object to create. Without it, the existing object at `path` is patched. */
  readonly object?: JsonMap;
}

const metadata = { generateName: 'bootstrap-status-' };

/** A pod for dry runs. It meets the Pod Security Standard `restricted`, which is checked before webhooks are called. */
export const TEST_POD = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata,
  spec: {
    securityContext: { runAsNonRoot: true, seccompProfile: { type: 'RuntimeDefault' } },
    containers: [
      {
        name: 'pause',
        image: 'registry.k8s.io/pause',
        securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } },
      },
    ],
  },
};

const testWrites = (node: string): readonly Write[] => [
  { resource: 'leases', path: leasePath('kube-controller-manager', 'kube-system') },
  { resource: 'leases', path: leasePath(node) },
  { resource: 'nodes', path: PATHS.nodes.named(node.toLowerCase()) },
  { resource: 'pods', path: PATHS.pods.in('default'), object: TEST_POD },
  { resource: 'configmaps', path: CONFIG_MAP_PATH },
  {
    resource: 'configmaps',
    path: PATHS.configMaps.in('default'),
    object: { apiVersion: 'v1', kind: 'ConfigMap', metadata },
  },
];

/** Longer than the 30 s that a webhook may take to fail: only the API's error message shows which webhook it is. */
export const WRITE_SECONDS = 35;

/**
 * Whether the API accepts writes. They are server-side dry runs, which pass through admission, but store nothing. A webhook that fails is
 * always a problem. A webhook or policy that denies a write does its job, unless the cluster cannot work without that write.
 * @param node a control-plane node
 */
export async function checkWrites(api: ApiClient, node: string, signal: AbortSignal): Promise<WriteChecks> {
  const [webhooks, ...sent] = await Promise.all([
    listWebhooks(api, signal),
    ...testWrites(node).map((write) => tryWrite(api, write, signal)),
  ]);
  const rejected = sent
    .filter((each) => each !== undefined)
    .map((each) => ({ ...each, by: admissionIn(each.answer, webhooks) }));
  const { findings, denials } = judgeRejections(rejected);

  const untested = webhooks.filter(({ name }) => !rejected.some(({ by }) => by?.name === name));
  return { findings: [...findings, ...(await missingServerFindings(api, untested, signal))], denials };
}

interface RejectedWrite extends Write {
  readonly answer: ApiAnswer;
  /** Undefined if the response names no webhook or policy. */
  readonly by: Admission | undefined;
}

/** @returns undefined if the API accepts the dry run, or does not respond */
async function tryWrite(api: ApiClient, write: Write, signal: AbortSignal) {
  const { path, object } = write;
  const request = { query: { dryRun: 'All' }, body: object ?? {}, seconds: WRITE_SECONDS, signal };
  const patch = { ...request, contentType: 'application/merge-patch+json' };

  const sending = object ? api.request('POST', path, request) : api.request('PATCH', path, patch);
  const answer = await sending.catch(ignoreProbeError);
  return answer && !isSuccess(answer) ? { ...write, answer } : undefined;
}

/** A webhook that cannot be called causes this status. */
const isInternalError = ({ status }: ApiAnswer): boolean => status === 500;

/** The start of a message, with the name of the webhook or policy. */
const REJECTION_PREFIX = /^.*?(failed to call webhook|denied (the )?request): /s;

/** Reports each webhook or policy once, with all resources that it rejects. */
function judgeRejections(rejected: readonly RejectedWrite[]): WriteChecks {
  const groups = groupByKey(rejected.map((each) => [`${each.by?.name} ${isInternalError(each.answer)}`, each]));

  const findings: Finding[] = [];
  const denials: string[] = [];
  for (const all of groups.values()) {
    const [first] = all;
    if (!first) continue;
    const { by, answer } = first;
    const resources = [...new Set(all.map(({ resource }) => resource))];
    const message = oneLine(messageOf(answer).replace(REJECTION_PREFIX, ''), 300);

    if (!by) {
      if (isInternalError(answer)) findings.push(finding('error', 'writes-fail', { resources, message }));
    } else if (isInternalError(answer)) {
      findings.push(finding('error', 'webhook-fails', { ...by, resources, message }));
    } else if (resources.includes('leases')) {
      // Leader elections and the heartbeats of kubelets need Leases, so this denial breaks the cluster.
      findings.push(finding('error', 'writes-denied', { ...by, resources, message }));
    } else if (resources.includes('configmaps')) {
      denials.push(`${admissionText(by)} denies test writes of ${listed(resources)}: ${message}`);
    }
  }
  return { findings, denials };
}

type FoundWebhook = Admission & { readonly webhook: Webhook };

async function listWebhooks(api: ReadingApi, signal: AbortSignal): Promise<readonly FoundWebhook[]> {
  const kinds = [
    ['MutatingWebhookConfiguration', PATHS.mutatingWebhooks.all],
    ['ValidatingWebhookConfiguration', PATHS.validatingWebhooks.all],
  ] as const;
  const lists = kinds.map(async ([kind, path]) => {
    const configurations = (await api.list(path, { signal }).catch(ignoreProbeError)) ?? [];
    return configurations.flatMap((configuration) =>
      (configuration.webhooks ?? []).map((webhook) => ({
        kind,
        object: oneLine(nameOf(configuration), 253),
        name: oneLine(webhook.name ?? '', 253),
        webhook,
      })),
    );
  });
  return (await Promise.all(lists)).flat();
}

const POLICY_AND_BINDING = /(ValidatingAdmission)?[Pp]olicy ['"]([\w.:-]+)['"] with binding ['"]([\w.:-]+)['"]/;

/**
 * The webhook or policy that has rejected a write. Only the error message contains its name
 * (apiserver/pkg/admission/plugin: webhook/errors, policy/validating, policy/mutating).
 */
function admissionIn(answer: ApiAnswer, webhooks: readonly FoundWebhook[]): Admission | undefined {
  const message = textAt(answer.body, 'message');
  const [, validating, policy, binding] = POLICY_AND_BINDING.exec(message) ?? [];
  if (policy && binding)
    return {
      kind: validating ? 'ValidatingAdmissionPolicyBinding' : 'MutatingAdmissionPolicyBinding',
      object: binding,
      name: policy,
    };

  const found = webhooks.find(({ name }) => message.includes(`webhook "${name}"`));
  return found && { kind: found.kind, object: found.object, name: found.name };
}

/** Finds webhooks whose Service has no ready pod. This also covers the webhooks that no test write triggers. */
async function missingServerFindings(
  api: ReadingApi,
  webhooks: readonly FoundWebhook[],
  signal: AbortSignal,
): Promise<readonly Finding[]> {
  const required = webhooks.filter(({ webhook }) => webhook.failurePolicy !== 'Ignore' && webhook.rules?.length);
  // one for each configuration and Service
  const distinct = new Map(
    required.map((each) => [JSON.stringify([each.kind, each.object, each.webhook.clientConfig?.service?.name]), each]),
  );

  const found = await mapConcurrent(
    [...distinct.values()],
    async ({ webhook, ...admission }): Promise<readonly Finding[]> => {
      const { namespace, name } = webhook.clientConfig?.service ?? {};
      if (!namespace || !name) return [];

      const query = { labelSelector: `kubernetes.io/service-name=${name}` };
      const slices = await api.list(PATHS.endpointSlices.in(namespace), { query, signal });
      const hasReadyPod = slices.some(({ endpoints }) =>
        endpoints?.some(({ conditions }) => conditions?.ready !== false),
      );
      if (hasReadyPod) return [];

      const service = await api.get(PATHS.services.named(namespace, name), { signal });
      if (service?.spec?.type === 'ExternalName') return [];
      return [finding('warning', 'webhook-without-server', { ...admission, service: oneLine(`${namespace}/${name}`) })];
    },
  ).catch(ignoreProbeError);
  return found?.flat() ?? [];
}

/** The names of the webhooks whose Service has no ready pod. */
export async function findWebhooksWithoutServer(api: ReadingApi, signal: AbortSignal): Promise<readonly string[]> {
  const found = await mapConcurrent(await listWebhooks(api, signal), async (webhook) =>
    (await missingServerFindings(api, [webhook], signal)).map(() => webhook.name),
  );
  return found.flat();
}

/** APIs that other servers provide, such as the metrics API, and that the API server cannot reach. */
export async function checkAggregatedApis(api: ReadingApi, signal: AbortSignal): Promise<readonly Finding[]> {
  const query = { labelSelector: '!kube-aggregator.kubernetes.io/automanaged' };
  const all = (await api.list(PATHS.apiServices.all, { query, signal }).catch(ignoreProbeError)) ?? [];
  return all.flatMap((each) => {
    const service = each.spec?.service;
    const available = conditionOf(each, 'Available');
    if (!service || available?.status !== 'False') return [];

    const evidence = {
      name: oneLine(nameOf(each), 253),
      service: oneLine(`${service.namespace}/${service.name}`),
      why: oneLine(available.message || available.reason || 'unknown'),
    };
    return [finding('warning', 'aggregated-api', evidence)];
  });
}
