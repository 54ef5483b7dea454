// @module-tag slow: 15 s

import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { generateIdentity } from 'age-encryption';
import { describe, expect, test } from 'vitest';
import { openOfflineBundle } from '../../src/offline/bundle.ts';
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

describe(`the files of commit ${COMMIT}`, { timeout: 900_000 }, () => {
  test.runIf(contains('cb1ff91'))('open with their keys after `pki encrypt`', async () => {
    const { dir, earlier, current } = directory({ BOOTSTRAP_AGE_IDENTITY: await generateIdentity() });
    const plain = snapshot(join(dir, 'pki'));
    earlier('pki', 'encrypt');

    current('render');
    current('pki', 'decrypt');
    expect(snapshot(join(dir, 'pki'))).toMatchObject(plain);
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
