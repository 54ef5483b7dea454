import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { workspace } from '../../../src/cli/workspace.ts';
import { isBehind, readCheckout } from '../../../src/operation/checkout.ts';
import { loadChecked } from '../../../src/operation/load-cluster.ts';
import { bootstrap } from '../../support/cli.ts';
import { clusterText, profileText, repository, THREE_NODES } from '../../support/repository.ts';
import { needTool } from '../../support/tools.ts';

const configMap = (value: string) => {
  const entries = Array.from({ length: 4000 }, (_, i) => `  setting${i}: ${value}\n`);
  return `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: a}\ndata:\n${entries.join('')}`;
};

test('a long review mentions a removed node before any diff', () => {
  const nodes = [...THREE_NODES, { name: 'w7', role: 'worker', addresses: ['10.0.0.21'] }];
  const repo = repository({ 'cluster.yaml': clusterText({ nodes }), 'addons/a.yaml': configMap('old') });
  repo.write({ 'cluster.yaml': clusterText(), 'addons/a.yaml': configMap('new') });
  const { stdout } = repo.plan('--prune');
  expect(stdout.length).toBeGreaterThan(60_000);
  expect(stdout.slice(0, 2000)).toContain('w7');
});

test('a line break in a name cannot end the code block of a review', () => {
  const repo = repository({ 'cluster.yaml': clusterText() });
  repo.write({ 'cluster.yaml': clusterText({ access: { admins: { users: ['ann\n```\nmore'] } } }) });
  const { stdout, stderr } = repo.plan();
  expect(stdout + stderr).toContain('ann');
  expect(stdout + stderr).not.toMatch(/^ {0,3}``` *$/m);
});

test('nodes that only get a new file do not get their first revision', () => {
  const repo = repository({ 'cluster.yaml': clusterText() });
  repo.write({ 'cluster.yaml': clusterText({ files: [{ path: '/etc/motd', content: 'hello' }] }) });
  const { stdout } = repo.plan();
  expect(stdout).toContain('/etc/motd');
  expect(stdout).not.toContain('first revision');
});

test.skipIf(!needTool('git-crypt'))('an unlocked clone with git-crypt has no changes', () => {
  const repo = repository({ 'cluster.yaml': clusterText() });
  execFileSync('git-crypt', ['init'], { cwd: repo.root, stdio: 'ignore' });
  repo.write({ '.gitattributes': 'pki/** filter=git-crypt diff=git-crypt\n' });
  expect(bootstrap(repo.root, 'init')).toMatchObject({ status: 0 });
  repo.commit();
  expect(repo.git('ls-files', 'pki')).toContain('ca.crt');
  expect(repo.plan()).toMatchObject({ status: 0, stdout: 'no changes since HEAD\n' });
});

test.each(['moves a submodule', 'deletes an addon'])('a checkout is behind a commit that only %s', async (kind) => {
  const shared = repository({ 'acme.yaml': profileText({ kubelet: { config: { maxPods: 100 } } }) });
  const repo = repository({
    'prod/cluster.yaml': clusterText({ profiles: ['../shared/acme.yaml'] }),
    'prod/addons/a.yaml': configMap('old'),
  });
  repo.git('submodule', '-q', 'add', shared.root, 'shared');
  repo.commit();
  const old = repo.clone('--recurse-submodules');

  if (kind === 'deletes an addon') rmSync(join(repo.root, 'prod/addons/a.yaml'));
  else {
    shared.commit({ 'acme.yaml': profileText({ kubelet: { config: { maxPods: 200 } } }) });
    repo.git('-C', 'shared', 'pull', '-q');
  }
  repo.commit();

  const open = async (root: string) => {
    const space = workspace({ dir: join(root, 'prod') });
    return { space, loaded: await loadChecked(space, {}) };
  };
  const [older, newer] = [await open(old), await open(repo.root)];
  expect(await isBehind(older, await readCheckout(newer))).toBe(true);
  expect(await isBehind(newer, await readCheckout(older))).toBe(false);
});
