// @module-tag slow: 90 s
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { mapAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'changes of API objects over SSH',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const NODE = '/api/v1/nodes/w1';
    const TAINT = { key: 'example.com/gpu', effect: 'NoSchedule' };
    const ROLE = { 'node-role.kubernetes.io/gpu': '' };
    const ok = (...args: readonly string[]) => run(given().dir, args, { status: 0 });
    const worker = (labels: object, taints: readonly object[]) => [
      ...['--set', `spec.nodes[1].labels=${JSON.stringify(labels)}`],
      ...['--set', `spec.nodes[1].taints=${JSON.stringify(taints)}`],
    ];
    const read = async (path: string) => (await given().api('cp1').request(path)).body;

    test('a new worker has all its labels and taints after the first apply', async () => {
      await given().host('w1');
      given().clusterFile();
      const settings = worker({ rack: 'r1', ...ROLE }, [TAINT]);
      ok('apply', '--yes', ...settings);
      expect(await read(NODE)).toMatchObject({
        metadata: { labels: { rack: 'r1', ...ROLE } },
        spec: { taints: [TAINT] },
      });
      ok('plan', ...settings);
    });

    test('a change of taints restarts no kubelet', async () => {
      const other = { ...TAINT, value: 'a100' };
      const settings = worker({ rack: 'r1', ...ROLE }, [other]);
      const { nodes } = JSON.parse(run(given().dir, ['plan', '-o', 'json', ...settings], { status: 2 }).stdout);
      expect(nodes).toMatchObject([{}, { node: 'w1', changes: true, kubelet: { action: 'none' } }]);
      ok('apply', '--yes', ...settings);
      expect(await read(NODE)).toMatchObject({ spec: { taints: [other] } });
      ok('status', ...settings);
    });

    test('a new NoExecute taint shows its evictions and obeys the gate, and is not added again after its removal', async () => {
      const api = given().api('cp1');
      const pod = (name: string, tolerations: readonly Record<string, string>[]) => ({
        ...{ apiVersion: 'v1', kind: 'Pod', metadata: { name } },
        spec: { nodeName: 'w1', tolerations },
      });
      for (const body of [pod('web', []), pod('agent', [{ operator: 'Exists' }])])
        await api.request('/api/v1/namespaces/default/pods', { method: 'POST', body });
      const startup = { key: 'agent-not-ready', effect: 'NoExecute' };
      const settings = worker({ rack: 'r1', ...ROLE }, [startup]);
      const gate = join(given().dir, '../once');
      // it agrees to the new settings of the kubelet, but not to the taint
      writeFileSync(gate, '#!/bin/sh\nmkdir "$0.asked"\n', { mode: 0o755 });
      const { stderr } = run(given().dir, ['apply', '--yes', '--gate', gate, ...settings], { status: 76 });
      expect(stderr).toContain('agent-not-ready:NoExecute evicts 1 pod,');
      expect(await read(NODE)).toMatchObject({ spec: { taints: [] } });
      // without a record, the earlier revisions show that the Node has not registered with it
      await api.request(NODE, {
        method: 'PATCH',
        type: 'application/merge-patch+json',
        body: { metadata: { annotations: null } },
      });
      // the API alone does not show that
      const { stdout, stderr: notes } = ok('apply', '--objects', '--yes', ...settings);
      expect(stdout + notes).toContain('agent-not-ready:NoExecute is not added to w1');
      expect(await read(NODE)).toMatchObject({ spec: { taints: [] } });
      ok('apply', '--yes', ...settings);
      expect(await read(NODE)).toMatchObject({ spec: { taints: [startup] } });
      await api.request(NODE, {
        method: 'PATCH',
        type: 'application/merge-patch+json',
        body: { spec: { taints: [] } },
      });
      expect(ok('plan', ...settings).stdout).toContain('agent-not-ready:NoExecute was removed from w1');
    });

    test('those that an older version has installed without a record are removed, also with --node', async () => {
      const body = { metadata: { annotations: null } };
      await given().api('cp1').request(NODE, { method: 'PATCH', type: 'application/merge-patch+json', body });
      expect(ok('apply', '--yes', '--node', 'w1', ...worker(ROLE, [])).stderr).toContain('- label rack=r1');
      const node = await read(NODE);
      expect(mapAt(node, 'metadata', 'labels')).not.toHaveProperty('rack');
      expect(node).toMatchObject({ spec: { taints: [] } });
    });

    test('an admin who was removed after a snapshot is not an admin after its restore', async () => {
      const admins = (users: string) => [...worker(ROLE, []), '--set', `spec.access.admins.users=[${users}]`];
      ok('apply', '--yes', ...admins('ann, bob'));
      ok('etcd', 'snapshot', '--out', 'saved.db');
      expect(ok('etcd', 'restore', 'saved.db', '--yes', ...admins('ann')).stderr).toContain('removed User bob');
      const binding = await read('/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/bootstrap:admins');
      expect(binding).toMatchObject({ subjects: [{ name: 'ann' }] });
    });

    test('a restore names the Nodes that it loses, and fails if a listed one does not register', async () => {
      const [listed, joined] = [await given().host('w2'), await given().join('scaled')];
      const exists = async (name: string) => (await given().api('cp1').request(`/api/v1/nodes/${name}`)).status === 200;
      given().clusterFile();
      ok('apply', '--yes', '--node', 'w2');
      await eventually('it has joined', () => exists('scaled'));
      await listed.ssh('systemctl stop kubelet');
      const { stderr } = run(given().dir, ['etcd', 'restore', 'saved.db', '--yes'], { status: 1 });
      expect(stderr).toMatch(/are lost: scaled, w2\..*not in the cluster file: scaled\n.*have not registered: w2/s);
      expect(await exists('scaled')).toBe(false);
      await joined.ssh(/run `(.*?)` on their machines/.exec(stderr)?.[1] ?? 'false');
      await eventually('it is back', () => exists('scaled'));
    });
  },
);
