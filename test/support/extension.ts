import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

const EXTENSION_SERVICE = '/etc/systemd/system/bootstrap-extend.service';

/**
 * Runs the command of a node's service that extends certificates, with the files below `root`.
 * @param daysLater how far the clock of the node is ahead; all programs but `date` see the real one
 */
export function runExtension(root: string, daysLater: number, env: NodeJS.ProcessEnv = {}) {
  const unit = readFileSync(join(root, EXTENSION_SERVICE), 'utf8');
  const [, script = '', ...args] = unit
    .slice(unit.indexOf('ExecStart='))
    .split(/[\s\\]+/)
    .filter(Boolean);
  const seconds = Math.floor(Date.now() / 1000 + daysLater * 86_400);
  const withClock = `date() { [ "$*" = +%s ] && echo ${seconds} || command date "$@"; }; . "$0"`;
  return spawnSync('sh', ['-c', withClock, join(root, script), ...args], {
    env: { ...process.env, BOOTSTRAP_NODE_ROOT: root, ...env },
    encoding: 'utf8',
  });
}
