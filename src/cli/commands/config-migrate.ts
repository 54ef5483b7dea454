import { API_VERSION } from '../../config/api-version.ts';
import { unifiedDiff } from '../../config/edit/unified-diff.ts';
import { childPath } from '../../config/tree.ts';
import { manualPage } from '../../util/advice.ts';
import { placedMessage, warning } from '../../util/errors.ts';
import { migrateClusterFile } from '../../workflows/migrate.ts';
import type { GlobalOptions } from '../command-parts.ts';
import type { MIGRATE_OPTIONS } from '../definitions/look-up.ts';
import { processIo } from '../io.ts';
import type { Parsed } from '../option-table.ts';
import { paintedDiff, reportDiagnostics } from '../output/format.ts';
import { withLock, workspaceFor } from '../workspace.ts';

/** `config migrate`: rewrites the cluster file in the current version. No node changes. */
export async function migrate(options: GlobalOptions & Parsed<typeof MIGRATE_OPTIONS>): Promise<number> {
  const { dryRun = false } = options;
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const { current, migration, write } = await migrateClusterFile(workspace);
  if (migration && !dryRun) await withLock(workspace.dir, 'bootstrap config migrate', io, write);

  // `migration` is undefined if the file already has the current version. `stated` are the settings that it writes into the file
  // to keep the nodes unchanged, and `overridden` those of them that take precedence over a profile.
  const { text = current.text, stated = [], overridden = [], exceptions = [], accepted = [] } = migration ?? {};
  const hint = 'to follow that profile again, move the new line there';
  const warnings = overridden.map(({ field, profile }) =>
    warning(`${field} in the cluster file now overrides profile "${profile}"`, hint),
  );
  reportDiagnostics(warnings, io);

  const data = {
    apiVersion: API_VERSION,
    changed: migration !== undefined,
    stated: stated.map(([path, value = null]) => ({ path: path.reduce(childPath, ''), value })),
    exceptions: exceptions.map((each) => ({ ...each })),
  };
  io.result(data, () => {
    if (!migration) return `${current.shown} already has ${API_VERSION}`;

    const summary = `${current.shown} ${dryRun ? 'would have' : 'now has'} ${API_VERSION}; nothing changes on the nodes`;
    const findings = accepted.map((each) => `accepted in spec.exceptions: ${placedMessage(each)}`);
    if (options.quiet) return [...findings, summary];
    const next = stated.length ? [`To turn a protection on, see ${manualPage('docs/guides/protections.md')}.`] : [];
    const diff = (unifiedDiff(current.text, text) ?? '').split(/\r?\n/).filter(Boolean);
    return [...paintedDiff(diff, io.color), ...findings, summary, ...next];
  });
  return 0;
}
