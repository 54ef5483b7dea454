import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { firstSourceLine, withFault } from '../support/injected-fault.ts';
import { read } from '../support/manual.ts';

// @module-tag slow: 150 s

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** Installs a package globally in its own folder, and tests it. */
function install(source: string): void {
  const folder = emptyDir();
  const npm = ['install', '--global', '--prefix', folder, '--no-audit', '--no-fund'];
  execFileSync('npm', [...npm, source], { cwd: folder, stdio: 'pipe' });
  expectWorking(folder);
}

/** Creates a cluster with the command that is installed in this folder, outside the checkout. */
function expectWorking(folder: string): void {
  const PATH = `${join(folder, 'bin')}:${process.env['PATH']}`;
  const options = { cwd: emptyDir(), env: { ...process.env, PATH }, encoding: 'utf8' } as const;
  const printed = execFileSync('bootstrap-kubernetes', ['init', ...HA_OPTIONS], options);
  expect(printed).toContain('  bootstrap-kubernetes render');
  expect(execFileSync('bootstrap', ['config', 'validate'], options)).toMatch(/^cluster.yaml is valid: 3 nodes/);

  const env = { ...withFault('throw new Error("injected")'), PATH };
  const { stderr } = spawnSync('bootstrap', ['render', '--verbose'], { ...options, env });
  expect(firstSourceLine(stderr)).toContain('createHash');
}

function pack(): string {
  const folder = emptyDir();
  execFileSync('npm', ['pack', '--ignore-scripts', '--pack-destination', folder], { cwd: ROOT, stdio: 'pipe' });
  const [archive = ''] = readdirSync(folder);
  return join(folder, archive);
}

function gitUrl(): string {
  // without the history, which npm would copy twice
  const clone = emptyDir();
  execFileSync('git', ['clone', '--quiet', '--bare', '--depth=1', `file://${ROOT}`, clone], { stdio: 'pipe' });
  return `git+file://${clone}`;
}

describe('npm install --global', { timeout: 900_000 }, () => {
  test('works with the npm package', () => {
    install(pack());
  });

  test('works as in the README, also after the clone has moved', () => {
    const [folder, clone] = [emptyDir(), join(emptyDir(), 'clone')];
    const [, command = 'false'] = /^npm ci && (npm install .*)/m.exec(read('README.md')) ?? [];
    // a clone after `npm ci`; without its scripts, npm does not build it again
    for (const path of ['dist', 'templates', 'profiles'])
      cpSync(join(ROOT, path), join(clone, path), { recursive: true });
    writeFileSync(join(clone, 'package.json'), JSON.stringify({ ...JSON.parse(read('package.json')), scripts: {} }));
    execFileSync('sh', ['-c', `${command} --prefix '${folder}' --offline`], { cwd: clone, stdio: 'pipe' });
    renameSync(clone, `${clone}-moved`);
    expectWorking(folder);
  });

  test('works with a git URL, for the last commit', () => {
    install(gitUrl());
  });
});

const CONSUMER = `import { BootstrapError, type ClusterFile, createCluster, generateUserData, renderNodeFiles } from 'bootstrap-kubernetes';

const nodes = [{ name: 'cp1', addresses: ['192.0.2.11'] }];
const file: ClusterFile = { apiVersion: 'bootstrap/v1beta1', kind: 'Cluster', spec: { kubernetesVersion: 'v1.37.4', nodes } };
const cluster = await createCluster('demo', file);

// @ts-expect-error: the field does not exist
const wrong: ClusterFile = { ...file, spec: { nodes, schedular: {} } };
const code = await createCluster('wrong', wrong).catch((error: unknown) => error instanceof BootstrapError && error.code);

const [rendered] = (await renderNodeFiles(cluster)).nodes;
const [userData] = (await generateUserData(cluster, { provider: 'aws' })).nodes;
const files = rendered?.files.map(({ path, content }) => ['cp1' + path, content.toBase64()]);
console.log(JSON.stringify({ code, files, userData: userData?.content.toBase64() }));
`;

/** Without the types of Node.js, and with a check of the library's declarations. */
const STRICT = {
  strict: true,
  exactOptionalPropertyTypes: true,
  skipLibCheck: false,
  types: [],
  module: 'NodeNext',
  target: 'ESNext',
};

/** Installs a package in a new TypeScript project, and compares the results of its library with those of its command. */
function expectWorkingLibrary(source: string): void {
  const cwd = emptyDir();
  const run = (program: string, ...args: readonly string[]) => {
    const { status, stdout, stderr } = spawnSync(program, args, { cwd, encoding: 'utf8' });
    expect(status, stdout + stderr).toBe(0);
    return stdout;
  };
  writeFileSync(join(cwd, 'package.json'), JSON.stringify({ type: 'module' }));
  writeFileSync(join(cwd, 'tsconfig.json'), JSON.stringify({ compilerOptions: STRICT }));
  writeFileSync(join(cwd, 'main.ts'), CONSUMER);
  run('npm', 'install', '--no-audit', '--no-fund', source);

  run(join(ROOT, 'node_modules/.bin/tsc'));
  const { code, files, userData } = JSON.parse(run(process.execPath, 'main.js'));
  expect(code).toBe('cluster-file');

  const command = (...args: readonly string[]) =>
    JSON.parse(run(join(cwd, 'node_modules/.bin/bootstrap'), ...args, '--dir', 'demo', '--out', '-'));
  expect(files).toEqual(Object.entries(command('render').files).filter(([path]) => path.startsWith('cp1/')));
  expect(userData).toBe(command('user-data', '--provider', 'aws', '-o', 'json').nodes[0].base64);

  for (const path of ['package.json', 'dist/bootstrap.cjs', 'docs/guides/library.md'])
    run(process.execPath, '--print', `require.resolve('bootstrap-kubernetes/${path}')`);
}

describe('the library in a strict TypeScript project', { timeout: 900_000 }, () => {
  test('works with the npm package', () => expectWorkingLibrary(pack()));

  test('works with a git URL, for the last commit', () => expectWorkingLibrary(gitUrl()));
});
