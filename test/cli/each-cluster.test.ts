import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { bootstrap, bootstrapWith, emptyDir, filesOf } from '../support/cli.ts';
import { newFile, THREE } from '../support/spec.ts';

// @module-tag slow: 10 s

describe('--dir with several clusters', () => {
  let repository = '';
  const write = (name: string, spec: string) =>
    writeFileSync(join(repository, 'clusters', name, 'cluster.yaml'), newFile(spec));
  beforeEach(() => {
    repository = emptyDir();
    for (const name of ['common', 'eu', '.hidden']) mkdirSync(join(repository, 'clusters', name), { recursive: true });
    write('eu', THREE);
    expect(bootstrap(repository, 'init', '--dir', 'clusters/eu').status).toBe(0);
    for (const name of ['us', '.hidden'])
      cpSync(join(repository, 'clusters/eu'), join(repository, 'clusters', name), { recursive: true });
    writeFileSync(join(repository, 'clusters/README.md'), '');
  });

  test('prints one table, whether the shell or bootstrap expands the pattern', () => {
    write('us', `${THREE}\nscheduler: {extraArgs: {v: 4}}`);
    const ran = bootstrap(repository, 'render', '--dry-run', '--dir', 'clusters/*');
    expect(ran).toEqual({
      status: 0,
      stdout: 'CLUSTER      RESULT\nclusters/eu  no changes\nclusters/us  3 files changed\n',
      stderr: '',
    });
    const words = ['common', 'eu', 'us', 'README.md'].map((name) => `clusters/${name}`);
    expect(bootstrap(repository, 'render', '--dir', ...words, '--dry-run')).toEqual(ran);
    const all = bootstrap(repository, 'render', '--dry-run', '--dir', 'clusters/??', '--verbose').stdout;
    expect(all).toMatch(/^clusters\/eu\nnothing to change .*\n\nclusters\/us\n.*\+ +- --v=4\n/s);
  });

  test('`pki encrypt` encrypts each of them, and fails if it finds none', async () => {
    const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
    const encrypt = (...words: readonly string[]) => bootstrapWith(env, repository, 'pki', 'encrypt', ...words);
    const before = filesOf(repository);
    for (const [words, error] of [
      [[], "or several with --dir 'clusters/*'"],
      [['--dir', 'clusters/ue'], 'directory not found'],
      [['--dir', 'cluster/*'], 'directory not found'],
      [['--dir', 'clusters/eu', 'clusters/us', '--recipient', 'age1'], 'quote the pattern'],
      [['--dir', 'clusters/*', 'addons/a.yaml'], 'files belong to one cluster'],
    ] as const)
      expect(encrypt(...words)).toMatchObject({ status: 64, stderr: expect.stringContaining(error) });
    expect(filesOf(repository)).toEqual(before);
    const other = join(emptyDir(), 'other');
    cpSync(join(repository, 'clusters/eu'), other, {
      recursive: true,
      filter: (path) => !path.endsWith('cluster.yaml'),
    });
    const { status, stdout, stderr } = encrypt('--dir', 'clusters/*', '--dir', other);
    expect(stdout).toMatch(/eu +\d+ files encrypted\n.*us +\d+ files encrypted\n.*other +error: /);
    expect([status, stderr]).toEqual([64, expect.stringContaining('bootstrap certs schedule')]);
    expect(filesOf(repository).filter((path) => /(?:eu|us)\/.*\.key$/.test(path))).toEqual([]);
    expect(encrypt('--dir', emptyDir()).stdout).toContain('no keys found');
  });

  test('`config validate` and `certs check` take a pattern, and --file without --dir gets that hint', () => {
    expect(bootstrap(repository, 'certs', 'check', '--dir', 'clusters/e?').stdout).toContain('no certificate expires');
    write('us', `${THREE}\nfoo: 1`);
    expect(bootstrap(repository, 'config', 'validate', '--dir', 'clusters/u?')).toMatchObject({
      status: 65,
      stdout: expect.stringContaining('clusters/us  1 error: spec.foo: unknown field'),
    });
    expect(bootstrap(repository, 'render', '-f', 'clusters/eu/cluster.yaml').stderr).toContain('add --dir clusters/eu');
  });

  test('an invalid cluster does not hide the others, and sets the exit status', () => {
    write('us', THREE.replace('10.0.0.12', '10.0.0.999'));
    const ran = bootstrap(repository, 'audit', '--dir', 'clusters/*', '-o', 'json', '--skip', '1.1.12');
    expect(ran.status).toBe(65);
    expect(ran.stderr).toMatch(
      /^clusters\/us\n {2}clusters\/us\/cluster\.yaml:7:.*"10\.0\.0\.999" is not an IP address\n/,
    );
    const { clusters } = JSON.parse(ran.stdout);
    expect(clusters).toMatchObject([
      { dir: 'clusters/eu', exitStatus: 2, result: { checks: expect.any(Array) } },
      { dir: 'clusters/us', exitStatus: 65, error: { code: 'cluster-file' } },
    ]);
    const [{ result }] = clusters;
    expect(
      JSON.parse(bootstrap(repository, 'audit', '--dir', 'clusters/eu', '-o', 'json', '--skip', '1.1.12').stdout),
    ).toEqual(result);
    expect(bootstrap(repository, 'certs', 'list', '--dir', 'clusters/*').stdout).toMatch(
      /^clusters\/eu +\S+ expires first, in 36\d days\nclusters\/us +error: clusters\/us\/cluster.yaml has 1 error\n$/m,
    );
  });

  test.each([
    [['--dir', 'clusters/eu', 'clusters/uss'], '--dir clusters/uss: directory not found'],
    [['--dir', 'cluster/*'], '--dir cluster/*: directory not found'],
    [['--dir', 'clusters/com*'], 'no directory contains a cluster.yaml'],
    [
      ['--dir', 'clusters/*', '--file', 'eu.yaml'],
      "each cluster needs its own file\n  {dir} is replaced by the cluster directory: --file '{dir}/eu.yaml'",
    ],
    [['--dir', 'clusters/*', '-o', 'sarif'], '-o sarif describes only one cluster'],
  ])('rejects %j', (options, message) => {
    const ran = bootstrap(repository, 'audit', ...options);
    expect([ran.status, ran.stdout]).toEqual([64, '']);
    expect(ran.stderr).toContain(message);
  });
});
