import { cpSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 35 s
/** Nobody establishes a kind in the test world. */
const KIND = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gates.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: gates, kind: Gate}
  versions: [{name: v1}]
status: {conditions: [{type: Established, status: "True"}]}
`;
const GATE = `apiVersion: example.com/v1
kind: Gate
metadata: {name: front, namespace: ops}
spec: {open: true}
---
apiVersion: v1
kind: Namespace
metadata: {name: ops}
---
apiVersion: v1
kind: List
items: [{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}]
`;

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'manifests in addons/',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const file = (name: string) => join(given().dir, 'addons', name);
    const plan = (status: number, ...more: string[]) => run(given().dir, ['plan', ...more], { status }).stdout;
    const apply = (...more: string[]) => run(given().dir, ['apply', '--yes', ...more], { status: 0 });
    const statusOf = async (path: string) => (await given().api().request(path)).status;
    const FRONT = '/apis/example.com/v1/namespaces/ops/gates/front';
    const SETTINGS = '/api/v1/namespaces/default/configmaps/settings';

    test('are applied when the control plane is running, custom resource definitions before their objects', async () => {
      mkdirSync(join(given().dir, 'addons'));
      writeFileSync(file('10-kinds.yaml'), KIND);
      writeFileSync(file('20-gate.yaml'), GATE);
      apply();
      expect(await Promise.all([FRONT, SETTINGS].map(statusOf))).toEqual([200, 200]);
      expect(plan(0)).toContain('nothing to do');
    });

    test('are shown if they change, and deleted with --prune when no file contains them', async () => {
      writeFileSync(
        file('20-gate.yaml'),
        GATE.replace('open: true', 'open: false').replace(/---\napiVersion: v1\nkind: List\n.*\n/, ''),
      );
      const text = plan(2, '--prune');
      expect(text).toContain('~ Gate ops/front: spec.open');
      expect(text).toContain('- ConfigMap default/settings');
      apply();
      expect(await Promise.all([FRONT, SETTINGS].map(statusOf))).toEqual([200, 200]);
      rmSync(file('20-gate.yaml'));
      apply('--prune');
      expect(await statusOf(SETTINGS)).toBe(404);
      expect(await statusOf(FRONT)).toBe(404);
    });

    test('are kept if their files are rewritten, or if they existed before', async () => {
      const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'theirs' }, data: { a: 'b' } };
      await given().api().request('/api/v1/namespaces/default/configmaps', { method: 'POST', body });
      const written = (namespace: string) =>
        ['theirs', 'ours']
          .map((name) => `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}${namespace}}\ndata: {a: b}\n`)
          .join('---\n');
      writeFileSync(file('30-maps.yaml'), written(''));
      apply();
      writeFileSync(file('30-maps.yaml'), written(', namespace: default'));
      expect(plan(0)).toContain('nothing to do');
      rmSync(file('30-maps.yaml'));
      const text = plan(2, '--prune');
      expect(text).toContain('- ConfigMap default/ours');
      expect(text).not.toContain('theirs');
      apply('--prune');
      const paths = ['theirs', 'ours'].map((name) => `/api/v1/namespaces/default/configmaps/${name}`);
      expect(await Promise.all(paths.map(statusOf))).toEqual([200, 404]);
    });

    test('addons that were applied from another copy of the directory are kept when an older copy is applied', async () => {
      const map = (name: string) => `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}}\n`;
      const pathOf = (name: string) => `/api/v1/namespaces/default/configmaps/${name}`;
      const old = `${given().dir}-old`;
      cpSync(given().dir, old, { recursive: true });
      writeFileSync(file('40-newest.yaml'), map('newest'));
      apply();
      writeFileSync(join(old, 'addons/50-own.yaml'), map('own'));
      const { stderr } = run(old, ['apply', '--yes'], { status: 0 });
      expect(stderr).toContain(`warning: ConfigMap default/newest is kept, although no file in addons/ contains it
  if your addons/ is up to date, \`bootstrap apply --prune\` deletes it`);
      expect(await Promise.all(['newest', 'own'].map(pathOf).map(statusOf))).toEqual([200, 200]);
      rmSync(old, { recursive: true });
    });

    test('are deleted by a saved plan with --prune', async () => {
      const newest = '/api/v1/namespaces/default/configmaps/newest';
      rmSync(file('40-newest.yaml'));
      const kept = join(given().dir, 'plan.json');
      run(given().dir, ['plan', '--prune', '--out', kept], { status: 2 });
      run(given().dir, ['apply', kept], { status: 0 });
      expect(await statusOf(newest)).toBe(404);
    });

    test('are rejected if bootstrap creates the same objects', () => {
      writeFileSync(
        file('dns.yaml'),
        'apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: coredns, namespace: kube-system}\n',
      );
      const { stderr } = run(given().dir, ['plan'], { status: 65 });
      expect(stderr).toContain('addons/dns.yaml contains Deployment kube-system/coredns, which bootstrap manages');
      rmSync(file('dns.yaml'));
    });

    test('are kept if the directory is missing, as in an old copy, or empty', () => {
      renameSync(join(given().dir, 'addons'), join(given().dir, 'elsewhere'));
      expect(plan(0, '--prune')).toContain('nothing to do');
      mkdirSync(join(given().dir, 'addons'));
      expect(plan(0, '--prune')).toContain('nothing to do');
    });

    test('an invalid manifest is rejected with its line number', () => {
      writeFileSync(file('x.yaml'), 'kind: ConfigMap\napiVersion: v1\nmetadata: {name: a}\n---\nhello: world\n');
      const { stderr } = run(given().dir, ['plan'], { status: 65 });
      expect(stderr).toContain('addons/x.yaml:5:1: an object needs apiVersion, kind and metadata.name');
    });
  },
);
