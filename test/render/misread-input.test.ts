import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { CIS_CHECKS } from '../../src/kubernetes/cis-checks.ts';
import { remedyFor } from '../../src/render/check/audit.ts';
import { diagnosticsOf, specOf } from '../support/render-fixtures.ts';
import { file, diagnosticsOf as problemsInFile, THREE } from '../support/spec.ts';

test.each([
  ['1.2.3', 'NodeRestriction', 'NodeRestriction,DenyServiceExternalIPs'],
  ['1.2.10', 'AlwaysAdmit,NodeRestriction', 'NodeRestriction'],
])('the remedy for check %s has the complete new value', (id, current, advised) => {
  const check = CIS_CHECKS.find((each) => each.id === id);
  expect(check && remedyFor(check, [current])).toBe(
    `set spec.apiServer.extraArgs.enable-admission-plugins to ${advised}`,
  );
});

test.each([
  { containers: [{ name: 'kube-apiserver', livenessProbe: { failureThreshold: 20 } }] },
  { containers: [{ name: 'sidecar', image: 'nginx:1.29' }] },
  { volumes: [{ name: 'scratch', emptyDir: {} }] },
])('a patch for kubeadm gets one error, with a JSON patch that works: %j', async (spec) => {
  const check = (patch: object) => diagnosticsOf(specOf(1, { patches: [{ target: 'kube-apiserver', ...patch }] }));
  const found = await check({ patch: { spec } });
  expect(found).toEqual([expect.stringContaining('replaces the entire list')]);
  expect(await check({ type: 'json', ...parse(/`(patch: .*)`/.exec(found[0] ?? '')?.[1] ?? '') })).toEqual([]);
});

test.each([
  [{ priorityClassName: 'system-node-critical' }, /^warning .*add priority: 2000001000/],
  [{ priorityClassName: 'system-cluster-critical', priority: 5 }, /^warning .*write priority: 2000000000/],
  [{ priority: 2000000000 }, /write priorityClassName: system-cluster-critical and priority: 2000000000$/],
  [{ priorityClassName: 'system-node-critical', priority: 2000001000 }, undefined],
])('a static pod needs both a class and its priority: %j', async (priority, expected) => {
  const spec = { ...priority, containers: [{ name: 'web', image: 'nginx:1.29' }] };
  const manifest = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'web' }, spec };
  const found = await diagnosticsOf(specOf(1, { staticPods: [{ manifest, nodes: ['cp1'] }] }));
  expect(found).toEqual(expected ? [expect.stringMatching(expected)] : []);
});

test.each([
  ['encryption: true', 'the fields of this map are provider'],
  ['nodeGroups: {gpu: {taints: ["gpu=yes:NoExecute"]}}', 'are key, value, effect'],
  ['values: {version: 1.10}', 'templates insert 1.1'],
])('the message for `%s` shows what to write', (line, advice) => {
  expect(problemsInFile(file(`${THREE}\n${line}`)).join('\n')).toContain(advice);
});
