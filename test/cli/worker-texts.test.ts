import { describe, expect, test } from 'vitest';
import { statusData } from '../../src/cli/commands/status.ts';
import { createColors } from '../../src/cli/io.ts';
import { planText } from '../../src/cli/output/plan-text.ts';
import { statusText } from '../../src/cli/output/status-text.ts';
import { chosenNodes, nodeNamed, selectNodes } from '../../src/directory/select-nodes.ts';
import type { ClusterObservation } from '../../src/health/checks/status/observe.ts';
import { statusOf } from '../../src/health/checks/status/status-of.ts';
import type { NodeState } from '../../src/health/state/node-state.ts';
import { planChanges } from '../../src/rollout/plan/has-changes.ts';
import { emptyPlan } from '../../src/rollout/plan/make-plan.ts';
import { planData } from '../../src/rollout/plan/plan-data.ts';
import { changesSincePlan, planDocument, readPlanDocument } from '../../src/rollout/plan/plan-document.ts';
import type { Plan } from '../../src/rollout/plan/types.ts';
import { edited, MANIFESTS, nodeWith, planned, planOf } from '../support/plan-fixtures.ts';
import { clusterOf, file, THREE } from '../support/spec.ts';
import { NOW, nodeOf, reached, bundleOf as statusBundle, wellCluster } from '../support/status-fixtures.ts';
import { bundleOf, webFile } from '../support/worker-fixtures.ts';

const color = createColors(false);
const textOf = (plan: Plan) => planText(plan, { color, columns: 80, verbose: false, quiet: false });
const hostPlan = (name: string, image: string) =>
  planned(bundleOf(name, webFile(image)), nodeWith(bundleOf(name, webFile('web:1')), 3, { etcdData: [] }));
const withHosts = (image: string, ...names: readonly string[]): Plan => ({
  ...emptyPlan('prod'),
  workers: names.map((name) => hostPlan(name, image)),
});

describe('a plan with workers', () => {
  test('shows the order of the workers, and does not mention etcd without control-plane nodes', () => {
    const text = textOf(withHosts('web:2', 'node01', 'node02', 'node03'));
    expect(text).toContain('node01, node02, node03  revision 3 → new');
    expect(text).toContain('order    node01, then a few at a time: node02, node03\n');
    expect(text).toContain('3 nodes change (3 files); restarts: default/web on each; nothing else stops');
    expect(text).not.toMatch(/etcd|objects/);
    expect(textOf(withHosts('web:2', 'node01'))).not.toContain('order');
  });

  test('lists workers after the control-plane nodes, and does not count them for the quorum', () => {
    const controlPlaneNode = bundleOf('cp1', webFile('a', 'other'));
    const plan: Plan = {
      ...planOf([controlPlaneNode], [edited(nodeWith(controlPlaneNode), `${MANIFESTS}/default_other.yaml`, undefined)]),
      workers: [hostPlan('node01', 'web:2')],
    };
    expect(textOf(plan)).toContain(
      'order    after the control-plane nodes node01\netcd     1 member, 1 needed, 1 healthy, none restarts',
    );
    expect(planData(plan)['nodes']).toMatchObject([
      { node: 'cp1', role: 'control-plane' },
      { node: 'node01', role: 'worker' },
    ]);
  });

  test('reports if nothing changes', () => {
    const plan = withHosts('web:1', 'node01', 'node02');
    expect(planChanges(plan)).toBe(false);
    expect(textOf(plan)).toBe('nothing to do: 2 nodes are at revision 3, which matches cluster.yaml');
  });

  test('is no longer valid if a worker has changed', async () => {
    const origin = { clusterDigest: 'c', at: '', by: '' };
    const kept = await readPlanDocument(planDocument(withHosts('web:2', 'node01', 'node02'), origin));
    expect(changesSincePlan(kept, withHosts('web:2', 'node01', 'node02'), 'c')).toEqual([]);
    expect(changesSincePlan(kept, withHosts('web:2', 'node01'), 'c')).toEqual(['node02: is no longer updated']);
    expect(changesSincePlan(kept, withHosts('web:3', 'node01', 'node02'), 'd')).toEqual([
      `node01: the desired files have changed, with the cluster file: ${MANIFESTS}/default_web.yaml`,
      `node02: the desired files have changed, with the cluster file: ${MANIFESTS}/default_web.yaml`,
    ]);
  });
});

describe('the status of workers', () => {
  const host = (name: string, more: Partial<NodeState> = {}): NodeState => ({
    ...nodeOf(name),
    isWorker: true,
    contact: reached({ etcdData: [], manifests: ['default_web.yaml'] }, name),
    pods: undefined,
    health: { kubelet: { ok: true, failing: [], seen: 'ok' } },
    manifests: [],
    certificates: [],
    served: [],
    ...more,
  });
  const shown = (observed: ClusterObservation) => {
    const wanted = observed.nodes.map(({ node }) => ({ ...statusBundle('cp1'), node }));
    const status = statusOf(observed, wanted, NOW);
    return { status, text: statusText(status, { columns: 80, color }) };
  };

  test('has a kubelet and no control-plane components', () => {
    const well = wellCluster();
    const { status, text } = shown({ ...well, nodes: [...well.nodes, host('node01')] });
    expect(text).toMatch(/3 control-plane nodes, 1 worker[, ]/);
    expect(text).toMatch(/^node01 {2}ok {7}- {12}- {10}- {11}- {10}4$/m);
    expect(status.problems).toEqual([]);
    expect(statusData(status)).toMatchObject({ nodes: [{ role: 'control-plane' }, {}, {}, { role: 'worker' }] });
  });

  test('works without control-plane nodes, and reports the problems of workers', () => {
    const observed: ClusterObservation = {
      ...wellCluster(),
      members: [],
      etcd: { kind: 'none' },
      nodes: [
        host('node01', { health: { kubelet: { ok: false, failing: ['syncloop'], seen: 'not ready: syncloop' } } }),
        host('node02', { strays: ['/etc/kubernetes/manifests/etcd-exporter.yaml'] }),
      ],
    };
    const { status, text } = shown(observed);
    expect(text).toMatch(/NODE {4}KUBELET {2}REVISION\nnode01 {2}failing {2}4\nnode02 {2}ok {7}4, 1 unmanaged file\n/);
    expect(status.etcd).toBeUndefined();
    expect(status.problems.map(({ code, node, severity }) => [code, node, severity])).toEqual([
      ['component', 'node01', 'error'],
      ['stray', 'node02', 'warning'],
    ]);
  });
});

describe('--node', () => {
  const cluster = clusterOf(
    file(
      `${THREE}\n  - {name: node01, role: worker, addresses: [10.0.0.21]}\n  - {name: node02, role: worker, addresses: [10.0.0.22]}`,
    ),
  );
  const controlPlane = ['cp1', 'cp2', 'cp3'];

  test('selects workers and control-plane nodes', () => {
    expect(nodeNamed(cluster, 'node02').role).toBe('worker');
    expect([...chosenNodes(cluster, undefined)]).toEqual([...controlPlane, 'node01', 'node02']);
    expect(() => chosenNodes(cluster, ['node03'])).toThrow('node "node03" does not exist');
  });

  test('requires a connection to a selected worker; without the option, workers may be unreachable', () => {
    const of = (...names: readonly string[]) => [...selectNodes(cluster, names).needed];
    expect(of()).toEqual(controlPlane);
    expect(of('node01')).toEqual(['node01']);
    expect([...selectNodes(cluster, undefined).needed]).toEqual(controlPlane);
  });

  test('skips the control-plane nodes if it selects only workers', () => {
    expect([...selectNodes(cluster, ['node01']).machines]).toEqual(['node01']);
    expect([...selectNodes(cluster, ['cp2', 'node01']).machines]).toEqual([...controlPlane, 'node01']);
  });
});
