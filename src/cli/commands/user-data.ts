import { resolve } from 'node:path';
import { readBytes } from '../../config/read/read-file.ts';
import { makeUserData, newTokenText, type UserDataProgress } from '../../output/user-data/workflow/command.ts';
import { decodeSettings, type FirstSettings } from '../../output/user-data/workflow/first-settings.ts';
import type { UserDataResult } from '../../output/user-data/workflow/generate.ts';
import type { UserDataRequest } from '../../output/user-data/workflow/request.ts';
import { rejectOptions } from '../../output/user-data/workflow/settings.ts';
import { suggest } from '../../util/advice.ts';
import { parseJson, textAt } from '../../util/json.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { USER_DATA_OPTIONS } from '../definitions/create.ts';
import { type Io, MAX_INPUT_BYTES, processIo, readStdin } from '../io.ts';
import { reportDiagnostics, wrap } from '../output/format.ts';
import { noteRendered } from '../output/render-text.ts';
import { reportRenewal, warnOfUndelivered } from '../output/undelivered-text.ts';
import { adviceText, NEEDS_RUN, userDataData, userDataText } from '../output/user-data-text.ts';
import { requireCompleteOutput } from '../streams.ts';
import { callerOf, keyProgress, workspaceFor } from '../workspace.ts';

type UserDataOptions = OptionsOf<typeof USER_DATA_OPTIONS>;

/** A comparison with `nodes/` says little about the machines: it may be missing, or have an edit that no machine has. */
const UNDECIDED = `no running cluster was compared: ${suggest('bootstrap user-data --dry-run --compare FILE')} decides on changes`;

/** `user-data`: writes user-data for the first boot of each machine. */
export async function userData(given: UserDataOptions): Promise<number> {
  // the settings with which the machines were first created, from `--compare`
  const first = await readCompared(given);
  const io = processIo(given);
  const workspace = workspaceFor(given);

  const options = { ...given, first, isData: io.isData };
  const { result, request } = await makeUserData(callerOf(io), workspace, options, progressOf(given, io));
  print(result, request, io);
  return 0;
}

function progressOf({ dryRun = false }: UserDataOptions, io: Io): UserDataProgress {
  return {
    onKey: keyProgress(io),
    onRendered({ rendered, saved, needsApply }) {
      io.progress('');
      // user-data contains no API objects
      if (saved && !dryRun) noteRendered(io, { ...saved, objects: undefined });
      const hasRenewed = !dryRun && saved?.pki.some(({ kind }) => kind !== 'created');
      if (hasRenewed) reportRenewal(io, rendered.undelivered);
      else warnOfUndelivered(io, rendered.undelivered);
      // report these now, because this run may still fail
      reportDiagnostics([...(saved?.newKeys ?? []), ...needsApply], io);
    },
    onNotCompared: () => io.note(wrap(UNDECIDED, io).join('\n')),
    onNewToken: (token, group) => io.err(wrap(newTokenText(token, group), io, '', 2).join('\n')),
  };
}

function print(result: UserDataResult, { settings, output }: UserDataRequest, io: Io): void {
  const { made, written } = result;
  reportDiagnostics(result.warnings, io);

  if (output === 'stdout') requireCompleteOutput();
  if (output === 'stdout' && !io.isData) io.document(made[0]?.document.content ?? Buffer.alloc(0));
  else io.exactResult(userDataData(result, settings), () => userDataText(written, settings));

  if (result.review) {
    if (result.review.needsRun) io.warn(NEEDS_RUN);
    io.note('This was a dry run: nothing was written or changed.');
    return;
  }
  for (const line of adviceText(result, settings, io)) io.note(line);
}

/** @throws BootstrapError `usage` unless the file of `--compare` has the result of an earlier dry run */
async function readCompared({ compare: file, dryRun }: UserDataOptions): Promise<FirstSettings | undefined> {
  if (file === undefined) return undefined;
  if (!dryRun) rejectOptions('--compare only works with --dry-run', 'add --dry-run');

  const limit = 16 * MAX_INPUT_BYTES;
  const bytes = file === '-' ? await readStdin(limit) : readBytes(resolve(file), file, limit);
  const first = decodeSettings(textAt(parseJson(bytes.toString()), 'settings'));
  if (first) return first;
  rejectOptions(
    `--compare ${file}: has no valid \`settings\``,
    `give it the result of ${suggest('bootstrap user-data --dry-run -o json')} from the time when the machines were created`,
  );
}
