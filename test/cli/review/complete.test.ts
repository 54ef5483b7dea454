import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { isBehind, readCheckout } from '../../../src/directory/git/checkout.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { bootstrap } from '../../support/cli.ts';
import { newClusterText, profileText, repository, THREE_NODES } from '../../support/repository.ts';
import { needTool } from '../../support/tools.ts';

const configMap = (value: string) => {
  const entries = Array.from({ length: 4000 }, (_, i) => `  setting${i}: ${value}\n`);
  return `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: a}\ndata:\n${entries.join('')}`;
};

test('a long review mentions a removed node before any diff', () => {
  const nodes = [...THREE_NODES, { name: 'w7', role: 'worker', addresses: ['10.0.0.21'] }];
  const repo = repository({ 'cluster.yaml': newClusterText({ nodes }), 'addons/a.yaml': configMap('old') });
  repo.write({ 'cluster.yaml': newClusterText(), 'addons/a.yaml': configMap('new') });
  const { stdout } = repo.plan('--prune');
  expect(stdout.length).toBeGreaterThan(60_000);
  expect(stdout.slice(0, 2000)).toContain('w7');
});

const FENCED = 'ann\n```\n ~~~\nmore';

test.each([
  ['a user', { 'cluster.yaml': newClusterText({ access: { admins: { users: [FENCED] } } }) }],
  ['a value', { 'cluster.yaml': newClusterText({ values: { [FENCED]: 1 } }) }],
  [
    'an object',
    {
      'addons/a.yaml': JSON.stringify({
        apiVersion: 'rbac.authorization.k8s.io/v1',
        kind: 'ClusterRole',
        metadata: { name: FENCED },
      }),
    },
  ],
])('a line break in the name of %s cannot end the code block of a review', (_, files) => {
  const repo = repository({ 'cluster.yaml': newClusterText() });
  repo.write(files);
  const { stdout, stderr } = repo.plan();
  expect(stdout + stderr).toContain('ann');
  expect(stdout + stderr).not.toMatch(/^ {0,3}(?:```|~~~)/m);
});

test('a template keeps such a line when it is shown', () => {
  const text = '```\n~~~~\n';
  const files = [{ path: '/etc/motd', source: 'motd.hbs' }];
  const { root } = repository({ 'cluster.yaml': newClusterText({ files }), 'templates/motd.hbs': text });
  expect(bootstrap(root, 'templates', 'show', 'motd').stdout).toContain(text);
});

test('a review names `apply` as the command that judges new directories of containerd', () => {
  const repo = repository({ 'cluster.yaml': newClusterText(), 'moved.toml': 'root = "/data/containerd"\n' });
  repo.write({ 'cluster.yaml': newClusterText({ containerd: { config: 'moved.toml' } }) });
  expect(repo.plan().stdout.replace(/\s+/g, ' ')).toContain('or runs no container, apply rejects spec.containerd');
});

test('a review names `apply` as the command that judges a new provider ID', () => {
  const withId = (providerID: string) =>
    newClusterText({ nodes: THREE_NODES.with(0, { ...THREE_NODES[0], providerID } as never) });
  const repo = repository({ 'cluster.yaml': withId('lab://one') });
  repo.write({ 'cluster.yaml': withId('lab://two') });
  expect(repo.plan().stdout.replace(/\s+/g, ' ')).toContain(
    'unless the machine is new, apply rejects spec.nodes[].providerID: the Node cp1 has the ID lab://one',
  );
});

test('nodes that only get a new file do not get their first revision', () => {
  const repo = repository({ 'cluster.yaml': newClusterText() });
  repo.write({ 'cluster.yaml': newClusterText({ files: [{ path: '/etc/motd', content: 'hello' }] }) });
  const { stdout } = repo.plan();
  expect(stdout).toContain('/etc/motd');
  expect(stdout).not.toContain('first revision');
});

test.skipIf(!needTool('git-crypt'))('an unlocked clone with git-crypt has no changes', () => {
  const repo = repository({ 'cluster.yaml': newClusterText() });
  execFileSync('git-crypt', ['init'], { cwd: repo.root, stdio: 'ignore' });
  repo.write({ '.gitattributes': 'pki/** filter=git-crypt diff=git-crypt\n' });
  expect(bootstrap(repo.root, 'init')).toMatchObject({ status: 0 });
  repo.commit();
  expect(repo.git('ls-files', 'pki')).toContain('ca.crt');
  expect(repo.plan()).toMatchObject({ status: 0, stdout: 'no changes since HEAD\n' });
});

const DELETED = {
  'deletes an addon': 'prod/addons/a.yaml',
  'deletes its version of a built-in profile': 'prod/profiles/small.yaml',
  'deletes a common profile': 'common/profiles/ha.yaml',
  'deletes a common template': 'common/templates/motd.hbs',
};

test.each([['moves a submodule', ''], ...Object.entries(DELETED)])(
  'a checkout is behind a commit that only %s',
  async (_, deleted) => {
    const shared = repository({
      'acme.yaml': profileText({ kubelet: { config: { maxPods: 100 } } }),
      'acme/templates/motd.hbs': 'acme\n',
    });
    const repo = repository({
      'prod/cluster.yaml': newClusterText({
        profiles: ['ha', 'small', '../shared/acme.yaml'],
        files: [{ path: '/etc/motd', source: 'motd.hbs' }],
      }),
      'prod/profiles/small.yaml': profileText({}),
      'common/profiles/ha.yaml': profileText({}),
      'common/templates/motd.hbs': 'hello\n',
      'prod/addons/a.yaml': configMap('old'),
    });
    repo.git('submodule', '-q', 'add', shared.root, 'shared');
    repo.commit();
    const old = repo.clone('--recurse-submodules');

    if (deleted) rmSync(join(repo.root, deleted));
    else {
      shared.commit({ 'acme.yaml': profileText({ kubelet: { config: { maxPods: 200 } } }) });
      repo.git('-C', 'shared', 'pull', '-q');
    }
    repo.commit();

    const open = async (root: string) => {
      const workspace = workspaceFor({ dir: join(root, 'prod') });
      return { workspace, config: await loadChecked(workspace, {}) };
    };
    const [older, newer] = [await open(old), await open(repo.root)];
    expect(await isBehind(older, await readCheckout(newer))).toBe(true);
    expect(await isBehind(newer, await readCheckout(older))).toBe(false);
  },
);
