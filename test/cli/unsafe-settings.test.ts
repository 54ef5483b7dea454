import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, snapshot } from '../support/cli.ts';
import { exceptionsIn } from '../support/exceptions.ts';
import { newClusterText, repository, THREE_NODES } from '../support/repository.ts';

// @module-tag slow: 8 s

const etcd = (extraArgs: object, more = {}) => ({ etcd: { local: { extraArgs, ...more } } });
const outputOf = (dir: string, status: number, command: string) => {
  const ran = bootstrap(dir, ...command.split(' '));
  expect(ran.status, ran.stderr).toBe(status);
  return ran.stderr;
};

describe('`init` writes nothing for', () => {
  const emptyDir = {
    op: 'replace',
    path: '/spec/volumes',
    value: ['etcd-certs', 'etcd-data'].map((name) => ({ name, emptyDir: {} })),
  };
  test.for<[string, object, string]>([
    ['a data directory in the container', etcd({ 'data-dir': '/data/etcd' }), 'set spec.etcd.local.dataDir'],
    ['a log of etcd in the container', etcd({ 'wal-dir': '/data/wal' }), 'add to spec.etcd.local.extraVolumes'],
    [
      'data in an emptyDir',
      { patches: [{ target: 'etcd', type: 'json', patch: [emptyDir] }] },
      'use a hostPath volume',
    ],
    ['three members that each start a new cluster', etcd({ 'force-new-cluster': true }), 'bootstrap recover'],
    [
      'an audit log in the container',
      { apiServer: { extraArgs: { 'audit-log-path': '/var/log/a/a.log' } } },
      'is lost',
    ],
  ])('%s', ([, spec, advice]) => {
    const { root } = repository({ 'cluster.yaml': newClusterText(spec) });
    expect(outputOf(root, 65, 'init')).toContain(advice);
    expect(existsSync(join(root, 'pki'))).toBe(false);
  });
});

test('a log of etcd on its own volume, and a single member that starts a new cluster, are accepted', () => {
  const extraVolumes = [{ name: 'wal', hostPath: '/wal', mountPath: '/wal', pathType: 'DirectoryOrCreate' }];
  const spec = {
    nodes: THREE_NODES.slice(0, 1),
    ...etcd({ 'wal-dir': '/wal', 'force-new-cluster': true }, { extraVolumes }),
  };
  outputOf(repository({ 'cluster.yaml': newClusterText(spec) }).root, 0, 'init');
});

describe('an audit policy that logs Secrets', () => {
  const DIR = '/etc/kubernetes/audit';
  const ALL = { level: 'RequestResponse' };
  const LOGS = 'writes the content of Secrets';
  const policy = (...rules: readonly object[]) =>
    JSON.stringify({ apiVersion: 'audit.k8s.io/v1', kind: 'Policy', rules });
  const SPEC = {
    files: [{ path: `${DIR}/policy.yaml`, source: 'policy.yaml' }],
    apiServer: {
      extraArgs: { 'audit-policy-file': `${DIR}/policy.yaml`, 'audit-log-path': '-' },
      extraVolumes: [{ name: 'audit', hostPath: DIR, mountPath: DIR, readOnly: true }],
    },
  };
  const files = (...rules: readonly object[]) => ({
    'cluster.yaml': newClusterText(SPEC),
    'policy.yaml': policy(...rules),
  });

  /** A cluster whose policy was edited. `accept` adds the exception that the error prints. */
  function editedTo(...rules: readonly object[]) {
    const repo = repository(files({ level: 'Metadata' }));
    outputOf(repo.root, 0, 'init');
    repo.commit({ 'policy.yaml': policy(...rules) });
    const exceptions = exceptionsIn(outputOf(repo.root, 65, 'render'));
    return { ...repo, accept: () => repo.commit({ 'cluster.yaml': newClusterText({ ...SPEC, exceptions }) }) };
  }

  test('is rejected for a new cluster, unless a rule names Secrets', () => {
    expect(outputOf(repository(files(ALL)).root, 65, 'init')).toContain(LOGS);
    const onPurpose = { ...ALL, resources: [{ group: '', resources: ['secrets'] }] };
    expect(outputOf(repository(files(onPurpose)).root, 0, 'init')).toContain(LOGS);
  });

  test('stays in a cluster whose file accepts it, also with other changes', () => {
    const { root, accept } = editedTo(ALL);
    accept();
    for (const command of ['certs renew', 'user-data', 'render --set spec.scheduler.extraArgs.v=3', 'config validate'])
      expect(outputOf(root, 0, command)).not.toContain(LOGS);
  });

  test('is rejected as an edit, and a renewal does not install it', () => {
    const { root } = editedTo(ALL);
    const installed = () => snapshot(root)[`nodes/cp1${DIR}/policy.yaml`];
    const before = installed();

    outputOf(root, 0, 'certs renew');
    for (const command of ['render', 'user-data', 'config validate'])
      expect(outputOf(root, 65, command)).toContain(LOGS);
    expect(installed()).toBe(before);
  });

  test('fails the review of a checkout without nodes/ until the cluster file accepts it', () => {
    const { root, accept, plan } = editedTo(ALL);
    rmSync(join(root, 'nodes'), { recursive: true });
    const review = () => plan('--set', 'spec.scheduler.extraArgs.v=3');

    expect(review()).toMatchObject({ status: 65, stderr: expect.stringContaining(LOGS) });
    accept();
    expect(review().status).toBe(2);
  });
});
