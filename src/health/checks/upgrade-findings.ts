/** Finds what would break a Kubernetes upgrade: removed APIs that are in use, unreadable objects, and webhooks without a server. */

import type { ApiClient } from '../../clients/api-client.ts';
import { bodyOf } from '../../clients/api-client.ts';
import { seenIn } from '../../clients/probe-error.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import type { ApiObject, ApiResourceList, List, Webhook } from '../../kubernetes/api/objects.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import { undecodableVersions } from '../../kubernetes/flags/api-versions.ts';

const METRICS_SECONDS = 30;
const DEPRECATED_API_METRIC = /^apiserver_requested_deprecated_apis\{/;

/**
 * API versions that clients of an API server have used since it started, and that a minor version removes: `flowschemas v1beta3
 * (flowcontrol.apiserver.k8s.io)`.
 * @returns the error as text if the API server does not respond
 */
export async function removedApis(api: ApiClient, minor: number): Promise<readonly string[] | string> {
  try {
    const { status, text } = await api.request('GET', '/metrics', {
      seconds: METRICS_SECONDS,
      lines: DEPRECATED_API_METRIC,
    });
    return status === 200 ? removedIn(text, minor) : `it responds with ${status}`;
  } catch (error) {
    return seenIn(error);
  }
}

/** Parses `apiserver_requested_deprecated_apis` (k8s.io/apiserver, pkg/endpoints/metrics). */
export function removedIn(metrics: string, minor: number): readonly string[] {
  const samples = metrics.matchAll(/^apiserver_requested_deprecated_apis\{([^}]*)\} [1-9]/gm);
  const found = new Set<string>();
  for (const [, labels = ''] of samples) {
    const label = (name: string) => new RegExp(`\\b${name}="([^"]*)"`).exec(labels)?.[1] ?? '';
    const [, removedInMinor] = /^1\.(\d+)$/.exec(label('removed_release')) ?? [];
    if (removedInMinor === undefined || Number(removedInMinor) > minor) continue;

    const api = `${label('resource')} ${label('version')}`;
    const group = label('group');
    found.add(group ? `${api} (${group})` : api);
  }
  return [...found].sort();
}

/** Existing kinds of objects that API servers of this minor version cannot read: `workloads.v1alpha2.scheduling.k8s.io`. */
export async function unreadableObjects(api: ApiClient, minor: number): Promise<readonly string[]> {
  const { histories } = await import('../../kubernetes/data.ts');
  const found = undecodableVersions(minor, histories.kubernetes.apiVersions).map(async (groupVersion) => {
    const [group, version] = groupVersion.split('/');
    const known = bodyOf<ApiResourceList>(await api.request('GET', `/apis/${groupVersion}`));
    // without subresources such as `status`
    const resources = (known?.resources ?? []).flatMap(({ name }) => name?.match(/^[^/]+$/) ?? []);

    const stored = resources.map(async (resource) => {
      const answer = await api.request('GET', `/apis/${groupVersion}/${resource}`, { query: { limit: 1 } });
      return bodyOf<List<ApiObject>>(answer)?.items?.length ? [`${resource}.${version}.${group}`] : [];
    });
    return (await Promise.all(stored)).flat();
  });
  return (await Promise.all(found)).flat();
}

/** Resources that a control plane writes during an upgrade. */
const OWN_RESOURCES = new Set(['*', '*/*', 'pods', 'pods/*', 'nodes', 'nodes/*', 'leases', 'configmaps']);

/**
 * Admission webhooks that would block these writes, because their Service has no ready endpoints: `gatekeeper/check.example.com
 * (Service ops/gatekeeper)`.
 */
export async function deadWebhooks(api: ApiClient): Promise<readonly string[]> {
  const lists = await Promise.all([api.list(PATHS.mutatingWebhooks.all), api.list(PATHS.validatingWebhooks.all)]);
  const found = lists.flat().flatMap((configuration) =>
    (configuration.webhooks ?? []).filter(blocksOwnWrites).map(async ({ name = '', clientConfig }) => {
      // webhooks outside of the cluster cannot be checked
      if (!clientConfig?.service) return [];

      const { namespace = '', name: service = '' } = clientConfig.service;
      const query = { labelSelector: `kubernetes.io/service-name=${service}` };
      const slices = await api.list(PATHS.endpointSlices.in(namespace), { query });
      const responds = slices.some(({ endpoints }) => endpoints?.some(({ conditions }) => conditions?.ready !== false));
      return responds ? [] : [`${nameOf(configuration)}/${name} (Service ${namespace}/${service})`];
    }),
  );
  return (await Promise.all(found)).flat();
}

const blocksOwnWrites = ({ failurePolicy, rules }: Webhook) =>
  failurePolicy !== 'Ignore' &&
  rules?.some(({ resources }) => resources?.some((resource) => OWN_RESOURCES.has(resource)));
