import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import type { ManifestChange } from '../../../src/rules/manifest-reasons.ts';
import { bootstrap, emptyDir, snapshot } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';
import { repository } from '../../support/repository.ts';

// @module-tag slow: 40 s
const NEXT = ['--next-phase', '--yes'];
const SECRETBOX = { encryption: { provider: 'secretbox' } };

const reasonsIn = (manifests: readonly Omit<ManifestChange, 'path'>[]) =>
  manifests.map(({ node, pod, kind, why }) => `${node} ${pod} ${kind}: ${why.join('; ')}`).sort();
const withoutFingerprints = (reasons: readonly string[]) => reasons.map((each) => each.replace(/[\w:]{11}…/g, '…'));

/** A cluster in git, with encrypted keys, so that `nodes/` lacks the secret files. */
async function committedCluster(spec: object = {}) {
  const cluster = await offlineCluster(spec);
  const { dir, run, json } = cluster;
  vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
  onTestFinished(() => void vi.unstubAllEnvs());
  const repo = repository({}, dir);
  run(0, 'pki', 'encrypt');
  run(0, 'init');
  repo.commit();

  /** Enters a phase, and compares the reasons of all commands with the manifests that have changed. */
  function advance(...command: readonly string[]) {
    const before = snapshot(dir);
    const preview = json(...command, '--dry-run');
    expect(snapshot(dir)).toEqual(before);

    const earlier = emptyDir();
    cpSync(join(dir, 'nodes'), earlier, { recursive: true });
    const entered = json(...command, ...NEXT);
    const reasons = reasonsIn(entered.manifests);
    const changed = Object.entries(snapshot(dir)).filter(([path, state]) => before[path] !== state);
    const manifests = changed.map(([path]) => path).filter((path) => path.includes('/manifests/'));
    expect(entered.manifests.map(({ node, path }: ManifestChange) => `nodes/${node}${path}`)).toEqual(manifests);
    expect(reasons.join()).not.toMatch(/other files|its manifest changes$/);

    expect(preview.preview).toMatchObject({ action: 'enter', phase: entered.rotation.phase });
    expect(withoutFingerprints(reasonsIn(preview.manifests))).toEqual(withoutFingerprints(reasons));
    expect(preview.files).toEqual(entered.files);

    const review = JSON.parse(repo.plan('-o', 'json').stdout);
    expect(review.rotation.phase).toBe(entered.rotation.phase);
    const pods = review.nodes.flatMap(({ node, pods }: { node: string; pods: object[] }) =>
      pods.map((pod) => ({ node, ...pod })),
    );
    expect(reasonsIn(pods)).toEqual(reasons);

    cpSync(earlier, join(dir, 'nodes'), { recursive: true });
    expect(reasonsIn(json('render').manifests)).toEqual(reasons);
    repo.commit();
    return reasons;
  }

  /** The last run changes no node. */
  function finish(...command: readonly string[]) {
    expect(json(...command, '--dry-run').preview.action).toBe('end');
    json(...command, ...NEXT);
    expect(repo.plan().stdout).toMatch(/no\s+node\s+changes.*\sends/s);
  }
  return { ...cluster, advance, finish };
}

test.for(['v1.33.5', 'v1.36.2'])(
  'all commands name the manifests of each phase of the CAs, with %s',
  async (version) => {
    const { advance, finish } = await committedCluster({ kubernetesVersion: version });
    const command = ['certs', 'rotate-ca', 'all'];
    expect(advance(...command)[0]).toMatch(
      /^cp1 etcd restart: \S+\/etcd\/ca-bundle.crt gains "etcd-ca" [\w:]{11}…, and etcd reads it only at startup$/,
    );
    advance(...command);
    expect(advance(...command)[0]).toContain('loses "etcd-ca"');
    finish(...command);
  },
);

test('all commands name the manifests of each phase of a rollback', async () => {
  const { advance, finish } = await committedCluster();
  const command = ['certs', 'rotate-ca', 'etcd,front-proxy'];
  advance(...command);
  advance(...command);
  advance(...command, '--rollback');
  expect(advance(...command, '--rollback')).toHaveLength(2);
  finish(...command, '--rollback');
});

test('all commands name the manifests of each phase of the service-account key', async () => {
  const { advance, finish } = await committedCluster();
  const command = ['certs', 'rotate-sa-key', '--tokens-last', '0s'];
  expect(advance(...command)).toEqual([expect.stringMatching(/kube-apiserver restart: \S+sa.pub gains the key/)]);
  expect(advance(...command)).toEqual(Array(2).fill(expect.stringContaining('sa.key has another private key')));
  expect(advance(...command)).toEqual([expect.stringContaining('sa.pub loses the key')]);
  finish(...command);
});

test('without the API, no option lets a new key for Secrets encrypt, but a rollback works', async () => {
  const { advance, finish, run, read } = await committedCluster(SECRETBOX);
  const command = ['encryption', 'rotate'];
  const current = read('pki/encryption/current');
  expect(advance(...command)).toEqual([]);
  expect(run(76, ...command, ...NEXT, '--force')).toContain('No option skips this check');
  expect(advance(...command, '--rollback')).toEqual([]);
  finish(...command, '--rollback');
  expect(read('pki/encryption/current')).toBe(current);
});

/** Edits the cluster file of `offlineCluster`. */
function edit(dir: string, spec: object): void {
  const file = JSON.parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8'));
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify({ ...file, spec: { ...file.spec, ...spec } }));
}

test.for([false, true])('a first key for Secrets only decrypts at first; rendered before: %s', async (isRendered) => {
  const { dir, run, json, read } = await offlineCluster();
  run(0, 'init');
  // files have left the directory
  run(0, 'user-data');
  edit(dir, SECRETBOX);
  if (isRendered) run(0, 'render');

  const preview = json('encryption', 'rotate', '--dry-run');
  expect(reasonsIn(preview.manifests)).toEqual([
    expect.stringMatching(/kube-apiserver restart: .*provider-config=\S+ is new/),
  ]);
  // only the API shows that no server uses the key that `render` has created
  if (isRendered) return void expect(run(76, 'encryption', 'rotate', ...NEXT)).toContain('no API server responds');

  expect(json('encryption', 'rotate', ...NEXT).manifests).toEqual(preview.manifests);
  expect(read('nodes/cp1/etc/kubernetes/pki/encryption/providers')).toMatch(/^secrets identity secretbox:\w+\n$/);
});

test('a rejected start keeps the key for Secrets, and leaves no new one', async () => {
  const { dir, run } = await offlineCluster({ ...SECRETBOX, kubernetesVersion: 'v1.33.5' });
  run(0, 'init');
  const before = snapshot(join(dir, 'pki'));
  expect(bootstrap(dir, 'encryption', 'rotate', ...NEXT)).toMatchObject({
    status: 76,
    stderr: expect.stringContaining('do not report which keys'),
  });
  expect(snapshot(join(dir, 'pki'))).toEqual(before);
});

test.for([
  ['replaced the key', SECRETBOX, 'nodes/ is older than pki/'],
  ['turned encryption on', {}, 'No option skips this check'],
] as const)('outdated nodes/ start no rotation after a colleague has %s', async ([, before, message]) => {
  const { dir, run, read } = await offlineCluster(before);
  run(0, 'init');
  const keys = join(dir, 'pki/encryption');
  mkdirSync(keys, { recursive: true });
  // what the finished rotation has committed
  const old = 'encryption' in before ? `secretbox:${read('pki/encryption/current').trim()}` : 'identity';
  writeFileSync(join(keys, 'retired'), `${old} secrets\n`);
  writeFileSync(join(keys, 'newer.key'), `${Buffer.alloc(32, 1).toString('base64')}\n`, { mode: 0o600 });
  writeFileSync(join(keys, 'current'), 'newer\n');
  edit(dir, SECRETBOX);

  const committed = snapshot(keys);
  expect(run(76, 'encryption', 'rotate', ...NEXT)).toContain(message);
  expect(snapshot(keys)).toEqual(committed);
});
