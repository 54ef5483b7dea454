import { existsSync, mkdirSync, mkdtempSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { countCall } from '../../support/call-counter.ts';
import { type Box, type Environment, program } from '../../support/node-box.ts';

/** All programs that the script uses. */
const PROGRAMS = [
  ...[
    'cat',
    'chmod',
    'chown',
    'cp',
    'date',
    'dd',
    'du',
    'head',
    'install',
    'ln',
    'ls',
    'mkdir',
    'mktemp',
    'mv',
    'paste',
  ],
  ...['readlink', 'rm', 'rmdir', 'sha256sum', 'sleep', 'stat', 'sync', 'systemctl', 'tail', 'tar', 'test', 'tr'],
];

/**
 * Fakes of the programs that the script uses. They behave like the real ones until call number `at`, which `kill`s the script with all
 * its child processes, like a power failure, or `fail`s, like on a full disk.
 */
export function shim(box: Box, at: number, action: 'kill' | 'fail'): Environment {
  const dir = mkdtempSync(join(box.dir, 'shim-'));
  const bin = join(dir, 'bin');
  const count = join(dir, 'count');
  mkdirSync(bin);
  const PATH = `${join(box.dir, 'bin')}:${process.env['PATH']}`;
  const cases = PROGRAMS.flatMap((name) => {
    const path = PATH.split(':')
      .map((folder) => join(folder, name))
      .find((each) => existsSync(each));
    return path === undefined ? [] : [`*/${name}) exec ${path} "$@" ;;`];
  });
  program(
    join(dir, 'shim'),
    `${countCall(count)}
if [ "$call" = ${at} ]; then
  ${action === 'kill' ? 'kill -KILL 0' : `echo "\${0##*/}: cannot do that: No space left on device" >&2; exit 1`}
fi
case $0 in ${cases.join(' ')} esac`,
  );
  for (const name of PROGRAMS) symlinkSync(join(dir, 'shim'), join(bin, name));
  return { PATH: `${bin}:${PATH}` };
}

/**
 * Fakes that record each call with its arguments in `calls`, and in `readable` every file with a key that other users can read at that
 * time.
 */
export function spy(box: Box): Environment {
  const dir = mkdtempSync(join(box.dir, 'spy-'));
  const PATH = `${join(box.dir, 'bin')}:${process.env['PATH']}`;
  writeFileSync(join(box.dir, 'calls'), '');
  writeFileSync(join(box.dir, 'readable'), '');
  for (const name of PROGRAMS)
    program(
      join(dir, name),
      `PATH='${PATH}'
echo "${name} $*" >>'${box.dir}/calls'
/usr/bin/find '${box.root}' -type f -perm /077 \\( -name '*.key' -o -name '.*.key.*' -o -path '*/.bootstrap-new/*.key' -o -path '*/undo/*' -o -path '*/revisions/*' \\) -exec grep -l '^key ' {} + >>'${box.dir}/readable' 2>/dev/null
exec ${name} "$@"`,
    );
  return { PATH: `${dir}:${PATH}` };
}
