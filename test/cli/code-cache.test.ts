import { execFile, spawnSync } from 'node:child_process';
import {
  chmodSync,
  chownSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, test } from 'vitest';
import { cacheFolderPath, privateFolder } from '../../src/cli/entry/cache-folder.ts';
import { V8_VERSION } from '../../src/cli/entry/v8-settings.ts';
import { BOOTSTRAP, emptyDir } from '../support/cli.ts';

/** Prints for each file of the program whether V8 has accepted compiled code for it. */
const REPORTER = `const vm = require('node:vm');
vm.Script = class extends vm.Script {
  constructor(source, options) {
    super(source, options);
    console.error(options.filename, this.cachedDataRejected === false ? 'cached' : 'compiled');
  }
};`;

/** The files of the npm package, which has no compiled code, and a home directory. */
function installed() {
  const [root, home] = [emptyDir(), emptyDir()];
  const filter = (path: string) => !/\.(?:cache|map)$/.test(path);
  for (const part of ['dist', 'package.json', 'profiles', 'templates'])
    cpSync(join(BOOTSTRAP, '../..', part), join(root, part), { recursive: true, filter });
  writeFileSync(join(root, 'reporter.cjs'), REPORTER);

  const folder = join(home, '.cache/bootstrap-kubernetes');
  const options = { cwd: root, env: { HOME: home }, encoding: 'utf8' } as const;
  const node = (...args: readonly string[]) =>
    spawnSync(process.execPath, ['-r', join(root, 'reporter.cjs'), ...args], options);
  const run = (command = 'profiles list', status = 0) => {
    const ran = node('dist/bootstrap.cjs', ...command.split(' '));
    expect(ran.status, ran.stderr).toBe(status);
    return ran;
  };
  const files = () => readdirSync(folder).map((name) => join(folder, name));
  return { root, home, folder, options, node, run, files, file: () => files()[0] ?? '' };
}

const CACHED = 'main.cjs cached\n';
const COMPILED = 'main.cjs compiled\n';

test('the second run uses the code of the first, from a private file that it does not write again', () => {
  const { run, folder, files, file } = installed();
  expect(run().stderr).toBe(COMPILED);
  expect([folder, ...files()].map((path) => statSync(path).mode & 0o777)).toEqual([0o700, 0o600]);

  const { ino } = statSync(file());
  expect(run().stderr).toBe(CACHED);
  expect(statSync(file()).ino).toBe(ino);
});

test('--version loads nothing but the entry file, and prints what the program would', () => {
  const { run, home } = installed();
  const { stdout, stderr } = run('--version');
  expect([stderr, readdirSync(home)]).toEqual(['', []]);
  expect(run('--no-color --version').stdout).toBe(stdout);
});

test("this Node.js is the one that V8's settings were chosen for; see docs/maintaining.md", () => {
  expect(process.versions.v8.slice(0, V8_VERSION.length)).toBe(V8_VERSION);
});

describe('the cache of compiled code', { tags: ['slow'] }, () => {
  test('gets the code of each new command once it succeeds, also that of separate modules, but no argument', () => {
    const { run, file } = installed();
    const tasks = () => JSON.parse(readFileSync(file(), 'latin1').slice(64).split('\n', 1)[0] ?? '').tasks;
    run();
    run('config validate', 64);
    expect(tasks()).toEqual(['profiles list']);

    const init = '--quiet init --profile single --name sesame --node cp1=192.0.2.1';
    expect(run(init).stderr).toContain('flags.cjs compiled');
    expect(run('config validate').stderr).toContain('flags.cjs cached');
    expect(tasks()).toEqual(['profiles list', 'init', 'config validate']);
    expect(readFileSync(file()).includes('sesame')).toBe(false);
  });

  test.each([
    ['is truncated', (file: string) => truncateSync(file, 1_000_000)],
    ['has a damaged block', (file: string) => writeFileSync(file, readFileSync(file).fill(0, 2 ** 20, 2 ** 21))],
    ['other users can write', (file: string) => chmodSync(file, 0o666)],
  ])('is replaced if its file %s', (_, change) => {
    const { run, file } = installed();
    run();
    change(file());
    expect([run().stderr, run().stderr]).toEqual([COMPILED, CACHED]);
  });

  test('is not used for another build of the same length', () => {
    const { run, root } = installed();
    run();
    const main = join(root, 'dist/main.cjs');
    writeFileSync(main, readFileSync(main, 'utf8').replaceAll('"NAME"', '"EMAN"'));
    expect(run().stdout).toMatch(/^EMAN/);
  });

  test('is separate for other options of Node.js', () => {
    const { run, node, files } = installed();
    run();
    expect(node('--max-lazy', 'dist/bootstrap.cjs', 'profiles', 'list').stderr).toBe(COMPILED);
    expect([files().length, run().stderr]).toEqual([2, CACHED]);
  });

  test('is neither read nor written once other users can write to a folder above it', () => {
    const { run, home, file } = installed();
    run();
    const { ino } = statSync(file());
    chmodSync(home, 0o770);
    expect([run().stderr, statSync(file()).ino]).toEqual([COMPILED, ino]);
  });

  test('is skipped if it cannot be written', () => {
    const { run, home } = installed();
    writeFileSync(join(home, '.cache'), '');
    expect(run().stderr).toBe(COMPILED);
  });

  test('keeps its four newest files, and all that it has not written', () => {
    const { run, folder } = installed();
    mkdirSync(folder, { recursive: true, mode: 0o700 });
    const old = [1, 2, 3, 4, 5].map((i) => `code-${String(i).repeat(32)}.cache${i === 1 ? '.4711' : ''}`);
    for (const [i, name] of ['notes.txt', ...old].entries()) {
      writeFileSync(join(folder, name), '');
      utimesSync(join(folder, name), i, i);
    }

    run();
    expect(readdirSync(folder)).toHaveLength(5);
    expect(readdirSync(folder)).toEqual(expect.arrayContaining(['notes.txt', ...old.slice(2)]));
  });

  test('is complete after parallel first runs', async () => {
    const { run, options, files } = installed();
    const start = () => promisify(execFile)(process.execPath, ['dist/bootstrap.cjs', 'profiles', 'list'], options);
    await Promise.all([start(), start(), start()]);
    expect([files().length, run().stderr]).toEqual([1, CACHED]);
  });

  test("is written and used by the library, which leaves V8's flags alone", () => {
    const { node, root } = installed();
    const script = `import { cachedDataVersionTag } from 'node:v8';
      const before = cachedDataVersionTag();
      const { loadCluster } = await import('./dist/library.js');
      await loadCluster('missing').catch(({ code }) => console.log(code, cachedDataVersionTag() === before));`;
    writeFileSync(join(root, 'script.mjs'), script);
    expect(node('script.mjs')).toMatchObject({ stdout: 'usage true\n', stderr: COMPILED });
    expect(node('script.mjs').stderr).toBe(CACHED);
  });
});

test.each([
  [{ HOME: '/h' }, '/h/.cache/bootstrap-kubernetes'],
  [{ HOME: '/h', XDG_CACHE_HOME: '/c' }, '/c/bootstrap-kubernetes'],
  [{ HOME: '/h', XDG_CACHE_HOME: 'relative' }, '/h/.cache/bootstrap-kubernetes'],
  [{ HOME: '/h', BOOTSTRAP_CACHE_DIR: '/own' }, '/own'],
  [{ HOME: '/h', BOOTSTRAP_CACHE_DIR: 'off' }, undefined],
  [{}, undefined],
])('with %j, the folder is %s', (env, path) => expect(cacheFolderPath(env)).toBe(path));

test('a missing home directory is not created', () => {
  const parent = emptyDir();
  expect(() => privateFolder(join(parent, 'home/.cache/program'), 2)).toThrow();
  expect(readdirSync(parent)).toEqual([]);
});

test.runIf(process.geteuid?.() === 0)(
  'root neither reads nor creates a folder in the home of a user, as after sudo',
  () => {
    const home = emptyDir();
    const existing = privateFolder(join(home, '.cache/existing'), 2);
    chownSync(home, 1000, 1000);
    for (const path of [existing, join(home, '.cache/new')])
      expect(() => privateFolder(path, 2)).toThrow('another user');
    expect(readdirSync(join(home, '.cache'))).toEqual(['existing']);
  },
);
