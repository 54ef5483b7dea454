import type { ApiClient } from '../clients/api-client.ts';
import { seenIn } from '../clients/probe-error.ts';
import { undecodableVersions } from '../kubernetes/api-versions.ts';
import { nameOf } from '../kubernetes/manifest.ts';
import { below, isMap, type JsonMap, listAt, textAt } from '../util/json.ts';

const SECONDS = 30;
const REQUESTED = /^apiserver_requested_deprecated_apis\{/;

/**
 * API versions that clients of an API server have used since it started, and that a minor version removes: `flowschemas v1beta3
 * (flowcontrol.apiserver.k8s.io)`.
 * @returns the error as text if the API server does not respond
 */
export async function removedApis(api: ApiClient, minor: number): Promise<readonly string[] | string> {
  try {
    const { status, text } = await api.request('GET', '/metrics', { seconds: SECONDS, lines: REQUESTED });
    return status === 200 ? removedIn(text, minor) : `it responds with ${status}`;
  } catch (error) {
    return seenIn(error);
  }
}

/** Parses `apiserver_requested_deprecated_apis` (k8s.io/apiserver, pkg/endpoints/metrics). */
export function removedIn(metrics: string, minor: number): readonly string[] {
  const asked = metrics.matchAll(/^apiserver_requested_deprecated_apis\{([^}]*)\} [1-9]/gm);
  const found = [...asked].flatMap(([, labels = '']) => {
    const label = (name: string) => new RegExp(`\\b${name}="([^"]*)"`).exec(labels)?.[1] ?? '';
    const [, removed] = /^1\.(\d+)$/.exec(label('removed_release')) ?? [];
    const group = label('group');
    const what = `${label('resource')} ${label('version')}${group ? ` (${group})` : ''}`;
    return removed !== undefined && Number(removed) <= minor ? [what] : [];
  });
  return [...new Set(found)].sort();
}

/** Existing kinds of objects that API servers of this minor version cannot read: `workloads.v1alpha2.scheduling.k8s.io`. */
export async function unreadableObjects(api: ApiClient, minor: number): Promise<readonly string[]> {
  const { histories } = await import('../kubernetes/data.ts');
  const found = undecodableVersions(minor, histories.kubernetes.apiVersions).map(async (groupVersion) => {
    const [group, version] = groupVersion.split('/');
    const { body: known } = await api.request('GET', `/apis/${groupVersion}`);
    // without subresources such as `status`
    const resources = listAt(known, 'resources').flatMap((each) => textAt(each, 'name').match(/^[^/]+$/) ?? []);
    const stored = resources.map(async (resource) => {
      const { body } = await api.request('GET', `/apis/${groupVersion}/${resource}`, { query: { limit: 1 } });
      return listAt(body, 'items').length ? [`${resource}.${version}.${group}`] : [];
    });
    return (await Promise.all(stored)).flat();
  });
  return (await Promise.all(found)).flat();
}

const WEBHOOKS = ['mutatingwebhookconfigurations', 'validatingwebhookconfigurations'] as const;

/** Resources that a control plane writes during an upgrade. */
const OWN = new Set(['*', '*/*', 'pods', 'pods/*', 'nodes', 'nodes/*', 'leases', 'configmaps']);

/**
 * Admission webhooks that would block these writes, because their Service has no ready endpoints: `gatekeeper/check.example.com
 * (Service ops/gatekeeper)`.
 */
export async function deadWebhooks(api: ApiClient): Promise<readonly string[]> {
  const configurations = await Promise.all(
    WEBHOOKS.map((kind) => api.list(`/apis/admissionregistration.k8s.io/v1/${kind}`)),
  );
  const all = configurations.flat().flatMap((configuration) =>
    listAt(configuration, 'webhooks')
      .filter(isMap)
      .filter((webhook) => textAt(webhook, 'failurePolicy') !== 'Ignore' && isForOwn(webhook))
      .map((webhook) => ({ name: `${nameOf(configuration)}/${nameOf({ metadata: webhook })}`, webhook })),
  );
  const found = all.map(async ({ name, webhook }) => {
    const service = below(webhook, 'clientConfig', 'service');
    // webhooks outside of the cluster cannot be checked
    if (!isMap(service)) return [];
    const [namespace, to] = [textAt(service, 'namespace'), textAt(service, 'name')];
    const path = `/apis/discovery.k8s.io/v1/namespaces/${encodeURIComponent(namespace)}/endpointslices`;
    const slices = await api.list(path, { query: { labelSelector: `kubernetes.io/service-name=${to}` } });
    const answers = slices
      .flatMap((slice) => listAt(slice, 'endpoints'))
      .some((endpoint) => below(endpoint, 'conditions', 'ready') !== false);
    return answers ? [] : [`${name} (Service ${namespace}/${to})`];
  });
  return (await Promise.all(found)).flat();
}

function isForOwn(webhook: JsonMap): boolean {
  return listAt(webhook, 'rules').some((rule) =>
    listAt(rule, 'resources').some((resource) => OWN.has(String(resource))),
  );
}
