import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { createColors } from '../../src/cli/io.ts';
import { planSummary, planText } from '../../src/cli/output/plan-text.ts';
import type { NodeFiles } from '../../src/node-files/node-files.ts';
import { ensurePki } from '../../src/pki/ensure.ts';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { inMemory, openPkiStore } from '../../src/pki/store.ts';
import { renderCluster } from '../../src/render/render.ts';
import type { Plan } from '../../src/rollout/plan/types.ts';
import { generateKey } from '../support/keys.ts';
import { temporaryDirectory } from '../support/pki-tools.ts';
import {
  bareNode,
  edited,
  type FakeNode,
  MANIFESTS,
  membersSeen,
  NOW,
  nodeWith,
  planOf,
} from '../support/plan-fixtures.ts';
import { printed } from '../support/printed.ts';
import { clusterOf, contextFor, render, specOf } from '../support/render-fixtures.ts';

const golden = fileURLToPath(new URL('../golden/plan', import.meta.url));
const DAY = 864e5;

const textOf = (plan: Plan, more: Partial<Parameters<typeof planText>[1]> = {}, clusterFile?: string): string =>
  printed(planText(plan, { color: createColors(false), columns: 80, ...more }, clusterFile));

/** The text on record; UPDATE_GOLDEN=1 writes it anew. Fingerprints of secrets are never the same twice. */
function onRecord(name: string, text: string): void {
  const file = join(golden, `${name}.txt`);
  const steady = `${text.replace(/\b[0-9a-f]{64}\b/g, '<SHA-256>').replace(/\b[0-9a-f]{12}\b/g, '<print>')}\n`;
  if (process.env['UPDATE_GOLDEN']) {
    mkdirSync(golden, { recursive: true });
    writeFileSync(file, steady);
  }
  expect(steady, name).toBe(existsSync(file) ? readFileSync(file, 'utf8') : '');
  for (const line of text.split('\n'))
    if (!line.startsWith('      ')) expect(line.length, line).toBeLessThanOrEqual(80);
}

const bundlesOf = async (more: object = {}, controlPlane = 3): Promise<readonly NodeFiles[]> =>
  (await render(specOf(controlPlane, more))).fileSets;
const fileSets = await bundlesOf();
const nodes = fileSets.map((fileSet) => nodeWith(fileSet));
const changed = (change: (node: FakeNode, i: number) => FakeNode) => nodes.map(change);
describe('the text of a plan', () => {
  test('shows what could not be checked', () => {
    const plan = planOf(
      fileSets,
      changed((node) => edited(node, `${MANIFESTS}/etcd.yaml`, undefined)),
      { unknown: ['no apiserver answers'] },
    );
    expect(textOf(plan)).toContain('\nunknown  no apiserver answers\n');
  });

  test('the plan for a first boot shows the number of files', () => {
    const plan = planOf(
      fileSets,
      fileSets.map(() => bareNode()),
    );
    onRecord('first-boot', textOf(plan));
    expect(textOf(plan, { verbose: true })).toContain('+ /etc/kubernetes/pki/etcd/peer.crt');
  });

  test('the plan for a single control-plane node shows which changes make the API unavailable', async () => {
    const one = await bundlesOf({}, 1);
    const flag = await bundlesOf({ etcd: { local: { extraArgs: { 'quota-backend-bytes': 8589934592 } } } }, 1);
    const had = one.map((fileSet) => nodeWith(fileSet));
    onRecord('single-first-boot', textOf(planOf(one, [bareNode()])));
    onRecord('single-etcd-flag', textOf(planOf(flag, had)));
  });

  test('shows a changed flag once for all nodes, with the reason', async () => {
    onRecord('flag', textOf(planOf(await bundlesOf({ apiServer: { extraArgs: { v: 4 } } }), nodes)));
  });

  test('shows each distinct change once', async () => {
    const wanted = await bundlesOf({
      etcd: { local: { extraArgs: { 'quota-backend-bytes': 8589934592 } } },
      kubelet: { config: { maxPods: 200 } },
      files: [{ path: '/etc/motd', content: 'hello\n' }],
      nodes: [
        { name: 'cp1', addresses: ['10.0.0.11'] },
        { name: 'cp2', addresses: ['10.0.0.12'] },
        { name: 'cp3', addresses: ['10.0.0.13'], scheduler: { extraArgs: { v: 5 } } },
      ],
    });
    const objects = [
      { kind: 'change', object: 'ConfigMap kube-system/kubeadm-config', fields: ['data.ClusterConfiguration'] },
      { kind: 'create', object: 'Deployment kube-system/coredns', fields: [] },
    ] as const;
    const plan = planOf(wanted, nodes, { objects });
    onRecord('several', textOf(plan));
    expect(textOf(plan).match(/quota-backend-bytes=8589934592$/gm)).toHaveLength(1);
  });

  test('reports changed files, unmanaged files and an unhealthy etcd member together', () => {
    const odd = changed((node, i) => {
      if (i !== 1) return node;
      const apiserver = `${MANIFESTS}/kube-apiserver.yaml`;
      const content = node.disk.get(apiserver) ?? '';
      let next = edited(node, apiserver, content, 0o644);
      next = edited(next, '/etc/kubernetes/scheduler.conf', 'users: [{user: {token: hunter2}}]\n');
      next = edited(next, '/etc/kubernetes/pki/sa.pub', undefined);
      next = edited(next, `${apiserver}.bak`, content);
      return edited(next, `${MANIFESTS}/debug.yaml`, 'kind: Pod\n');
    });
    onRecord('drift', textOf(planOf(fileSets, odd, { etcd: membersSeen(['cp1', 'cp3']) })));
  });

  test('shows how long renewed certificates are valid, and that nothing restarts', async () => {
    const cluster = clusterOf(specOf(3));
    const context = await contextFor(cluster);
    const [inventory, store] = [pkiInventory(cluster), inMemory(openPkiStore(temporaryDirectory()))];
    const issue = async (now: number, renewBefore: number) => {
      const options = { now: new Date(now), randomBytes, generateKey, renewBefore };
      return renderCluster(cluster, (await ensurePki(inventory, store, options)).pki, context).fileSets;
    };
    const old = await issue(NOW - 350 * DAY, DAY);
    const renewed = await issue(NOW, 30 * DAY);
    const plan = planOf(
      renewed,
      old.map((fileSet) => nodeWith(fileSet)),
    );
    onRecord('renewed', textOf(plan));
    expect(textOf(plan, { verbose: true })).toContain('issued by CN=kubernetes');
  });

  test('shows a name that is added to a certificate', async () => {
    const dir = inMemory(openPkiStore(temporaryDirectory()));
    const make = async (more: object) => {
      const cluster = clusterOf(specOf(1, more));
      const options = { now: new Date(NOW), randomBytes, generateKey, renewBefore: DAY };
      const { pki } = await ensurePki(pkiInventory(cluster), dir, options);
      return renderCluster(cluster, pki, await contextFor(cluster)).fileSets;
    };
    const old = await make({ apiServer: { certSANs: ['old.example.com'] } });
    const now = await make({ apiServer: { certSANs: ['new.example.com'] } });
    const plan = planOf(
      now,
      old.map((fileSet) => nodeWith(fileSet)),
    );
    onRecord('another-name', textOf(plan));
    expect(textOf(plan, { verbose: true })).toMatch(/\+ {3}for .*new\.example\.com/);
  });

  test('names the workloads that get a new image in its last line, and does not say that nothing else stops', () => {
    const fields = ['spec.template.spec.containers'];
    const plan = planOf(
      fileSets,
      changed((node) => edited(node, `${MANIFESTS}/kube-scheduler.yaml`, undefined)),
    );
    expect(planSummary(plan)).toMatch(/nothing (else )?stops$/);

    const objects = [{ kind: 'change', object: 'Deployment kube-system/coredns', fields }] as const;
    const summary = planSummary({ ...plan, objects });
    expect(summary).toContain('pods are replaced: Deployment kube-system/coredns');
    expect(summary).not.toContain('nothing');
  });

  test('the plan for a new endpoint shows the clients of the old endpoint, and the names that are removed', () => {
    const place = { until: '2026-07-20T08:00:00.000Z', objects: ['ConfigMap kube-public/cluster-info'] };
    const plan: Plan = {
      ...planOf(fileSets, nodes),
      objects: [{ kind: 'change', object: 'ConfigMap kube-public/cluster-info', fields: ['data.kubeconfig'] }],
      endpoints: {
        current: 'new.example.com:6443',
        former: [
          { ...place, endpoint: 'old.example.com:6443', workers: ['node01'] },
          { ...place, endpoint: '10.0.0.11:6443', workers: [] },
        ],
        unknownWorkers: [],
        skippedWorkers: 70,
        isApiDown: false,
        gone: [{ name: 'api.example.org', controlPlane: ['cp1', 'cp2', 'cp3'] }],
        cutOff: [],
        lost: [],
      },
      workers: nodes
        .slice(0, 1)
        .flatMap(() => planOf(fileSets, nodes).nodes.map((node) => ({ ...node, node: 'node01' })))
        .slice(0, 1),
    };
    onRecord('another-endpoint', textOf(plan));
  });

  test('reports an unconfirmed revision', () => {
    const transaction = { state: 'placed', to: 4, digest: '', from: 3 } as const;
    const odd = changed((node, i) => (i === 2 ? { ...node, facts: { ...node.facts, transaction } } : node));
    onRecord('unconfirmed', textOf(planOf(fileSets, odd)));
  });

  test('reports a step that would lose the quorum', async () => {
    const wanted = await bundlesOf({ etcd: { local: { extraArgs: { 'snapshot-count': 5000 } } } });
    const etcd = membersSeen(['cp1', 'cp2'], ['cp1', 'cp2']);
    const plan = planOf(wanted, nodes, { etcd });
    const worse = { ...plan, quorum: { ...plan.quorum, during: 1 } };
    expect(textOf(worse, { columns: 120 })).toContain('with only 1 during a restart, etcd would lose its quorum');
  });

  test('is one line if nothing changes', () => {
    expect(textOf(planOf(fileSets, nodes))).toBe(
      'nothing to do: 3 nodes are at revision 3, which matches cluster.yaml',
    );
    const mixed = fileSets.map((fileSet, i) => nodeWith(fileSet, i === 1 ? 4 : 3));
    expect(textOf(planOf(fileSets, mixed), {}, 'prod.yaml')).toMatch(
      /^nothing to do: .*cp2 at revision 4.*, which\smatches\sprod.yaml$/s,
    );
  });

  test('reports unmanaged files even if nothing changes', () => {
    const odd = changed((node, i) => (i ? node : edited(node, `${MANIFESTS}/x.yaml~`, 'x')));
    const text = textOf(planOf(fileSets, odd));
    expect(text).toContain('! the kubelet runs /etc/kubernetes/manifests/x.yaml~');
    expect(text).toMatch(/\n\nnothing to do: 3 nodes are at revision 3/);
  });

  test('is only its last line with --quiet', async () => {
    const plan = planOf(await bundlesOf({ apiServer: { extraArgs: { v: 4 } } }), nodes);
    expect(textOf(plan, { quiet: true, columns: 200 })).toBe(
      '3 nodes change (3 files); restarts: kube-apiserver on each; nothing else stops',
    );
  });

  test('has colours only if they are enabled', async () => {
    const plan = planOf(await bundlesOf({ apiServer: { extraArgs: { v: 4 } } }), nodes);
    const colored = textOf(plan, { color: createColors(true) });
    expect(colored).toContain('\x1b[32m+    - --v=4');
    expect(colored.replace(/\x1b\[\d+m/g, '')).toBe(textOf(plan));
  });
});
