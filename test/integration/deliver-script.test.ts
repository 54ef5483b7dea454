import { spawnSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../support/cli.ts';
import { blocksOf, ROOT } from '../support/manual.ts';

const KEY = '/etc/kubernetes/pki/ca.key';
const MANIFEST = '/etc/kubernetes/manifests/web.yaml';

/** A cluster directory, and a command that runs a script with the paths of a node below `machines/NAME`. */
function site() {
  const dir = emptyDir();
  const write = (path: string, text: string, mode = 0o600) => {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text, { mode });
  };
  write(
    'bin/on',
    `#!/bin/sh\nsed -E "/^(put|install|rm) /s#'/#'$PWD/machines/$1/#" | sh -es >out && sed "s#$PWD/machines/$1##" out`,
    0o755,
  );
  for (const name of ['systemctl', 'sleep']) write(`bin/${name}`, '#!/bin/sh\necho "$@" >>calls', 0o755);
  for (const path of [KEY, MANIFEST, '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf', "/etc/it's $odd"])
    write(`nodes/w1${path}`, 'first');
  const deliver = (...args: string[]) =>
    spawnSync(join(ROOT, 'node_modules/.bin/zx'), [join(ROOT, 'docs/deploy/deliver.mjs'), '--via', 'on {}', ...args], {
      cwd: dir,
      env: { ...process.env, PATH: `${dir}/bin:${process.env['PATH']}` },
      encoding: 'utf8',
    });
  return { dir, write, deliver };
}

describe.runIf(process.platform === 'linux')('deliver.mjs', () => {
  test('keeps modes, writes manifests last, and touches only changed files', () => {
    const { dir, write, deliver } = site();
    const stat = (path: string) => statSync(join(dir, 'machines/w1', path));
    chmodSync(join(dir, 'nodes/w1', dirname(MANIFEST)), 0o700);
    expect(deliver('files', 'w1')).toMatchObject({
      status: 0,
      stdout: expect.stringMatching(/it's \$odd.*web.yaml\n$/s),
    });
    const { ino, ctimeMs } = stat(MANIFEST);
    write(`nodes/w1${KEY}`, 'second');
    expect(deliver('files', 'w1')).toMatchObject({ status: 0, stdout: `w1: wrote ${KEY}\n` });
    expect(stat(MANIFEST)).toMatchObject({ ino, ctimeMs });
    expect([KEY, dirname(MANIFEST)].map((path) => stat(path).mode & 0o777)).toEqual([0o600, 0o700]);
    expect(readFileSync(join(dir, 'calls'), 'utf8').match(/restart kubelet/g)).toHaveLength(1);
  });

  test('and the recipe for rsync deliver no certificates without their keys', () => {
    const { dir, write, deliver } = site();
    write('nodes/w1/etc/kubernetes/pki/kubelet/client.crt', 'renewed');
    expect(deliver('files', 'w1')).toMatchObject({ status: 1, stderr: expect.stringContaining('lacks its keys') });
    const recipe = `ssh() { exit 9; }; ${blocksOf('docs/guides/deliver-files.md', 'sh')[0]}`;
    expect(spawnSync('sh', ['-c', recipe, 'deliver.sh', 'w1'], { cwd: dir, encoding: 'utf8' })).toMatchObject({
      status: 1,
      stdout: 'nodes/w1 lacks its keys\n',
    });
    expect(existsSync(join(dir, 'machines'))).toBe(false);
  });

  test('fails if bootstrap has rejected the phase', () => {
    const { write, deliver } = site();
    write('phase.json', JSON.stringify({ error: { message: 'the phase trust is not complete' } }));
    expect(deliver('steps', 'phase.json')).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('not complete'),
    });
  });

  test('stops at a manual step and at the first failure', () => {
    const { dir, write, deliver } = site();
    const steps = [
      { action: 'manual' },
      { action: 'copy', files: [KEY] },
      { action: 'run', commands: ['false; true'] },
      { action: 'remove', files: [KEY] },
    ].map((step) => ({ text: '', nodes: ['w1'], files: [], commands: [], ...step }));
    write('phase.json', JSON.stringify({ directory: 'nodes', steps }));
    const follow = (...options: string[]) => [
      deliver('steps', 'phase.json', ...options).status,
      existsSync(join(dir, 'machines/w1', KEY)),
    ];
    expect(follow()).toEqual([2, false]);
    expect(follow('--from', '2')).toEqual([1, true]);
    expect(follow('--from', '4')).toEqual([0, false]);
  });
});
