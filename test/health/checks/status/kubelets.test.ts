import { describe, expect, test } from 'vitest';
import { statusOf } from '../../../../src/health/checks/status/status-of.ts';
import type { EndpointReport } from '../../../../src/health/endpoints/report.ts';
import type { NodeState } from '../../../../src/health/state/node-state.ts';
import { bypassesProxy } from '../../../../src/kubernetes/values/no-proxy.ts';
import { KUBELET_KUBECONFIG } from '../../../../src/render/layout.ts';
import { BUNDLES, bundleOf, NOW, nodeOf, REFUSED, withNode } from '../../../support/status-fixtures.ts';

describe('a kubelet with an HTTP proxy', () => {
  const SILENT: Partial<NodeState> = {
    heartbeat: { kind: 'silent', ageMs: 90_000 },
    object: { status: { conditions: [{ type: 'Ready', status: 'Unknown' }] } },
  };

  function errorsOf(noProxy: string, state: Partial<NodeState>, lost: readonly string[] = []) {
    const fileSet = bundleOf('cp2', 'server: https://10.0.0.12:6443');
    const files = fileSet.files.map((file) => ({ ...file, path: KUBELET_KUBECONFIG }));
    const machine = new Map([['kubelet-http-proxy', [[noProxy]]]]);
    const endpoints = { current: 'api:6443', cutOff: [], lost } as unknown as EndpointReport;
    const { problems } = statusOf(withNode('cp2', { machine, ...state }, { endpoints }), [{ ...fileSet, files }], NOW);
    return problems.filter(({ causedBy, severity }) => !causedBy && severity === 'error');
  }

  test('that does not report is one problem, whose advice names the proxy', () =>
    expect(errorsOf('', SILENT, ['cp2'])).toMatchObject([
      { cause: 'kubelet-http-proxy', hint: expect.stringContaining("add 10.0.0.12 to the kubelet's NO_PROXY") },
    ]));

  test('that has no Node is still restarted, and the advice names the proxy', () =>
    expect(errorsOf('', { object: 'missing' })).toMatchObject([
      { action: 'restart-kubelet', hint: expect.stringContaining('NO_PROXY') },
    ]));

  test('is not blamed if it reports, bypasses the proxy, or has no API server', () => {
    const health = { ...nodeOf('cp2').health, 'kube-apiserver': REFUSED };

    expect(errorsOf('', { heartbeat: { kind: 'reporting' } })).toEqual([]);
    expect(errorsOf('10.0.0.0/24', SILENT)).toMatchObject([{ cause: 'node-silent' }]);
    expect(errorsOf('', { ...SILENT, health })).toMatchObject([{ component: 'kube-apiserver' }]);
  });

  test.each([
    ['fd99::11', true],
    ['[fd99::11]:6443', true],
    ['localhost, fd99::/64', true],
    ['fd99::12,10.0.0.0/8', false],
  ])('and NO_PROXY=%s connects to fd99::11 directly: %s', (noProxy, expected) =>
    expect(bypassesProxy('fd99::11', noProxy)).toBe(expected),
  );
});

test('a kubelet of an older minor version gets a note, once the upgrade is finished', () => {
  const observed = withNode('cp2', { kubeletVersion: 'v1.35.6' });

  expect(statusOf(observed, BUNDLES, NOW)).toMatchObject({
    notes: [{ text: expect.stringContaining('older than the control plane: v1.35.6 on cp2') }],
    problems: [],
  });
  expect(statusOf({ ...observed, upgradedFrom: 'v1.35.6' }, BUNDLES, NOW).notes).toEqual([]);
});
