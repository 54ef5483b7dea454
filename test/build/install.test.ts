import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { firstSourceLine, withFault } from '../support/injected-fault.ts';
import { read } from '../support/manual.ts';

// @module-tag slow: 90 s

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
  const said = execFileSync('bootstrap-kubernetes', ['init', ...HA_OPTIONS], options);
  expect(said).toContain('  bootstrap-kubernetes render');
  expect(execFileSync('bootstrap', ['config', 'validate'], options)).toMatch(/^cluster.yaml is valid: 3 nodes/);

  const env = { ...withFault('throw new Error("injected")'), PATH };
  const { stderr } = spawnSync('bootstrap', ['render', '--verbose'], { ...options, env });
  expect(firstSourceLine(stderr)).toContain('createHash');
}

describe('npm install --global', { timeout: 900_000 }, () => {
  test('works with the npm package', () => {
    const folder = emptyDir();
    execFileSync('npm', ['pack', '--ignore-scripts', '--pack-destination', folder], { cwd: ROOT, stdio: 'pipe' });
    const [archive = ''] = readdirSync(folder);
    install(join(folder, archive));
  });

  test('works as in the README, also after the clone has moved', () => {
    const [folder, clone] = [emptyDir(), join(emptyDir(), 'clone')];
    const [, command = 'false'] = /`npm ci && (npm install [^`]*)`/.exec(read('README.md')) ?? [];
    // a clone after `npm ci`; without its scripts, npm does not build it again
    for (const path of ['dist', 'templates', 'profiles'])
      cpSync(join(ROOT, path), join(clone, path), { recursive: true });
    writeFileSync(join(clone, 'package.json'), JSON.stringify({ ...JSON.parse(read('package.json')), scripts: {} }));
    execFileSync('sh', ['-c', `${command} --prefix '${folder}' --offline`], { cwd: clone, stdio: 'pipe' });
    renameSync(clone, `${clone}-moved`);
    expectWorking(folder);
  });

  test('works with a git URL, for the last commit', () => {
    // without the history, which npm would copy twice
    const clone = emptyDir();
    execFileSync('git', ['clone', '--quiet', '--bare', '--depth=1', `file://${ROOT}`, clone], { stdio: 'pipe' });
    install(`git+file://${clone}`);
  });
});
