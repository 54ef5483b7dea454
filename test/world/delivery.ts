import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { BOOTSTRAP, type Ran } from '../support/cli.ts';
import { ROOT } from '../support/manual.ts';
import type { World } from './world.ts';

/** The delivery scripts as the guide runs them, without the names of the nodes. */
export const ZX = `${join(ROOT, 'node_modules/.bin/zx')} nodes/.delivery/deliver.mjs --via 'ssh root@{}'`;
export const RSYNC = 'sh nodes/.delivery/deliver.sh';
export const ansible = (nodes: readonly string[]): string =>
  `LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ansible-playbook -i ${nodes.join()}, -e ansible_become=false nodes/.delivery/deliver.yaml`;

/**
 * Starts a command in the cluster directory, with `bootstrap` and an `ssh root@NAME` for the machines of the world.
 * @param options.hook shell code that `ssh` runs first, with $node and the standard input in the file $input
 */
export function startScript(
  world: World,
  command: string,
  { dir = world.dir, workers = [] as string[], hook = '' } = {},
) {
  const bin = join(world.dir, '../bin');
  mkdirSync(bin, { recursive: true });
  const targets = [...world.names, ...workers].map((name) => {
    const { configFile, port, host } = world.node(name).sshd;
    return `${name}) set -- -F ${configFile} -p ${port} ${host} "$@" ;;`;
  });
  const ssh = `while case $1 in -[lo]) shift 2 ;; -*) shift ;; *) false ;; esac; do :; done
node=\${1#root@} PATH=\${PATH#*:}
shift
if [ "$1" = sh ] && [ -n "$SSH_HOOK" ]; then
  input=$(mktemp ${bin}/input.XXXXXX) && cat >"$input" && exec <"$input" && eval "$SSH_HOOK"
  rm "$input"
fi
case $node in ${targets.join(' ')} *) exit 255 ;; esac
exec ssh "$@"`;
  for (const [name, text] of Object.entries({ ssh, bootstrap: `exec ${process.execPath} ${BOOTSTRAP} "$@"` }))
    writeFileSync(join(bin, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });

  const env = { ...process.env, SSH_HOOK: hook, PATH: `${bin}:${process.env['PATH']}` };
  const child = spawn('sh', ['-ec', command], { cwd: dir, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  const output = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const) child[name].on('data', (data) => (output[name] += data));
  const ended = once(child, 'close').then(([status]): Ran => ({ status: status ?? 137, ...output }));
  return { output, ended, kill: () => process.kill(-(child.pid ?? 0), 'SIGKILL') };
}

export const runScript = (...args: Parameters<typeof startScript>): Promise<Ran> => startScript(...args).ended;

/** A hook that kills the script just before its nth call of this step. */
export const killBefore = (step: string, nth = 1): string => `calls=\${input%/*}/calls
if tail -n 2 "$input" | grep -qw ${step}; then
  echo >>"$calls"
  [ "$(wc -l <"$calls")" -lt ${nth} ] || { rm "$calls" && kill -KILL 0; }
fi`;
