import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, clusterDir, snapshot } from '../support/cli.ts';
import { profileText, repository } from '../support/repository.ts';

const HEAD = 'apiVersion: bootstrap/v1alpha1 # the version\nkind: Cluster\nspec:\n';
const NODE = '  nodes:\n    - {name: cp1, addresses: [10.0.0.11]} # the node\n';

const FILES = {
  'the smallest file': HEAD + NODE,
  'blocks without values': `${HEAD}  networking: # later\n  etcd:\n    backup: {} # daily\n  pki: null # none\n${NODE}`,
  'all protections of 0.9.0': `${HEAD}  kubernetesVersion: v1.36.2
  networking:
    plugin: flannel # the network
    networkPolicy: true
    blockMetadata: true
    firewallSources: interface
  encryption: {provider: secretbox}
  pki: {extendOnNodes: true}
  etcd: {backup: {schedule: hourly}}
${NODE}`,
  'lists that replace protections': `${HEAD}  encryption:
    provider: aescbc
    resources:
    - configmaps # first
    # between
    - events
  controllerManager:
    extraArgs:
      controllers: "*,-ttl" # no TTL
  nodes:
    - name: cp1
      addresses: [10.0.0.11]
      apiServer: {extraArgs: {requestheader-allowed-names: [a, b]}} # two
`,
  'the same lists in a profile': `${HEAD}  profiles: [team, hardened] # ours\n${NODE}`,
  'settings that cannot work': `${HEAD}  controllerManager: {extraArgs: {controllers: "-ttl"}} # wrong
  nodes: [{name: cp1, addresses: [10.100.0.5]}]
`,
  'a byte-order mark and CRLF': `\ufeff${HEAD}  networking:\n    plugin: flannel # CNI\n${NODE}`.replaceAll(
    '\n',
    '\r\n',
  ),
  JSON: JSON.stringify(parse(HEAD + NODE), null, 2),
  'no control plane': `${HEAD}  nodes: [{name: w1, role: worker, addresses: [10.0.0.21]}] # standalone\n`,
};

const TEAM = profileText({
  encryption: { provider: 'secretbox', resources: ['configmaps'] },
  etcd: { backup: { keep: 2 } },
  controllerManager: { extraArgs: { controllers: '*,-ttl' } },
});

function run(dir: string, ...args: readonly string[]): string {
  const { status, stdout, stderr } = bootstrap(dir, ...args);
  expect(status, stderr).toBe(0);
  return stdout;
}

const textIn = (dir: string) => readFileSync(join(dir, 'cluster.yaml'), 'utf8');

test.each(Object.entries(FILES))('`config migrate` keeps the meaning and the comments of %s', (name, text) => {
  const { root, commit, plan } = repository({ 'cluster.yaml': text, 'profiles/team.yaml': TEAM });
  expect(run(root, 'config', 'migrate', '--dry-run')).toContain('+');
  expect(textIn(root)).toBe(text);

  run(root, 'config', 'migrate');
  const migrated = textIn(root);
  expect(migrated.match(/#.*/g)).toEqual(text.match(/#.*/g));
  expect(migrated.includes('\r\n')).toBe(text.includes('\r\n'));
  if (name === 'JSON') expect(JSON.parse(migrated).apiVersion).toBe('bootstrap/v1beta1');
  expect(bootstrap(root, 'config', 'validate').stderr).not.toMatch(/exceptions|drops entries/);
  const { stdout, stderr } = plan();
  expect(stdout + stderr).not.toMatch(/restart|apiVersion/);
  expect(run(root, 'config', 'migrate')).toContain('already has');
  expect(textIn(root)).toBe(migrated);

  // the old text gives the same files, except that its findings lack their exceptions
  run(root, 'init');
  const { exceptions = [] } = parse(migrated).spec;
  commit({ 'cluster.yaml': text });
  const dryRun = run(
    root,
    'render',
    '--dry-run',
    '-o',
    'json',
    '--set',
    `spec.exceptions=${JSON.stringify(exceptions)}`,
  );
  expect(JSON.parse(dryRun)).toMatchObject({ files: [], objects: [] });
});

test('it warns of the lines that override a profile', () => {
  const { root } = repository({ 'cluster.yaml': FILES['the same lists in a profile'], 'profiles/team.yaml': TEAM });
  const { stderr } = bootstrap(root, 'config', 'migrate');
  expect(stderr.match(/\S+(?= in the cluster file now overrides profile "team")/g)).toEqual([
    'spec.encryption.resources',
    'spec.controllerManager.extraArgs.controllers',
  ]);
});

test('it writes the exceptions that a pool needs', () => {
  const group = {
    kubelet: { extraArgs: { 'config-dir': '/etc/kubelet.d' } },
    files: [{ path: '/etc/kubelet.d/a.conf', content: 'maxPods: 3' }],
  };
  const dir = clusterDir(`${HEAD}  nodeGroups: ${JSON.stringify({ pool: group })}\n${NODE}`);
  const { exceptions } = JSON.parse(run(dir, 'config', 'migrate', '-o', 'json'));
  expect(exceptions).toEqual([{ code: 'kubelet-drop-in', setting: '/etc/kubelet.d/a.conf' }]);
});

test("it updates the editor's schema, which would reject the new version", () => {
  const dir = clusterDir(`# yaml-language-server: $schema=cluster.schema.json\n${HEAD}${NODE}`);
  writeFileSync(join(dir, 'cluster.schema.json'), '{}');
  run(dir, 'config', 'migrate');
  expect(readFileSync(join(dir, 'cluster.schema.json'), 'utf8')).toContain('bootstrap/v1beta1');
});

test('it changes nothing but the cluster file in a clone without keys', () => {
  const dir = clusterDir(HEAD + NODE);
  run(dir, 'config', 'migrate');
  run(dir, 'init');
  for (const name of ['pki', 'nodes']) rmSync(join(dir, name), { recursive: true });
  const before = snapshot(dir);
  writeFileSync(join(dir, 'cluster.yaml'), HEAD + NODE);
  run(dir, 'config', 'migrate');
  expect(snapshot(dir)).toEqual(before);
});

test('a file that cannot be edited safely is kept, and the error lists the lines', () => {
  const text = `${HEAD}  values: {net: &net {plugin: flannel}}\n  networking: *net\n  apiServer: {extraArgs: {authorization-mode: RBAC}}\n${NODE}`;
  const dir = clusterDir(text);
  const { status, stderr } = bootstrap(dir, 'config', 'migrate');
  expect([status, textIn(dir)]).toEqual([65, text]);
  expect(stderr.replaceAll(/\s+/g, ' ')).toMatch(/:5:3: spec.networking: .*networkPolicy: false.*node-authorizer/);
});

test('a review of only the new apiVersion names each protection, and `config migrate`', () => {
  const text = FILES['all protections of 0.9.0'].replace('  pki: {extendOnNodes: true}\n', '');
  const { write, plan } = repository({ 'cluster.yaml': text });
  write({ 'cluster.yaml': text.replace('v1alpha1', 'v1beta1') });
  const { stdout, stderr } = plan();
  const output = (stdout + stderr).replaceAll(/\s+/g, ' ');
  expect(output.match(/(?<=apiVersion sets )\S+/g)).toEqual(['spec.podSecurity', 'spec.pki.extendOnNodes']);
  expect(output).toContain('bootstrap config migrate');
});
