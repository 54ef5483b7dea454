import { expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import { deadWebhooks, removedIn, unreadableObjects } from '../../../src/health/checks/upgrade-findings.ts';

test('a used API version that the next minor version removes is listed once', () => {
  const line = (version: string, removed: string, asked: number) =>
    `apiserver_requested_deprecated_apis{group="flowcontrol.apiserver.k8s.io",removed_release="${removed}",resource="flowschemas",subresource="",version="${version}"} ${asked}\n`;
  const metrics = `# TYPE x gauge\n${line('v1beta3', '1.37', 1)}${line('v1beta3', '1.37', 1)}${line('v1', '1.40', 1)}${line('v1beta2', '1.36', 0)}apiserver_requested_deprecated_apis{group="",removed_release="",resource="endpoints",subresource="",version="v1"} 1\n`;
  expect(removedIn(metrics, 37)).toEqual(['flowschemas v1beta3 (flowcontrol.apiserver.k8s.io)']);
  expect(removedIn(metrics, 36)).toEqual([]);
});

/** An API that has these lists, by path. */
function apiWith(lists: Readonly<Record<string, readonly object[]>>): ApiClient {
  const at = (path: string) => lists[path] ?? [];
  return {
    list: async (path: string) => at(path),
    request: async (_: string, path: string) => ({
      status: 200,
      text: '',
      body: { items: at(path), resources: at(path) },
    }),
  } as unknown as ApiClient;
}

test('objects that the next minor version cannot read are listed in the form that kubectl accepts', async () => {
  const api = (stored: readonly object[]) =>
    apiWith({
      '/apis/scheduling.k8s.io/v1alpha2': [{ name: 'workloads' }, { name: 'workloads/status' }, { name: 'podgroups' }],
      '/apis/scheduling.k8s.io/v1alpha2/workloads': stored,
    });
  expect(await unreadableObjects(api([{}]), 37)).toEqual(['workloads.v1alpha2.scheduling.k8s.io']);
  expect(await unreadableObjects(api([]), 37)).toEqual([]);
  expect(await unreadableObjects(api([{}]), 36)).toEqual([]);
});

test('a webhook that must be called for pods is reported if it does not respond', async () => {
  const webhook = (name: string, resources: readonly string[], more: object = {}) => ({
    name,
    clientConfig: { service: { namespace: 'ops', name } },
    rules: [{ resources }],
    ...more,
  });
  const api = apiWith({
    '/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations': [
      {
        metadata: { name: 'checks' },
        webhooks: [
          webhook('dead', ['pods']),
          webhook('elsewhere', ['deployments']),
          webhook('lenient', ['*'], { failurePolicy: 'Ignore' }),
          webhook('outside', ['*'], { clientConfig: { url: 'https://check.example.com' } }),
        ],
      },
    ],
  });
  expect(await deadWebhooks(api)).toEqual(['checks/dead (Service ops/dead)']);
  const slices = '/apis/discovery.k8s.io/v1/namespaces/ops/endpointslices';
  const withEndpoints = {
    ...api,
    list: async (path: string) => (path === slices ? [{ endpoints: [{}] }] : api.list(path)),
  };
  expect(await deadWebhooks(withEndpoints as ApiClient)).toEqual([]);
});
