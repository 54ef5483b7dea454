import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { emptyDir } from './support/cli.ts';
import { below, ROOT } from './support/manual.ts';
import { needTool } from './support/tools.ts';

test.runIf(needTool('actionlint'))('the workflows pass actionlint', () => {
  const { status, stdout } = spawnSync('actionlint', below('.github/workflows', '.yml'), {
    cwd: ROOT,
    encoding: 'utf8',
  });
  expect([stdout, status]).toEqual(['', 0]);
});

describe.runIf(process.platform === 'linux' && needTool('bash'))('.ci/vms', () => {
  /** Downloads the text `image`, with this list of checksums. The stand-in for ssh-keygen ends the script after that. */
  function download(name: string, sums: string) {
    const [bin, dir] = [emptyDir(), emptyDir()];
    const curl = `if [ "$4" = -o ]; then printf image >"$5"; else echo '${sums}'; fi`;
    const failing = ['qemu-system-x86_64', 'qemu-img', 'xorriso', 'ssh', 'ip'].map((each) => [each, 'exit 1']);
    for (const [program = '', text] of [...failing, ['curl', curl], ['ssh-keygen', 'exit 99']])
      writeFileSync(join(bin, program), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    const env = { ...process.env, PATH: `${bin}:${process.env['PATH']}` };
    const { status, stderr } = spawnSync(join(ROOT, '.ci/vms'), ['up', dir, name], { env, encoding: 'utf8' });
    expect(readdirSync(dir)).toEqual([]);
    return status === 99 ? 'accepted' : stderr;
  }

  test.each([
    ['debian-13', 'sha512', '  debian-13-genericcloud-amd64.qcow2'],
    ['ubuntu-24.04', 'sha256', ' *ubuntu-24.04-server-cloudimg-amd64.img'],
    ['almalinux-10', 'sha256', '  AlmaLinux-10-GenericCloud-latest.x86_64.qcow2'],
  ])('accepts %s only with its checksum', (name, algorithm, file) => {
    const sum = (text: string) => createHash(algorithm).update(text).digest('hex');
    expect(download(name, `${sum('other')}${file}.json\n${sum('image')}${file}`)).toBe('accepted');
    expect(download(name, `${sum('other')}${file}`)).toContain('does not have the checksum');
    expect(download(name, `${sum('image')}  other.qcow2`)).toContain('does not list');
  });
});
