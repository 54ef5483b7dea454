import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { bootstrap } from './bootstrap.ts';
import { must, NAMES } from './cluster.ts';
import { CLUSTER, HOME, RIG_SCRIPTS, ROOT } from './places.ts';
import { inHost } from './rig.ts';
import { asUser } from './shell.ts';
import { until } from './until.ts';

export const zx = (via = `${RIG_SCRIPTS}/rig exec {}`) =>
  `${ROOT}node_modules/.bin/zx nodes/.delivery/deliver.mjs --via '${via}'`;

export const onAll = (command: string) => Promise.all(NAMES.map((node) => inHost(node, command)));

/** Runs shell commands while no node has an sshd. */
export async function script(commands: string) {
  await onAll('systemctl stop ssh.socket 2>/dev/null; systemctl stop ssh');
  const output = await asUser(CLUSTER, `(set +e; ${commands}) 2>&1 && echo status 0 || echo status $?`);
  await onAll('systemctl start ssh');
  return { status: Number(/status (\d+)\s*$/.exec(output)?.[1]), output };
}

export const succeeds = ({ status, output }: Awaited<ReturnType<typeof script>>) => expect(status, output).toBe(0);

export const ROTATE = ['certs', 'rotate-ca', 'all', '--settle', '15s'];
export const PHASE = join(HOME, 'phase.json');

/** Continues after each manual step. */
export const FOLLOW = `from=1; until ${zx()} steps ${PHASE} --from $from >${PHASE}.out; do
  [ $? = 2 ] || { cat ${PHASE}.out; exit 1; }; from=$(sed -n 's/.*--from //p' ${PHASE}.out); done`;

export const nextPhase = (release = bootstrap) =>
  until(
    'the next phase begins',
    async () => must(await release(...ROTATE, '--next-phase', '--yes', '-o', 'json')).stdout,
    120,
  );

/** Rotates all CAs, with the zx script for each phase. */
export async function rotateByScript() {
  for (const _ of ['trust', 'issue', 'distrust']) {
    writeFileSync(PHASE, await nextPhase());
    succeeds(await script(FOLLOW));
  }
  return { status: JSON.parse(await nextPhase()).outcome === 'done' ? 0 : 1, output: '' };
}
