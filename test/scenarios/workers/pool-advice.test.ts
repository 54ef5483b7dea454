import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 30 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster with SSH and a pool whose worker is down',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const output = (status: number, ...args: readonly string[]) =>
      run(given().dir, args, { status }).stdout.replace(/\s+/g, ' ');
    const COMMAND = '`bootstrap nodes replace --group pool1 --with PROGRAM`';

    test('`status` reports the worker as a problem', async () => {
      const world = given();
      output(0, 'apply', '--yes');
      output(0, 'user-data', '--workers', 'pool1', '--readable');
      const [, flag = ''] =
        /--node-labels=(\S+)/.exec(readFileSync(join(world.dir, 'user-data/pool1.yaml'), 'utf8')) ?? [];
      const labels = Object.fromEntries(flag.split(',').map((label) => label.split('=')));
      const conditions = [{ type: 'Ready', status: 'Unknown', lastTransitionTime: '2020-01-01T00:00:00Z' }];
      const body = {
        ...{ apiVersion: 'v1', kind: 'Node', metadata: { name: 'w1', labels } },
        status: { conditions, nodeInfo: { kubeletVersion: 'v1.36.2' } },
      };
      await world.api('cp1').request('/api/v1/nodes', { method: 'POST', body });

      expect(output(2, 'status')).toMatch(
        /pool1: 0 of 1 ready, all current .* w1: its Node \(pool pool1\) has not been ready/,
      );
      expect(output(0, 'plan')).not.toContain('pool1');
    });

    test('`plan` and `apply` name the pool if they have nothing else to do', () => {
      given().clusterFile({ nodeGroups: { pool1: { kubelet: { config: { maxPods: 50 } } } } });
      for (const text of [output(0, 'plan'), output(0, 'apply', '--yes')]) {
        expect(text).toContain('nothing to do');
        expect(text).toContain('1 outdated (kubelet settings)');
        expect(text).toContain(COMMAND);
      }
    });

    test('an upgrade succeeds, and announces the replacement', () => {
      given().clusterFile();
      expect(output(0, 'upgrade', '--to', '1.37', '--yes')).toContain(
        `Afterwards, replace its workers with ${COMMAND}`,
      );
      expect(output(2, 'upgrade', '--finish', '--check')).toContain('1 outdated (Kubernetes version)');
    });
  },
);
