import { test } from 'vitest';
import { SEED, seededRandom } from '../../support/random.ts';
import { needTool } from '../../support/tools.ts';
import { TIMEOUT_MS } from '../../world/commands.ts';
import { EDITS, type Edit } from './edits.ts';
import { startTeam, type Team } from './team.ts';

// @module-tag slow: 40 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');

const FIELDS = [...EDITS.keys()];

/** REVIEW_COMMITS=200 takes all of them. */
const COUNT = Number(process.env['REVIEW_COMMITS'] ?? 3);

/** The fields are shared among clusters that run in parallel, because `apply` mostly waits. */
const CLUSTERS = process.env['REVIEW_COMMITS'] ? 3 : 1;

/** The commits of each cluster. Each field is in two: alone, and with another one. The first makes its edit, and the second removes it. */
function drawCommits(random: () => number): readonly (readonly (readonly string[])[])[] {
  const shuffled = <T>(items: readonly T[]) =>
    items
      .map((item) => ({ item, rank: random() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ item }) => item);
  // with an odd number of fields, the last one is paired with the first
  const pairs = shuffled(FIELDS).flatMap((field, i, all) => (i % 2 ? [] : [[field, all[i + 1] ?? all[0] ?? field]]));
  return Array.from({ length: CLUSTERS }, (_, cluster) => {
    const own = pairs.filter((_, i) => i % CLUSTERS === cluster);
    return shuffled([...own.flat().map((field) => [field]), ...own]).slice(0, Math.ceil(COUNT / CLUSTERS));
  });
}

/** Two consecutive seeds have each field in both places. */
const isInProfile = (field: string) => (FIELDS.indexOf(field) + SEED) % 2 === 0;

const combined = (fields: readonly string[]): Edit => Object.assign({}, ...fields.map((field) => EDITS.get(field)));

async function mergeCommits(team: Team, commits: readonly (readonly string[])[]): Promise<void> {
  let edited: readonly string[] = [];
  for (const fields of commits) {
    const next = FIELDS.filter((field) => edited.includes(field) !== fields.includes(field));
    const edits = fields.map((field) => `${next.includes(field) ? '+' : '-'}${field}`);
    const { isApplied } = await team.merge(edits.join(' '), {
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
    const runs: (() => Promise<void>)[] = [];
    for (const commits of drawCommits(seededRandom())) {
      const team = await startTeam(1);
      runs.push(() => mergeCommits(team, commits));
    }
    await Promise.all(runs.map((run) => run()));
  },
);
