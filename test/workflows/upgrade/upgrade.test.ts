import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import type { Cluster } from '../../../src/config/cluster.ts';
import { withSpec } from '../../../src/config/edit/edit-lists.ts';
import { newestVersion, parseVersion } from '../../../src/kubernetes/versions/version.ts';
import { checkChange } from '../../../src/workflows/change-cluster-file.ts';
import { upgradePathTo, upgradeTo, versionsAhead } from '../../../src/workflows/upgrade/upgrade.ts';

const release = (text: string) => {
  const version = parseVersion(text);
  if ('error' in version) throw new Error(version.error);
  return version;
};
const at = (text: string, from?: string) =>
  ({ version: release(text), upgradedFrom: from === undefined ? undefined : release(from) }) as Cluster;

test('an upgrade path includes the newest patch release of every intermediate minor version', () => {
  expect(upgradePathTo(at('v1.33.4'), 'v1.36.2')).toEqual([newestVersion(34), newestVersion(35), 'v1.36.2']);
  expect(upgradePathTo(at('v1.36.2'), '1.37')).toEqual([newestVersion(37)]);
  expect(upgradePathTo(at('v1.36.2'), 'v1.36.6')).toEqual(['v1.36.6']);
  expect(() => upgradePathTo(at('v1.36.2'), '1.99')).toThrow('is not supported by this version of bootstrap');
  expect(() => upgradePathTo(at('v1.36.2'), 'v1.35.1')).toThrow('older than v1.36.2 in the cluster file');
  expect(() => upgradePathTo(at('v1.36.2', 'v1.35.10'), 'v1.37.4')).toThrow(
    'the upgrade from v1.35.10 is not finished',
  );
  expect(upgradePathTo(at('v1.36.2', 'v1.35.10'), 'v1.36.6')).toEqual(['v1.36.6']);
});

test('the available upgrades are the newest patch releases of the current and the next minor version', () => {
  expect(versionsAhead(at('v1.36.2'))).toEqual({ patch: newestVersion(36), nextMinor: newestVersion(37) });
  expect(versionsAhead(at(newestVersion(38)))).toEqual({ patch: undefined, nextMinor: undefined });
});

test('editing spec.upgrade keeps its other fields and their comments', () => {
  const text = 'spec:\n  kubernetesVersion: v1.36.2\n  upgrade:\n    soak: 24h   # a day\n';
  const open = withSpec(
    { shown: 'cluster.yaml', text },
    { upgrade: { from: 'v1.35.6', since: '2026-12-21T20:00:00Z' } },
  );
  expect(open).toBe(`${text}    from: v1.35.6\n    since: "2026-12-21T20:00:00Z"\n`);
  const none = { from: undefined, since: undefined };
  expect(withSpec({ shown: 'cluster.yaml', text: open }, { upgrade: none })).toBe(text);
});

test('changing the Kubernetes version keeps the rest of the cluster file byte for byte', () => {
  const text = 'spec:\n  kubernetesVersion: v1.36.2   # of May\n  # ours\n  nodes: []\n';
  const file = { shown: 'cluster.yaml', text };
  const up = withSpec(file, { kubernetesVersion: 'v1.37.4', upgrade: { from: 'v1.36.2', since: undefined } });
  expect(up).toBe(`${text.replace('v1.36.2', 'v1.37.4')}  upgrade: {from: v1.36.2}\n`);
  expect(
    withSpec({ ...file, text: up }, { kubernetesVersion: 'v1.36.2', upgrade: { from: undefined, since: undefined } }),
  ).toBe(text);
  expect(withSpec({ ...file, text: 'spec:\n  nodes: []\n' }, { kubernetesVersion: 'v1.37.4' })).toBe(
    'spec:\n  nodes: []\n  kubernetesVersion: v1.37.4\n',
  );
});

test('an upgrade checks the flags against the new version before anything changes', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-upgrade-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  const file = join(dir, 'cluster.yaml');
  const text = `apiVersion: bootstrap/v1alpha1
kind: Cluster
spec:
  profiles: [single]
  kubernetesVersion: v1.35.6
  nodes: [{name: cp1, addresses: [10.0.0.11], taints: []}]
  networking: {plugin: none}
  apiServer: {extraArgs: {runtime-config: scheduling.k8s.io/v1alpha1=true}}
`;
  writeFileSync(file, text);
  const to = (version: string) => checkChange(workspaceFor({ dir }), {}, (input) => upgradeTo(input, version, true));
  expect((await to('v1.35.10')).isEdit).toBe(true);
  await expect(to('v1.36.2')).rejects.toMatchObject({
    diagnostics: [
      {
        message:
          '--runtime-config: kube-apiserver 1.36 has no API version scheduling.k8s.io/v1alpha1: it was removed in 1.36',
      },
    ],
  });
  expect(readFileSync(file, 'utf8')).toBe(text);
});

test.each(['1.35.3-1.1', 'v1.35.3-150500.1.1', '1.35.3-00'])('--to %s, the version of a package, is rejected', (to) => {
  expect(() => upgradePathTo({ version: release('v1.35.0') } as Cluster, to)).toThrow('is the version of a package');
});
