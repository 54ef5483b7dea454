import { expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { play } from './play.ts';
import { FAULTS, seedsIn, sequenceOf, shorten, stepText } from './sequence.ts';

// @module-tag slow: 220 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');
const DEFAULT_SEEDS = '9,21';
/** `npm run faults -- 1-200` sets them. */
const SEEDS = seedsIn(process.env['FAULT_SEEDS'] || DEFAULT_SEEDS);
const STEPS = Number(process.env['FAULT_STEPS'] ?? 3);

test.runIf(HAS_TOOLS).each(SEEDS)(
  'with seed %i, no write is lost, quorum and trust are kept, and each interrupted command finishes when it is run again',
  { timeout: STEPS * 15 * 60_000 },
  async (seed) => {
    const failure = await play(sequenceOf(seed, STEPS));
    if (!failure) return;
    const steps = await shorten(failure.steps, async (fewer) => (await play(fewer)) !== undefined);
    const message = [`\`npm run faults -- ${seed}\` fails; these steps are enough:`, ...steps.map(stepText)];
    throw new Error(message.join('\n  '), { cause: failure.error });
  },
);

test.runIf(HAS_TOOLS)(
  'a second rollback, killed half way, returns all nodes to the files from before the last change',
  { timeout: 15 * 60_000 },
  async () => {
    const rollback = { command: 'rollback', variant: 2, call: 3, node: 0 } as const;
    const failure = await play([
      { ...rollback, fault: undefined },
      { ...rollback, fault: 'killed' },
    ]);
    expect(failure?.error).toBeUndefined();
  },
);

test.runIf(HAS_TOOLS)(
  '`upgrade --undo`, killed half way, finishes when it is run again',
  { timeout: 15 * 60_000 },
  async () => {
    const upgrade = { command: 'upgrade', variant: 1, call: 5, node: 0 } as const;
    const failure = await play([
      { ...upgrade, fault: undefined },
      { ...upgrade, fault: 'killed' },
    ]);
    expect(failure?.error).toBeUndefined();
  },
);

test('the default seeds have every fault, and a restore', () => {
  const steps = seedsIn(DEFAULT_SEEDS).flatMap((seed) => sequenceOf(seed, 3));
  expect(steps.map(({ fault }) => fault).sort()).toEqual([...FAULTS].sort());
  expect(steps.map(({ command }) => command)).toContain('restore');
});

test('a failing sequence is shortened to the steps and faults that it needs', async () => {
  const steps = sequenceOf(1, 5).map((step, call) => ({ ...step, call }));
  const [, needed, , , last] = steps;
  const shortest = await shorten(steps, async (fewer) => fewer.some(({ call }) => call === needed?.call));
  expect(shortest).toEqual([{ ...needed, fault: undefined, loss: undefined }, last]);
});
