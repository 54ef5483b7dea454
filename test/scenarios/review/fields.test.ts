import { test } from 'vitest';
import { SEED, seededRandom } from '../../support/random.ts';
import { needTool } from '../../support/tools.ts';
import { TIMEOUT_MS } from '../../world/commands.ts';
import { EDITS, type Edit } from './edits.ts';
import { startTeam, type Team } from './team.ts';

// @module-tag slow: 40 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');

const FIELDS = [...EDITS.keys()];

/** Each field is in two commits: alone, and with another one. The first commit makes its edit, and the second one removes it. */
function commitsOf(random: () => number): readonly (readonly string[])[] {
  const shuffled = <T>(items: readonly T[]) =>
    items
      .map((item) => ({ item, rank: random() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ item }) => item);
  const pairs = shuffled(FIELDS).flatMap((_, i, all) => (i % 2 ? [] : [all.slice(i, i + 2)]));
  return shuffled([...FIELDS.map((field) => [field]), ...pairs]);
}

/** REVIEW_COMMITS=200 takes all of them. */
const COUNT = Number(process.env['REVIEW_COMMITS'] ?? 3);

/** Two consecutive seeds have each field in both places. Their clusters run in parallel, because `apply` mostly waits. */
const SEEDS = process.env['REVIEW_COMMITS'] ? [SEED, SEED + 1] : [SEED];

const combined = (fields: readonly string[]): Edit => Object.assign({}, ...fields.map((field) => EDITS.get(field)));

async function mergeCommits(team: Team, seed: number): Promise<void> {
  const isInProfile = (field: string) => (FIELDS.indexOf(field) + seed) % 2 === 0;
  let edited: readonly string[] = [];
  for (const fields of commitsOf(seededRandom(seed)).slice(0, COUNT)) {
    const next = FIELDS.filter((field) => edited.includes(field) !== fields.includes(field));
    const edits = fields.map((field) => `${next.includes(field) ? '+' : '-'}${field}`);
    const { isApplied } = await team.merge(`seed ${seed}: ${edits.join(' ')}`, {
      file: combined(next.filter((field) => !isInProfile(field))),
      profile: combined(next.filter(isInProfile)),
    });
    if (isApplied) edited = next;
  }
}

test.runIf(HAS_TOOLS)(
  `a review names what \`apply --frozen\` then does (BOOTSTRAP_SEED=${SEED})`,
  { timeout: COUNT * TIMEOUT_MS },
  async () => {
    const teams: Team[] = [];
    for (const _ of SEEDS) teams.push(await startTeam(1));
    await Promise.all(teams.map((team, i) => mergeCommits(team, SEED + i)));
  },
);
