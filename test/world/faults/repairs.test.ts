import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { needTool } from '../../support/tools.ts';
import { startWorld, type World } from '../world.ts';
import { incidentOf, incidentText, playIncident } from './incidents.ts';
import { seedsIn } from './sequence.ts';

// @module-tag slow: 75 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl') && needTool('script');
/** `npm run faults -- 1-200` sets them. */
const SEEDS = seedsIn(process.env['FAULT_SEEDS'] || '8');

describe.runIf(HAS_TOOLS)('while the cluster changes during its repairs', { timeout: 10 * 60_000 }, () => {
  let world: World;
  beforeAll(async () => {
    // a member that is killed stays down for a while
    world = await startWorld({ nodes: 3, backOffMs: 30_000, whenOver: () => {} });
    for (const name of world.names) {
      writeFileSync(join(world.node(name).root, 'usr/lib/systemd/system/containerd.service'), '[Service]\n');
      await world.node(name).ssh('systemctl start containerd');
    }
    await done(running(world.dir, 'init'));
    await done(running(world.dir, 'apply', '--yes'));
  }, 300_000);
  afterAll(() => world.stop());

  test.each(SEEDS)(
    'with seed %i, `apply` keeps the quorum and the last API server, and obeys the gate',
    async (seed) => {
      const incident = incidentOf(seed);
      const { broken, output } = await playIncident(world, incident);
      if (process.env['SHOW']) console.log(`${seed} ${incidentText(incident)}\n${output}`);
      expect(broken, `${incidentText(incident)}\n${output}`).toEqual([]);
    },
  );
});
