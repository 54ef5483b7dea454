import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { alive, marks, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 15 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'machines that are not nodes yet',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const say = (node: string, file: string, ...lines: readonly string[]) =>
      writeFileSync(join(given().node(node).root, file), ['heading', ...lines, ''].join('\n'));
    /** Somebody listens at the port of its apiserver. */
    const takePort = (node: string) => {
      const port = given().ports(node).apiServer.toString(16).toUpperCase().padStart(4, '0');
      say(node, 'proc/net/tcp', `   0: 00000000:${port} 00000000:0000 0A 00000000:00000000`);
    };

    test('are checked before the first one is changed, and solutions are shown', () => {
      const world = given();
      say('cp2', 'proc/swaps', '/swapfile file 1048572 0 -2');
      takePort('cp1');
      const planned = run(world.dir, ['plan'], { status: 2 });
      const { stderr } = run(world.dir, ['apply', '--yes'], { status: 76 });
      for (const output of [planned.stderr, stderr]) {
        expect(output).toContain(`cp1: port ${world.ports('cp1').apiServer} is already in use: \`ss -ltnp\``);
        expect(output).toMatch(/cp2: swap is enabled, .*: run `swapoff -a`.*, or `bootstrap preflight --fix`/);
      }
      expect(stderr).toMatch(
        /error: these problems prevent the change, so nothing was changed:\n(?:.*\n)+.*`bootstrap apply --force`/,
      );
      expect(world.names.filter((node) => existsSync(join(world.node(node).root, 'etc/kubernetes')))).toEqual([]);
      expect(run(world.dir, ['preflight'], { status: 2 }).stdout).toMatch(/^error +cp2: swap is enabled/m);
    });

    test('become nodes with --force', () => {
      const world = given();
      world.clusterFile({ nodes: { cp1: null, cp3: null } });
      const { stderr } = run(world.dir, ['apply', '--yes', '--force'], { status: 0 });
      expect(stderr).toMatch(/^warning +cp2: swap is enabled/m);
    });

    test('are checked in an existing cluster, whose nodes are not checked again', () => {
      const world = given();
      world.clusterFile();
      const before = [marks(world, 'cp1'), alive(world, 'cp2')];
      const { stderr } = run(world.dir, ['apply', '--yes'], { status: 76 });
      expect(stderr).toContain('is already in use');
      expect(stderr).not.toContain('swap');
      expect([marks(world, 'cp1'), alive(world, 'cp2')]).toEqual(before);
    });
  },
);
