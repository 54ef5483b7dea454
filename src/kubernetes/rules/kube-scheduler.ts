import { withHint } from '../problem.ts';
import { lacksDefaultProfile } from './disabled-work.ts';
import { type FlagRules, REQUIRED, required, warns } from './rule.ts';
import { clientBurst } from './shared.ts';

/** The flag values with which kube-scheduler does not start, or does not work. `rule.ts` describes the form of the table. */

/** The outer keys cite the place in the source of Kubernetes that has the rule. The inner keys are flag names, separated by spaces. */
export const SCHEDULER_RULES: FlagRules = {
  [REQUIRED]: {
    kubeconfig: required('kube-scheduler does not start without it', (settings) => !settings.text('config')),
  },
  'pkg/scheduler/eventhandlers.go, responsibleForPod': {
    config: warns(
      (path, settings) =>
        lacksDefaultProfile(settings.file(path)?.data) &&
        withHint(
          `${path} has no profile named default-scheduler, so ordinary pods stay Pending`,
          'add {schedulerName: default-scheduler} to its profiles',
        ),
    ),
  },
  'cmd/kube-scheduler/app/options/options.go, ApplyDeprecated': {
    // with a configuration file, the flags have no effect
    'kube-api-burst': (value, settings, flag) => !settings.has('config') && clientBurst(50, 100)(value, settings, flag),
  },
};
