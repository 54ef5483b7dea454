import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapHere, emptyDir } from '../support/cli.ts';
import { blocksOf, read } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';
import { run as runIn, TIMEOUT_MS } from '../world/commands.ts';
import { startWorld } from '../world/world.ts';

const [QUICK_START = [], , USER_DATA = [], CERTIFICATES = []] = blocksOf('README.md', 'sh').map((block) =>
  block
    .trim()
    .replace(/\s*\\\n\s*/g, ' ')
    .split('\n'),
);

async function run(dir: string, command = ''): Promise<string> {
  const { status, stdout, stderr } = await bootstrapHere(dir, ...command.split(' ').slice(1));
  expect(status, `${command}\n${stderr}`).toBe(0);
  return stdout;
}

test('the commands for cloud machines write the user-data of each node', async () => {
  const dir = emptyDir();
  for (const command of USER_DATA) await run(dir, command);
  expect(readdirSync(join(dir, 'cloud/user-data')).join()).toMatch(/cp1.*cp2.*cp3/);
});

test.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'the commands for certificates renew them on the node, then rotate the CAs and regenerate the manifests',
  { tags: ['slow'], timeout: 2 * TIMEOUT_MS },
  async () => {
    const world = await startWorld({ nodes: 1 });
    const inWorld = (command = '') =>
      runIn(world.dir, [...command.replace(' --dir prod', '').split(' ').slice(1), '--yes'], { status: 0 });
    const [certificate, ca, manifest] = ['pki/apiserver.crt', 'pki/ca.crt', 'manifests/kube-apiserver.yaml'];
    const changedBy = (command = '') => {
      const onNode = (path: string) => world.node('cp1').read(`/etc/kubernetes/${path}`);
      const before = [certificate, ca, manifest].map((path) => [path, onNode(path)] as const);
      inWorld(command);
      expect(readFileSync(join(world.dir, 'nodes/cp1/etc/kubernetes', manifest), 'utf8')).toBe(onNode(manifest));
      return before.flatMap(([path, text]) => (onNode(path) === text ? [] : path));
    };
    runIn(world.dir, ['init', '--apply', '--yes'], { status: 0 });
    expect(changedBy(CERTIFICATES[0])).toEqual([certificate]);
    expect(changedBy(`${CERTIFICATES[1]} --settle 2s`)).toEqual([certificate, ca, manifest]);
  },
);

test('the profile produces the line of the manifest', async () => {
  const [, path = '', line = '', result = ''] =
    /Add to `command` in `prod\/(\S+)`.*?\| `(.*?)` \| `(.*?)` \|/s.exec(read('README.md')) ?? [];
  const dir = emptyDir();
  const template = await run(dir, /`(bootstrap templates show .*?)`/.exec(read('README.md'))?.[1]);
  mkdirSync(dirname(join(dir, 'prod', path)), { recursive: true });
  writeFileSync(join(dir, 'prod', path), template.replace(/^( *)- --leader-elect=true\n/m, `$&$1${line}\n`));
  writeFileSync(join(dir, 'prod/profiles/team.yaml'), blocksOf('README.md', 'yaml')[0] ?? '');
  await run(dir, QUICK_START[0]?.replace('--profile ha', '--profile team'));
  expect(readFileSync(join(dir, 'prod/nodes/cp3/etc/kubernetes/manifests/kube-scheduler.yaml'), 'utf8')).toContain(
    result,
  );
});
