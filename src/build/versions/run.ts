import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { table } from '../../cli/output/format.ts';
import type { DefaultVersions } from '../../kubernetes/versions/default-versions.ts';
import { isNearOrPast } from '../../kubernetes/versions/end-of-life.ts';
import { compare, type Row } from './compare.ts';
import { outdatedFiles, VERSIONS_FILE } from './copies.ts';
import { openUpstream, type Upstream } from './upstream.ts';

const USAGE = `Usage: npm run versions -- [OPTION]

Compares ${VERSIONS_FILE} with upstream; needs skopeo and gpg. Exits with 2 if something is behind.

  --update      write newer patches and dates to that file, and to the docs
  --docs        only write the versions of that file to the docs, without network
  --matrix      print one upgrade for each supported minor version as JSON, without network
  --server URL  read from URL/HOST/PATH instead of the internet, for tests`;

const OPTIONS = {
  update: { type: 'boolean' },
  docs: { type: 'boolean' },
  matrix: { type: 'boolean' },
  server: { type: 'string' },
  help: { type: 'boolean', short: 'h' },
} as const;

const NEXT = `Next:
  npm run build
  UPDATE_GOLDEN=1 npm run vitest -- golden render/load-balancer plan-text config/fields
  npm test
Review the changes, and add new defaults to CHANGELOG.md: a different image restarts its pods.`;

/**
 * `npm run versions` for the repository in `root`.
 * @throws Error for invalid options, or if a list cannot be read; then no file is changed
 */
export async function runVersions(
  args: readonly string[],
  root: string,
  now: number,
  open: (server?: URL) => Upstream = openUpstream,
): Promise<{ readonly status: number; readonly output: string }> {
  const { values } = parseArgs({ args: [...args], options: OPTIONS });
  if (values.help) return { status: 0, output: USAGE };

  const ours: DefaultVersions = JSON.parse(readFileSync(join(root, VERSIONS_FILE), 'utf8'));
  if (values.matrix) return { status: 0, output: JSON.stringify(matrixOf(ours)) };
  if (values.docs) return { status: 0, output: write(root, ours) };

  const upstream = open(values.server ? new URL(values.server) : undefined);
  const { rows, updated } = await compare(ours, upstream, now);
  // nodes fall back to the key of the newest minor version
  const keyExpiry = await upstream.keyEnd(
    `pkgs.k8s.io/core:/stable:/v${Object.keys(ours.kubernetes).at(-1)}/deb/Release.key`,
  );
  const isKeyExpiring = isNearOrPast(keyExpiry, now);

  const stateOf = (row: Row) => {
    if (row.decision) return `decide: ${row.decision}`;
    if (row.ours === row.theirs) return 'current';
    return values.update ? 'updated' : 'behind';
  };
  const isBehind = !values.update && rows.some((row) => stateOf(row) === 'behind');
  const firstUndecided = rows.find((row) => row.decision);

  const keyWarning = isKeyExpiring
    ? ' Unless upstream extends it, nodes cannot install the kubelet after that day.'
    : '';
  const paragraphs = [
    table(
      ['NAME', 'OURS', 'UPSTREAM', 'STATE'],
      rows.map((row) => [row.name, row.ours, row.theirs, stateOf(row)]),
    ),
    `The signing key of pkgs.k8s.io expires: ${keyExpiry}.${keyWarning}`,
  ];
  if (isBehind) paragraphs.push('Run `npm run versions -- --update` to update what is behind.');
  if (firstUndecided)
    paragraphs.push(
      `To accept a version, change ${VERSIONS_FILE} and run \`npm run versions -- --docs\`.\nTo keep ours, add it to "declined" in that file, such as "${firstUndecided.name} ${firstUndecided.theirs}".`,
    );
  if (values.update) paragraphs.push(write(root, updated));

  const needsAttention = isBehind || firstUndecided || isKeyExpiring;
  return { status: needsAttention ? 2 : 0, output: paragraphs.join('\n\n') };
}

/** An upgrade to each minor version from the previous one; for the oldest, from its previous patch. */
function matrixOf({ kubernetes }: DefaultVersions) {
  const newest = Object.values(kubernetes).map((each) => each.newest);
  const patchBefore = (version: string) => version.replace(/\d+$/, (patch) => String(Math.max(0, Number(patch) - 1)));
  return newest.map((to, i) => ({ from: newest[i - 1] ?? patchBefore(to), to }));
}

function write(root: string, versions: DefaultVersions): string {
  const files = outdatedFiles(root, versions);
  for (const [file, text] of files) writeFileSync(join(root, file), text);
  return files.size ? `Changed:\n  ${[...files.keys()].join('\n  ')}\n${NEXT}` : 'No file was changed.';
}
