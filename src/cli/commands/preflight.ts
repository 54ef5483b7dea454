import { chosenNodes } from '../../directory/select-nodes.ts';
import { mergeFindings, type PreflightProblem } from '../../health/preflight/checks.ts';
import { suggest } from '../../util/advice.ts';
import { EXIT_STATUS, placedMessage } from '../../util/errors.ts';
import { count } from '../../util/text.ts';
import { preflight as checkMachines } from '../../workflows/preflight.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { PREFLIGHT_OPTIONS } from '../definitions/create.ts';
import type { Io } from '../io.ts';
import { awaitNewMachines, checkSshOptions } from '../new-machines.ts';
import { reportDiagnostics, wrap } from '../output/format.ts';
import { severityLines } from '../output/problem-text.ts';
import { confirm, consentFor, rejectIfCannotAsk } from '../rollout/rollout-request.ts';
import { withRun } from '../run.ts';
import { openCluster } from '../workspace.ts';

/** `preflight`: checks whether machines are ready to become nodes. Returns 2 if a check fails. */
export async function preflight(options: OptionsOf<typeof PREFLIGHT_OPTIONS>): Promise<number> {
  checkSshOptions(options);
  const opened = await openCluster(options);
  const { io, workspace, config, cluster } = opened;

  const chosen = chosenNodes(cluster, options.node);
  const consent = consentFor(workspace, cluster, chosen, options.yes);
  if (options.fix) rejectIfCannotAsk(io, consent);
  reportDiagnostics(config.warnings, io);
  await awaitNewMachines(opened, options);

  const confirmFixes = async (fixable: readonly PreflightProblem[]) => {
    io.note(findingLines(fixable, io).join('\n'));
    await confirm(io, 'Fix these problems?', consent);
  };
  const request = { workspace, config, chosen, confirm: options.fix ? confirmFixes : undefined };
  const found = await withRun(io, { command: 'bootstrap preflight' }, (run) => checkMachines(run, request));

  io.progress('');
  const errors = found.filter(({ severity }) => severity === 'error').length;
  io.result({ findings: found.map(findingData) }, () => {
    const machines = count(chosen.size, 'machine');
    if (!found.length) return `${machines}: no problems found`;
    const canFix = found.some(({ fix }) => fix);
    return [
      ...findingLines(found, io),
      '',
      `${machines}: ${errors ? count(errors, 'error') : 'no errors'}, ${count(found.length - errors, 'warning')}`,
      ...(canFix ? wrap(`${suggest('bootstrap preflight --fix')} fixes the problems marked with *`, io) : []),
    ];
  });
  return errors ? EXIT_STATUS.difference : 0;
}

function findingData({ node, severity, message, hint, fix, isQuestion }: PreflightProblem) {
  return { node, severity, what: message, hint, fix, ...(isQuestion && { isQuestion }) };
}

/** Columns before the text of a finding, where its severity is printed. */
const INDENT = 9;

const findingLines = (found: readonly PreflightProblem[], io: Io): readonly string[] =>
  mergeFindings(found).flatMap((problem) => [
    ...severityLines(problem.severity, placedMessage(problem), io, INDENT),
    ...wrap(`${problem.fix ? '* ' : ''}${problem.hint}`, io, ' '.repeat(INDENT)).map(io.color.dim),
  ]);
