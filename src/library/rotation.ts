import { explainPhase, findPhaseChanges } from '../directory/phase-changes.ts';
import { currentRecord, type Journal } from '../pki/rotation/journal.ts';
import { commandOf } from '../pki/rotation/phases.ts';
import { openPlainStore } from '../pki/store.ts';
import type { Caller } from '../session/caller.ts';
import { plainText, suggest } from '../util/advice.ts';
import { BootstrapError, warning } from '../util/errors.ts';
import { clusterFlagsOf } from '../util/shown-path.ts';
import { loadForRotation, previewRotation, withRotation } from '../workflows/rotation/command.ts';
import { type PhaseDialog, runOnePhase } from '../workflows/rotation/manual/command.ts';
import { listDeliverySteps } from '../workflows/rotation/manual/steps.ts';
import { chooseAuthorities, type SubjectChooser } from '../workflows/rotation/settings.ts';
import type * as Api from './api.ts';
import { call, withHiddenSecrets } from './call.ts';
import { checkOptions, checkValue, locationOf, PHASE } from './options.ts';

/** Implements `enterNextPhase` of api.ts, with the same workflow as `--next-phase`. */

type Outcome = Api.PhaseOutcome & Pick<Api.PhaseResult, 'phase' | 'unverified'>;

export const enterNextPhase: typeof Api.enterNextPhase = async (cluster, subject, given = {}) => {
  const location = locationOf(cluster);
  const options = { ...checkOptions(given, PHASE), nextPhase: true };
  const chooseSubjects = chooserOf(subject);

  return call({ ...location, acceptLosses: options.acceptLosses }, async (caller, workspace): Promise<Outcome> => {
    const config = await loadForRotation(caller, workspace, options);
    const request = {
      workspace,
      config,
      store: openPlainStore(workspace.dir),
      show: () => {},
      options,
      chooseSubjects,
    };
    if (options.dryRun) {
      const { action, journal, files, manifests } = await previewRotation(caller, request);
      return withHiddenSecrets({ outcome: 'dry-run', ...stateOf(journal, []), action, files, manifests });
    }

    const dialog = dialogOf(caller, clusterFlagsOf(location), options);
    return withHiddenSecrets(await withRotation(caller, request, (run) => runOnePhase(run, options, dialog)));
  });
};

function chooserOf(subject: Api.RotationSubject): SubjectChooser {
  if (subject === 'service-account' || subject === 'encryption') return () => [subject];

  checkValue('the subject of the rotation', subject, Array.isArray(subject) ? 'selection' : 'text');
  return chooseAuthorities([subject].flat().join());
}

const stateOf = (journal: Journal, unverified: readonly string[]) => ({
  phase: currentRecord(journal).phase,
  unverified,
});

/**
 * Answers the prompts of a rotation from the option `yes`, and turns its results into the return value of `enterNextPhase`.
 * @param clusterFlags for the commands of the steps
 */
function dialogOf(caller: Caller, clusterFlags: string, { yes }: Api.PhaseOptions): PhaseDialog<Outcome> {
  return {
    listsFiles: false,
    // the first step of a delivery gives the same advice
    advises: false,
    async confirmWarnings() {
      if (yes) return;
      throw new BootstrapError('usage', 'you must confirm the warnings about the new CAs', {
        hint: 'read them in `diagnostics`, and pass `yes: true` to continue',
      });
    },
    async confirmDelivery(journal, unverified) {
      if (yes) return;
      throw new BootstrapError(
        'usage',
        `you must confirm that the phase "${currentRecord(journal).phase}" was delivered`,
        {
          hint: `${suggest(`${commandOf(journal.subjects)}${clusterFlags} --status`)} prints its steps. When all are done, pass \`yes: true\``,
          diagnostics: unverified.map((text) => warning(`not verified: ${text}`)),
        },
      );
    },
    onAlreadyFinished: (text) => caller.report([warning(text)]),
    async deliver(context, unverified) {
      const planned = listDeliverySteps(context, findPhaseChanges(context), `${clusterFlags} --yes`);
      const steps = planned.map(({ summary: _, ...step }) => ({
        ...step,
        text: plainText(step.text),
        commands: step.commands.map(plainText),
      }));
      return { outcome: 'deliver', ...stateOf(context.journal, unverified), steps, ...explainPhase(context) };
    },
    paused: async (journal, why, unverified) => ({ outcome: 'paused', ...stateOf(journal, unverified), why }),
    finished: async (journal, keyCopies, unverified) => ({
      outcome: 'finished',
      ...stateOf(journal, unverified),
      keyCopies,
    }),
  };
}
