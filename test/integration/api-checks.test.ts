// @module-tag slow: 15 s

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { describe, expect, onTestFinished, test } from 'vitest';
import { openApi } from '../../src/clients/api-client.ts';
import type { Cluster } from '../../src/config/cluster.ts';
import { readKubeconfig } from '../../src/directory/kubeconfig.ts';
import { diagnose } from '../../src/health/causes/diagnose.ts';
import { checkAggregatedApis, checkWrites } from '../../src/health/checks/api-checks.ts';
import { checkClusterWork } from '../../src/health/checks/work/work.ts';
import { realApi } from '../support/real-api.ts';
import { stateOf } from '../support/status-fixtures.ts';
import { needTool } from '../support/tools.ts';

const ADMISSION = '/apis/admissionregistration.k8s.io/v1';
const BARE = { proxy: { disabled: true }, dns: { disabled: true }, networking: {} } as Cluster;
const rulesFor = (resource: string) => [
  { apiGroups: ['*'], apiVersions: ['*'], operations: ['CREATE', 'UPDATE'], resources: [resource] },
];

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('the checks of the API', { timeout: 90_000 }, () => {
  // with webhooks; no controller creates the ServiceAccount of pods
  const real = realApi({ flags: { 'disable-admission-plugins': 'ServiceAccount' } });

  async function check() {
    const api = openApi(readKubeconfig(join(real.dir, 'super-admin.conf'), 'super-admin.conf'));
    const { signal } = new AbortController();
    try {
      const { findings, denials } = await checkWrites(api, 'cp1', signal);
      const all = [
        ...findings,
        ...(await checkAggregatedApis(api, signal)),
        ...(await checkClusterWork({ api, signal, cluster: BARE, controlPlane: [], state: stateOf(new Map()) })),
      ];
      return { denials, problems: diagnose(all).map((each) => `${each.severity} ${each.message}: ${each.hint}`) };
    } finally {
      api.close();
    }
  }
  // the API server learns of admission objects through a watch
  const soon = () => expect.poll(check, { timeout: 30_000, interval: 200 });
  const only = (problem: RegExp) => soon().toMatchObject({ problems: [expect.stringMatching(problem)] });
  const expectHealthy = () => soon().toEqual({ problems: [], denials: [] });

  async function create(path: string, name: string, object: object) {
    expect(await real.send('POST', path, { metadata: { name }, ...object })).toMatchObject({ status: 201 });
    onTestFinished(async () => {
      await real.send('DELETE', `${path}/${name}`);
      await expectHealthy();
    }, 60_000);
  }
  const webhook = (kind: string, resource: string, more: object) =>
    create(`${ADMISSION}/${kind}webhookconfigurations`, 'policy', {
      webhooks: [
        {
          ...{ name: 'check.example.com', admissionReviewVersions: ['v1'], sideEffects: 'None' },
          ...{ rules: rulesFor(resource), ...more },
        },
      ],
    });
  const WITHOUT_SERVER = { clientConfig: { service: { namespace: 'default', name: 'gone' } } };

  test('find no problem in a healthy cluster, and store nothing', async () => {
    const lease = { metadata: { name: 'cp1' } };
    await real.send('POST', '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases', lease);
    await real.apply();
    await expectHealthy();
    for (const resource of ['pods', 'configmaps'])
      expect((await real.get(`/api/v1/namespaces/default/${resource}`)).items).toEqual([]);
  });

  test.each(['validating', 'mutating'])('name a %s webhook that fails, and how to delete it', async (kind) => {
    await webhook(kind, '*', WITHOUT_SERVER);
    await only(
      new RegExp(
        `^error the webhook check.example.com fails.*leases.*kubectl delete ${kind}webhookconfiguration policy`,
      ),
    );
  });

  test('find a webhook without a server that no test write reaches', async () => {
    await webhook('validating', 'ingresses', WITHOUT_SERVER);
    await only(/^warning the webhook check.example.com has no server.*default\/gone/);
  });

  test('accept a failing webhook that is ignored', async () => {
    await webhook('validating', '*', { ...WITHOUT_SERVER, failurePolicy: 'Ignore' });
    await expectHealthy();
  });

  test('accept a healthy webhook that rejects pods and ConfigMaps', async () => {
    const pem = (name: string) => readFileSync(join(real.dir, 'nodes/cp1/etc/kubernetes/pki', name));
    const server = createServer(
      { cert: pem('apiserver.crt'), key: pem('apiserver.key') },
      async (incoming, outgoing) => {
        const { request, ...review } = (await json(incoming)) as { request: { uid: string; kind: { kind: string } } };
        const allowed = !['Pod', 'ConfigMap'].includes(request.kind.kind);
        const response = { uid: request.uid, allowed, status: { message: 'it needs the label team' } };
        outgoing.setHeader('content-type', 'application/json').end(JSON.stringify({ ...review, response }));
      },
    ).listen(0, '127.0.0.1');
    await once(server, 'listening');
    onTestFinished(() => void server.close().closeAllConnections());
    const url = `https://localhost:${(server.address() as AddressInfo).port}/`;
    await webhook('validating', '*', { clientConfig: { url, caBundle: pem('ca.crt').toString('base64') } });
    await soon().toEqual({ problems: [], denials: [expect.stringContaining('it needs the label team')] });
  });

  test('name an admission policy that denies Leases, and its binding', async () => {
    await create(`${ADMISSION}/validatingadmissionpolicies`, 'labels', {
      spec: { matchConstraints: { resourceRules: rulesFor('*') }, validations: [{ expression: 'false' }] },
    });
    await create(`${ADMISSION}/validatingadmissionpolicybindings`, 'everywhere', {
      spec: { policyName: 'labels', validationActions: ['Deny'] },
    });
    await only(/^error the admission policy labels denies.*kubectl delete validatingadmissionpolicybinding everywhere/);
  });

  test('name an aggregated API whose Service is gone', async () => {
    const service = { namespace: 'default', name: 'gone' };
    await create('/apis/apiregistration.k8s.io/v1/apiservices', 'v1.metrics.example.com', {
      spec: { group: 'metrics.example.com', version: 'v1', groupPriorityMinimum: 1, versionPriority: 1, service },
    });
    await only(/^warning the aggregated API v1.metrics.example.com .*kubectl delete apiservice/);
  });

  test('notice that admin.conf has lost its rights, until `apply` restores them', async () => {
    await real.send('DELETE', '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/kubeadm:cluster-admins');
    await only(/^error admin.conf has lost its rights/);
    await real.apply();
    await expectHealthy();
  });
});
