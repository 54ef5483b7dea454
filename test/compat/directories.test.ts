// @module-tag slow: 15 s

import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { generateIdentity } from 'age-encryption';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { openOfflineBundle } from '../../src/offline/bundle.ts';
import { KUBELET_DROP_IN } from '../../src/render/layout.ts';
import { buildCommit } from '../support/build-commit.ts';
import { BOOTSTRAP, bootstrapWith, emptyDir, HA_OPTIONS, snapshot } from '../support/cli.ts';
import { SKOPEO } from '../support/skopeo.ts';
import { needTool } from '../support/tools.ts';
import { COMMIT, contains } from './earlier.ts';

function directory(env: NodeJS.ProcessEnv) {
  const dir = emptyDir();
  const options = { cwd: dir, env: { ...process.env, ...env }, encoding: 'utf8', stdio: 'pipe' } as const;
  const earlier = (...args: readonly string[]) =>
    execFileSync(process.execPath, [buildCommit(COMMIT), ...args], options);
  const current = (...args: readonly string[]) => {
    const ran = bootstrapWith(env, dir, ...args);
    expect(ran.status, ran.stderr).toBe(0);
    return ran.stdout;
  };
  earlier('init', ...HA_OPTIONS, '--set', 'spec.kubernetesVersion=v1.36.2');
  return { dir, earlier, current };
}

const modeOf = (dir: string, path: string) => statSync(join(dir, 'nodes', path)).mode & 0o777;

const token = (path: string) => ({ path, content: 'token = Hq4vXw82LmT7zKe5' });

/** The earlier version has rendered files in which it finds no secrets. */
function withSecretsInFiles() {
  const { dir, earlier, current } = directory({});
  const file = parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8'));
  file.spec.files = [token('/etc/agent.conf')];
  file.spec.kubelet = { extraArgs: { 'manifest-url-header': 'X-Auth:Hq4vXw82LmT7zKe5' } };
  file.spec.nodeGroups = { pool: { files: [token('/etc/pool.conf')] } };
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(file));
  earlier('render');
  const modes = () => ['cp1/etc/agent.conf', `cp1${KUBELET_DROP_IN}`].map((path) => modeOf(dir, path));
  expect(modes()).toEqual([0o644, 0o644]);
  return { dir, current, file, modes };
}

describe(`the files of commit ${COMMIT}`, { timeout: 900_000 }, () => {
  test.runIf(contains('cb1ff91'))('open with their keys after `pki encrypt`', async () => {
    const { dir, earlier, current } = directory({ BOOTSTRAP_AGE_IDENTITY: await generateIdentity() });
    const plain = snapshot(join(dir, 'pki'));
    earlier('pki', 'encrypt');

    current('render');
    current('pki', 'decrypt');
    expect(snapshot(join(dir, 'pki'))).toMatchObject(plain);
  });

  test.runIf(contains('96309297'))('keep their modes, although this version finds secrets in them', () => {
    const { dir, current, file, modes } = withSecretsInFiles();

    current('render');
    file.spec.files.push(token('/etc/new.conf'));
    file.spec.nodes.push({ name: 'w1', role: 'worker', group: 'pool', addresses: ['10.0.0.21'] });
    writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(file));
    current('render');
    expect([...modes(), modeOf(dir, 'w1/etc/pool.conf')]).toEqual([0o644, 0o644, 0o644]);
    expect(modeOf(dir, 'cp1/etc/new.conf')).toBe(0o600);
  });

  test.runIf(contains('96309297'))('keep these modes if `config migrate` is the first command of this version', () => {
    const { dir, current, modes } = withSecretsInFiles();

    current('config', 'migrate');
    current('render');
    expect(modes()).toEqual([0o644, 0o644]);

    const file = parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8'));
    file.spec.nodes.push({ name: 'w1', role: 'worker', group: 'pool', addresses: ['10.0.0.21'] });
    writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(file));
    current('render');
    expect([...modes(), modeOf(dir, 'w1/etc/pool.conf')]).toEqual([0o644, 0o644, 0o644]);
  });

  test('are unchanged after `config migrate` of the cluster file that `init` has written', () => {
    const { dir, current } = directory({});
    const comments = () => readFileSync(join(dir, 'cluster.yaml'), 'utf8').match(/# .*/g);
    const rendered = () => ['cp1', 'cp2', 'cp3'].map((node) => snapshot(join(dir, 'nodes', node)));
    current('render');
    const before = { comments: comments(), rendered: rendered() };

    expect(current('config', 'migrate')).toContain('now has bootstrap/v1beta1');
    current('render');
    expect({ comments: comments(), rendered: rendered() }).toEqual(before);
  });

  test.runIf(needTool('unshare'))('keep the new CA of a rotation that was only prepared', () => {
    const { dir, earlier, current } = directory({});
    earlier('certs', 'rotate-ca', 'etcd');
    const prepared = snapshot(join(dir, 'pki/rotation'));

    // the manifests of the oldest releases differ
    current('render');
    // the addresses are made up
    const nextPhase = [BOOTSTRAP, 'certs', 'rotate-ca', 'etcd', '--next-phase', '--yes'];
    execFileSync('unshare', ['-rn', process.execPath, ...nextPhase], { cwd: dir, stdio: 'pipe' });
    expect(snapshot(join(dir, 'pki/rotation'))).toMatchObject(prepared);
    const trusted = readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/pki/etcd/ca-bundle.crt'), 'utf8');
    expect(trusted.match(/BEGIN CERTIFICATE/g)).toHaveLength(2);
  });

  test.runIf(contains('bd70f61'))('include a bundle whose images can all be read', () => {
    const programs = join(emptyDir(), 'bin');
    mkdirSync(programs);
    writeFileSync(join(programs, 'skopeo'), SKOPEO, { mode: 0o755 });
    const { dir, earlier, current } = directory({ PATH: `${programs}:${process.env['PATH']}` });
    const { images } = JSON.parse(earlier('bundle', 'create', 'offline.tar', '--arch', 'amd64', '-o', 'json'));

    current('render', '--set', 'spec.bundle.file=offline.tar');
    const bundle = openOfflineBundle(join(dir, 'offline.tar'));
    expect([...bundle.images.keys()]).toEqual(images);
    const blobs = bundle.blobs(images, 'amd64').map(({ path }) => String(bundle.read(path)));
    expect(blobs.filter((blob) => blob.startsWith('layer of '))).toHaveLength(images.length);
  });
});
