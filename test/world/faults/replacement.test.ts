import { afterAll, expect, test } from 'vitest';
import { done } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { needTool } from '../../support/tools.ts';
import { startWorld, type World } from '../world.ts';
import { interruptionOf, playInterruption } from './replacement.ts';
import { seedsIn } from './sequence.ts';

// @module-tag slow: 95 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');
/** `npm run faults -- 1-42` sets them. The default loses a voter while the learner runs, and continues in an outdated copy. */
const SEEDS = seedsIn(process.env['FAULT_SEEDS'] || '11');

let world: World | undefined;
afterAll(() => world?.stop());

test.runIf(HAS_TOOLS).each(SEEDS.map((seed) => ({ seed, ...interruptionOf(seed) })))(
  'with seed $seed ($node $stop, $lost lost, $copy copy), the advice leads to one cluster with all writes',
  { timeout: 20 * 60_000 },
  async (interruption) => {
    const log: string[] = [];
    try {
      if (!world) {
        world = await startWorld({ nodes: 3, whenOver: () => {} });
        await done(running(world.dir, 'init'));
        await done(running(world.dir, 'apply', '--yes'));
      }
      await playInterruption(world, interruption, log);
      if (process.env['SHOW']) console.log(log.join('\n'));
    } catch (error) {
      console.log(log.join('\n'), error);
      // the next seed needs a working cluster
      await world?.stop();
      world = undefined;
      throw error;
    }
  },
);

test('126 seeds stop the replacement of each node at each step, with each loss and both copies', () => {
  const all = seedsIn('1-126').map((seed) => JSON.stringify(interruptionOf(seed)));
  expect(new Set(all).size).toBe(126);
});
