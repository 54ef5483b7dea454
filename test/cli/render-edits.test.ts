import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { bootstrap, emptyDir, filesOf } from '../support/cli.ts';
import { unprotectedFile } from '../support/spec.ts';

// @module-tag slow: 85 s

/** For each place in the input: two valid values, then an invalid one. */
const VALUES = {
  flag: ['1h', '2h', 'soon'],
  address: ['192.0.2.13', '192.0.2.23', '192.0.2.11'],
  flagOfOneNode: ['70', '80', 'many'],
  workerPods: ['50', '60', '-1'],
  sshUser: ['root', 'ubuntu', '"a b"'],
  repository: ['https://a.example.com', 'https://b.example.com', '7'],
  inProfile: ['30', '40', 'many'],
  policy: ['Metadata', 'None', 'request'],
  patch: [
    '{op: add, path: /metadata/labels/a, value: b}',
    '{op: add, path: /metadata/labels/a, value: c}',
    '{op: remove, path: /nothing}',
  ],
  template: ['{{word nodeName}}', '{{word clusterName}}', '{{word nothing}}'],
  source: ['motd.txt', 'other.txt', 'missing.txt'],
} as const;
type Place = keyof typeof VALUES;
type Choices = Partial<Record<Place, number>>;
const INVALID = 2;
const NODES = ['cp1', 'cp2', 'cp3', 'w1'];

function writeInput(dir: string, choices: Choices): void {
  const value = (place: Place) => VALUES[place][choices[place] ?? 0];
  const files = {
    'cluster.yaml': unprotectedFile(`profiles: [team]
controlPlaneEndpoint: api.example.com
pki: {serviceAccountAlgorithm: ECDSA-P256}
ssh: {user: ${value('sshUser')}}
packages: {repository: ${value('repository')}}
nodes:
  - {name: cp1, addresses: [192.0.2.11]}
  - {name: cp2, addresses: [192.0.2.12], scheduler: {extraArgs: {kube-api-burst: ${value('flagOfOneNode')}}}}
  - {name: cp3, addresses: [${value('address')}]}
  - {name: w1, role: worker, addresses: [192.0.2.21], kubelet: {config: {maxPods: ${value('workerPods')}}}}
apiServer:
  extraArgs: {event-ttl: ${value('flag')}, audit-policy-file: /etc/acme/audit.yaml, audit-log-path: "-"}
  extraVolumes: [{name: acme, hostPath: /etc/acme, mountPath: /etc/acme, readOnly: true}]
patches: [{target: etcd, type: json, source: patch.yaml}]`),
    'profiles/team.yaml': `apiVersion: bootstrap/v1alpha1
kind: Profile
extends: [ha]
spec:
  controllerManager: {extraArgs: {kube-api-burst: ${value('inProfile')}}}
  files:
    - {path: /etc/acme/audit.yaml, source: audit.yaml}
    - {path: /etc/motd, source: ${value('source')}}
    - {path: /etc/team, source: files/team.hbs}
`,
    'profiles/team/templates/files/team.hbs': `name ${value('template')}\n`,
    'audit.yaml': `apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: ${value('policy')}}]\n`,
    'patch.yaml': `[${value('patch')}]\n`,
    'motd.txt': 'Hello\n',
    'other.txt': 'Welcome\n',
  };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
  }
}

function run(dir: string, status: number, ...words: readonly string[]): string {
  const ran = bootstrap(dir, ...words);
  expect(ran.status, `${words.join(' ')}\n${ran.stderr}`).toBe(status);
  return ran.stderr;
}

function newCluster(): string {
  const dir = emptyDir();
  writeInput(dir, {});
  run(dir, 0, 'init');
  run(dir, 0, 'user-data');
  return dir;
}

const contents = (dir: string) =>
  Object.fromEntries(filesOf(dir).map((path) => [path, readFileSync(join(dir, path), 'latin1')]));

const warningsIn = (stderr: string) => stderr.split('\n').filter((line) => line.includes('outdated'));

const namedIn = (stderr: string) => warningsIn(stderr).flatMap((line) => line.match(/\w+(?=\.yaml)/g) ?? []);

/** Compares the result of `render` with that in a copy without generated files. */
function expectRenderedOrRejected(dir: string, choices: Choices): void {
  writeInput(dir, choices);
  if (Object.values(choices).includes(INVALID)) {
    const before = contents(join(dir, 'nodes'));
    run(dir, 65, 'render');
    expect(contents(join(dir, 'nodes'))).toEqual(before);
    return;
  }
  const stderr = run(dir, 0, 'render');
  const fresh = emptyDir();
  writeInput(fresh, choices);
  cpSync(join(dir, 'pki'), join(fresh, 'pki'), { recursive: true });
  run(fresh, 0, 'user-data');
  // only a directory with a history can have this record of earlier settings
  const { '.installed.json': _, ...rendered } = contents(join(dir, 'nodes'));
  expect(rendered).toEqual(contents(join(fresh, 'nodes')));
  const [kept, desired] = [contents(join(dir, 'user-data')), contents(join(fresh, 'user-data'))];
  expect(namedIn(stderr)).toEqual(NODES.filter((node) => kept[`${node}.yaml`] !== desired[`${node}.yaml`]));
}

test('any edit is rendered or rejected, and exactly the outdated user-data is named', {
  timeout: 900_000,
}, async () => {
  const place = fc.constantFrom(...(Object.keys(VALUES) as Place[]));
  const step = fc.record({
    edited: fc.array(place, { maxLength: 2 }),
    broken: place,
    regenerated: fc.oneof(fc.constant(NODES), fc.subarray(NODES)),
  });
  const dir = newCluster();
  const choices: Choices = {};
  for (const { edited, broken, regenerated } of await fc.sample(step, {
    seed: 1,
    numRuns: Number(process.env['EDITS'] ?? 20),
  })) {
    for (const each of edited) choices[each] = choices[each] ? 0 : 1;
    expectRenderedOrRejected(dir, { ...choices, [broken]: INVALID });
    expectRenderedOrRejected(dir, choices);
    if (regenerated.length) run(dir, 0, 'user-data', ...regenerated.flatMap((node) => ['--node', node]));
  }
});

test('a broken policy is rejected together with a valid edit, which is rendered once the policy is fixed', () => {
  const dir = newCluster();
  expectRenderedOrRejected(dir, { policy: INVALID, address: 1 });
  expectRenderedOrRejected(dir, { address: 1 });
});

test('any command that changes nodes/ names the outdated user-data in one line, also that of --out', () => {
  const dir = newCluster();
  run(dir, 0, 'user-data', '--node', 'w1', '--out', 'other');
  writeInput(dir, { flag: 1, workerPods: 1 });
  expect(warningsIn(run(dir, 0, 'user-data', '--node', 'cp1'))).toEqual([
    'warning: user-data is now outdated: other/w1.yaml, user-data/cp2.yaml, user-data/cp3.yaml and user-data/w1.yaml; regenerate or delete it',
  ]);
  run(dir, 0, 'render');
  expect(namedIn(run(dir, 0, 'certs', 'renew', '--expires-within', '1d'))).toEqual([]);
});

test('user-data of an earlier release is named when the files of its node change', () => {
  const dir = newCluster();
  rmSync(join(dir, 'user-data/.sources.json'));
  writeInput(dir, { flagOfOneNode: 1 });
  expect(namedIn(run(dir, 0, 'render'))).toEqual(['cp2']);
});
