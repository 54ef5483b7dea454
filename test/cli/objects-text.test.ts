import { expect, test } from 'vitest';
import { createColors } from '../../src/cli/io.ts';
import { plannedText, waitingForApi } from '../../src/cli/rollout/apply-objects.ts';

const io = { columns: 60, color: createColors(false) };
const CHANGES = [
  { kind: 'create', object: 'ClusterRoleBinding kubeadm:cluster-admins', fields: [] },
  { kind: 'change', object: 'Node cp1', fields: ['spec.taints'] },
] as const;

test('a plan of API objects has the format of `plan`, with the nodes that are not registered yet', () => {
  const planned = { changes: CHANGES, unregistered: ['cp2', 'cp3'] };
  expect(plannedText(planned, io).split('\n')).toEqual([
    'objects',
    '  + ClusterRoleBinding kubeadm:cluster-admins',
    '  ~ Node cp1: spec.taints',
    'nodes    cp2, cp3: not registered yet; labels and taints are',
    '         set afterwards',
    '',
    '2 API objects to apply; 2 control-plane nodes to wait for',
  ]);
  expect(plannedText(planned, { ...io, quiet: true })).toBe(
    '2 API objects to apply; 2 control-plane nodes to wait for',
  );
});

test('API addresses with the same error are listed together', () => {
  const seen = [
    { name: 'api.example.com:6443', seen: 'connection refused' },
    { name: '10.0.0.11:6443 (cp1)', seen: 'not ready: etcd' },
    { name: '10.0.0.12:6443 (cp2)', seen: 'connection refused' },
  ];
  expect(waitingForApi(seen, 840)).toBe(
    'waiting for the API (14 min left): api.example.com:6443, 10.0.0.12:6443 (cp2): connection refused; 10.0.0.11:6443 (cp1): not ready: etcd',
  );
});

test('the objects of a new cluster are one line, except in a dry run and with --verbose', () => {
  const changes = ['kube-public/cluster-info', 'kube-system/kubeadm-config'].map(
    (name) => ({ kind: 'create', object: `ConfigMap ${name}`, fields: [] }) as const,
  );
  const planned = { changes, unregistered: [] };
  const applying = { ...io, isApplying: true };

  expect(plannedText(planned, applying)).toBe('2 API objects to apply');
  expect(plannedText(planned, io)).toContain('cluster-info');
  expect(plannedText(planned, { ...applying, verbose: true })).toContain('cluster-info');
  expect(plannedText({ ...planned, changes: CHANGES }, applying)).toContain('kubeadm:cluster-admins');
});
