import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { needTool } from '../support/tools.ts';
import { seedsIn } from '../world/faults/sequence.ts';
import { play, shorten } from './play.ts';
import { type Sequence, sequenceOf, withGitCrypt } from './sequence.ts';

// @module-tag slow: 490 s
/** On commit 5d319f60, the first four fail in different ways, and on c1bb7c5c the last two. The others have found later faults. */
const SEEDS = seedsIn(process.env['MODEL_SEEDS'] || '3,10,20,53,128,151,430,4,5,8');

beforeAll(async () => void vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal()));
afterAll(() => void vi.unstubAllEnvs());

test.skipIf(!needTool('openssl')).for(SEEDS)(
  'certificates only move forward with the seed %i',
  { timeout: 600_000 },
  (seed) => check(seed, sequenceOf(seed)),
);

test.skipIf(!needTool('git-crypt')).for(SEEDS.filter((seed) => seed % 5 === 0))(
  'a clone of a team with git-crypt can renew with the seed %i',
  { timeout: 600_000 },
  (seed) => check(seed, withGitCrypt(sequenceOf(seed), seed % 20 < 10 ? 'before init' : 'after init')),
);

async function check(seed: number, sequence: Sequence): Promise<void> {
  const failure = await play(sequence);
  if (!failure) return;

  const { violation, story } = process.env['MODEL_SHORTEN'] ? await shorten(sequence, failure) : failure;
  const title = `MODEL_SEEDS=${seed} ${JSON.stringify(sequence.setup)}`;
  expect.fail([title, ...story.map((line) => `  ${line}`), violation.message].join('\n'));
}
