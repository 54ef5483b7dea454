import { expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { play } from './play.ts';
import { FAULTS, mixedSequenceOf, type Step, seedsIn, sequenceOf, shorten, stepText } from './sequence.ts';

// @module-tag slow: 605 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');
/** `npm run faults -- 1-200` sets them. */
const SEEDS = process.env['FAULT_SEEDS'] ? seedsIn(process.env['FAULT_SEEDS']) : [];
const STEPS = Number(process.env['FAULT_STEPS'] ?? 3);

/** Without seeds: a short sequence that has every fault. */
const FIXED: readonly Step[] = [
  { command: 'rollback', variant: 0, fault: 'stopped member', call: 3, node: 2 },
  // a second rollback returns all nodes to the files from before the last change
  { command: 'rollback', variant: 2, fault: 'killed', call: 3, node: 0 },
  {
    loss: { kind: 'unfinished restore', call: 15, node: 1 },
    command: 'members',
    variant: 2,
    fault: 'lost connection',
    call: 2,
    node: 1,
  },
  {
    loss: { kind: 'new addresses', call: 15, node: 0 },
    command: 'upgrade',
    variant: 0,
    fault: 'outdated directory',
    call: 0,
    node: 0,
  },
  // this one is `upgrade --undo`
  { command: 'upgrade', variant: 0, fault: 'killed', call: 5, node: 0 },
  { command: 'restore', variant: 1, fault: 'damaged member', call: 3, node: 2 },
  {
    loss: { kind: 'changed byte', call: 2, node: 1 },
    command: 'apply',
    variant: 1,
    fault: 'power failure',
    call: 2,
    node: 0,
  },
];
const PROMISE =
  'no write is lost, quorum and trust are kept, and each interrupted command finishes when it is run again';

if (!SEEDS.length)
  test.runIf(HAS_TOOLS)(`after each kind of fault, ${PROMISE}`, { timeout: 45 * 60_000 }, async () => {
    const failure = await play(FIXED);
    if (failure)
      throw new Error(['failed after:', ...failure.steps.map(stepText)].join('\n  '), { cause: failure.error });
  });

test.runIf(HAS_TOOLS).each(SEEDS)(`with seed %i, ${PROMISE}`, { timeout: (STEPS + 1) * 15 * 60_000 }, async (seed) => {
  const { steps: all, installedBy } = mixedSequenceOf(seed, STEPS);
  const failure = await play(all, installedBy);
  if (!failure) return;
  const steps = await shorten(failure.steps, async (fewer) => (await play(fewer, installedBy)) !== undefined);
  const message = [
    `\`npm run faults -- ${seed}\` fails; after an installation by ${installedBy}, these steps are enough:`,
    ...steps.map(stepText),
  ];
  throw new Error(message.join('\n  '), { cause: failure.error });
});

test.each([
  ['the fixed sequence has', FIXED],
  ['the seeds 9 and 21 have', [9, 21].flatMap((seed) => sequenceOf(seed, 3))],
])('%s every fault, and a restore', (_, steps) => {
  expect(new Set(steps.map(({ fault }) => fault))).toEqual(new Set(FAULTS));
  expect(steps.map(({ command }) => command)).toContain('restore');
});

test('a failing sequence is shortened to the steps and faults that it needs', async () => {
  const steps = sequenceOf(1, 5).map((step, call) => ({ ...step, call }));
  const [, needed, , , last] = steps;
  const shortest = await shorten(steps, async (fewer) => fewer.some(({ call }) => call === needed?.call));
  expect(shortest).toEqual([{ ...needed, fault: undefined, loss: undefined }, last]);
});
