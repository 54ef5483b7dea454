import { describe, expect, test } from 'vitest';
import type { ReadingApi } from '../../src/clients/api-client.ts';
import { judgeByApi } from '../../src/health/pods/dry-run.ts';
import type { JsonMap } from '../../src/util/json.ts';
import { INVALID_PODS, VALID_PODS } from '../support/pod-mistakes.ts';
import { realApi } from '../support/real-api.ts';
import { container, manifest } from '../support/static-pod-fixtures.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 15 s

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('the real API server', { timeout: 120_000 }, () => {
  const { send, get } = realApi({ flags: { 'disable-admission-plugins': 'ServiceAccount' } });
  const create = (pod: object) => send('POST', '/api/v1/namespaces/kube-system/pods?dryRun=All', pod);

  const request: ReadingApi['request'] = async (method, path, { query, body } = {}) => {
    if (method === 'GET') return { status: 200, body: await get(path) } as never;
    return (await send(method, `${path}?dryRun=${query?.['dryRun']}`, body as object)) as never;
  };
  const judge = async (pod: object, skew = 0) => {
    const minor = Number.parseInt((await get('/version')).minor, 10) + skew;
    return judgeByApi({ request }, [pod as JsonMap], minor, new AbortController().signal);
  };
  const withBadName = manifest({ containers: [container({ name: 'node_exporter' })] });

  test('agrees with our rules', async () => {
    await eventually('the namespace exists', async () => Boolean(await get('/api/v1/namespaces/kube-system')));
    for (const [error, pod] of INVALID_PODS) expect((await create(pod)).status, error).toBe(422);
    for (const [what, pod] of VALID_PODS) {
      expect((await create(pod)).status, what).toBe(201);
      expect(await judge(pod), what).toEqual([]);
    }
  });

  test('names the invalid field in a dry run, unless the kubelet has another version', async () => {
    expect(await judge(withBadName)).toEqual([
      expect.stringMatching(/^default\/web: spec.containers\[0\].name: Invalid/),
    ]);
    expect(await judge(withBadName, 1)).toEqual([]);
    expect((await get('/api/v1/namespaces/kube-system/podtemplates')).items).toEqual([]);
  });

  test('does not count a volume type whose feature gate is off', async () => {
    const containers = [container({ volumeMounts: [{ name: 'v', mountPath: '/v' }] })];
    expect(await judge(manifest({ containers, volumes: [{ name: 'v', image: { reference: 'a' } }] }))).toEqual([]);
  });

  test('does not count a LimitRange that makes the pod invalid', async () => {
    const pod = manifest({ containers: [container({ resources: { requests: { cpu: '100m' } } })] });
    const spec = { limits: [{ type: 'Container', default: { cpu: '50m' } }] };
    await send('POST', '/api/v1/namespaces/kube-system/limitranges', { metadata: { name: 'small' }, spec });
    await eventually('the LimitRange applies', async () => (await create(pod)).status === 422, 60);
    expect(await judge(pod)).toEqual([]);
  });

  test('does not count a policy, whose denial has the reason Invalid', async () => {
    const group = '/apis/admissionregistration.k8s.io/v1';
    const metadata = { name: 'deny' };
    const rule = { apiGroups: [''], apiVersions: ['v1'], operations: ['CREATE'], resources: ['podtemplates'] };
    const spec = { matchConstraints: { resourceRules: [rule] }, validations: [{ expression: 'false' }] };
    await send('POST', `${group}/validatingadmissionpolicies`, { metadata, spec });
    const binding = { policyName: 'deny', validationActions: ['Deny'] };
    await send('POST', `${group}/validatingadmissionpolicybindings`, { metadata, spec: binding });

    const template = { metadata, template: { spec: { containers: [container()] } } };
    const path = '/api/v1/namespaces/kube-system/podtemplates?dryRun=All';
    await eventually('the policy applies', async () => (await send('POST', path, template)).status === 422, 60);
    expect(await judge(manifest())).toEqual([]);
  });
});
