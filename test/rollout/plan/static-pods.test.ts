import { describe, expect, test } from 'vitest';
import { createColors } from '../../../src/cli/io.ts';
import { planText } from '../../../src/cli/output/plan-text.ts';
import { desiredPods } from '../../../src/health/pods/desired.ts';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { bareNode, edited, nodeWith, planned, planOf } from '../../support/plan-fixtures.ts';
import { render, specOf } from '../../support/render-fixtures.ts';
import { manifest } from '../../support/static-pod-fixtures.ts';

const FILE = '/etc/kubernetes/manifests/default_static-web.yaml';
const pod = (spec: object = {}) => ({ manifest: manifest(spec, { name: 'static-web' }), nodes: ['cp2'] });
const bundlesOf = async (...staticPods: readonly object[]): Promise<readonly NodeFiles[]> =>
  (await render(specOf(3, { staticPods }))).fileSets;

const without = await bundlesOf();
const withPod = await bundlesOf(pod());
const changed = await bundlesOf(pod({ hostNetwork: true }));
const other = await bundlesOf({ ...pod(), name: 'other' });

const podsOf = (desired: readonly NodeFiles[], there: readonly NodeFiles[]) =>
  planOf(
    desired,
    there.map((fileSet) => nodeWith(fileSet)),
  ).nodes.flatMap(({ node, pods }) => pods.map(({ pod, kind, why }) => `${node} ${pod} ${kind}: ${why.join('; ')}`));

describe("a user's static pod in a plan", () => {
  test('starts, restarts and stops with its manifest, without other effects', () => {
    expect(podsOf(withPod, without)).toEqual(['cp2 default/static-web start: its manifest is new']);
    expect(podsOf(changed, withPod)).toEqual(['cp2 default/static-web restart: its manifest changes (hostNetwork)']);
    expect(podsOf(without, withPod)).toEqual(['cp2 default/static-web stop: its manifest is removed']);
    expect(podsOf(withPod, withPod)).toEqual([]);
  });

  test('is a new pod if its name changes', () => {
    expect(podsOf(other, withPod)).toEqual([
      'cp2 default/other start: its manifest is new',
      'cp2 default/static-web stop: its manifest is removed',
    ]);
  });

  test('is shown as starting', () => {
    const plan = planOf(
      withPod,
      without.map((fileSet) => nodeWith(fileSet)),
    );
    const text = planText(plan, { color: createColors(false), columns: 80, verbose: false, quiet: false });
    expect(text).toContain(`+ ${FILE}`);
    expect(text).toContain('default/static-web starts: its manifest is new');
  });

  test('is part of a first boot', () => {
    const plan = planOf(
      withPod,
      withPod.map(() => bareNode()),
    );
    expect(plan.nodes[1]?.pods.map(({ pod }) => pod)).toContain('default/static-web');
  });

  test('is not unmanaged, but a copy of it is marked as a duplicate', () => {
    const [, fileSet] = withPod;
    if (!fileSet) throw new Error('no bundle');
    const content = fileSet.files.find(({ path }) => path === FILE)?.content;
    const plan = planned(fileSet, edited(nodeWith(fileSet), `${FILE}.bak`, content));
    expect(plan.strays).toEqual([`${FILE}.bak`]);
    expect(plan.clashes).toEqual([{ path: `${FILE}.bak`, pod: 'static-web', ours: FILE, wins: true }]);
  });

  test('is checked by the mirror pod in its own namespace', () => {
    const [, fileSet] = withPod;
    const desired = fileSet ? desiredPods(fileSet) : [];
    expect(desired.map(({ component, name }) => `${component} ${name}`)).toEqual([
      'default/static-web default/static-web-cp2',
      'etcd etcd-cp2',
      'kube-apiserver kube-apiserver-cp2',
      'kube-controller-manager kube-controller-manager-cp2',
      'kube-scheduler kube-scheduler-cp2',
    ]);
    for (const { digest } of desired) expect(digest).toMatch(/^[0-9a-f]{64}$/);
  });
});
