import { below, textAt } from '../../util/json.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { parseDuration } from '../values/duration.ts';
import { atFlag, type FlagRules } from './rule.ts';
import type { Settings } from './settings.ts';

/** Rules for the leader election of kube-controller-manager and kube-scheduler. */

/** Each duration: its flag, its field in the configuration file of kube-scheduler, and its default. */
const TIMES = [
  ['leader-elect-lease-duration', 'leaseDuration', '15s'],
  ['leader-elect-renew-deadline', 'renewDeadline', '10s'],
  ['leader-elect-retry-period', 'retryPeriod', '2s'],
] as const;

const FLAGS = [...TIMES.map(([flag]) => flag), 'leader-elect-resource-lock'];

const configOf = (settings: Settings) => below(settings.file(settings.text('config'))?.data, 'leaderElection');

function timesProblem(settings: Settings): ValueProblem {
  const [lease = 0, renew = 0, retry = 0] = TIMES.map(([flag, field, otherwise]) => {
    const inFile = textAt(configOf(settings), field);
    return settings.duration(flag, parseDuration(inFile) ? inFile : otherwise) / 1000;
  });

  if (retry <= 0) return withHint('the retry period must be greater than 0', 'write a duration such as 2s');
  // the retry period varies by up to 20 %
  if (renew <= 1.2 * retry)
    return `the renew deadline (${renew}s) must be longer than 1.2 times the retry period (${retry}s)`;
  return lease <= renew && `the lease duration (${lease}s) must be longer than the renew deadline (${renew}s)`;
}

function warnOfSeveralLeaders({ controlPlane, has }: Settings) {
  const problem = withHint(
    `leader election is off, so the instances on the ${controlPlane} control-plane nodes act at the same time, and conflict`,
    'turn it on',
  );
  if (controlPlane <= 1) return undefined;
  return { ...atFlag(has('leader-elect') ? 'leader-elect' : 'config', problem), isHarmless: true };
}

function checkLeaderElection(_: string, settings: Settings) {
  const isOnInFile = below(configOf(settings), 'leaderElect') !== false;
  if (!settings.isOn('leader-elect', isOnInFile)) return warnOfSeveralLeaders(settings);

  const lock = settings.text('leader-elect-resource-lock') || textAt(configOf(settings), 'resourceLock') || 'leases';
  const problem =
    lock === 'leases' ? timesProblem(settings) : withHint(`the resource lock ${lock} is not supported`, 'write leases');
  if (!problem) return undefined;

  // The problem is reported at the first of these flags that is set.
  const flag = [...FLAGS, 'config'].find((name) => settings.has(name)) ?? 'leader-elect';
  return atFlag(flag, problem);
}

/** For kube-controller-manager and kube-scheduler. The scheduler's flags take precedence over its configuration file. */
export const LEADER_ELECTION: FlagRules = {
  'staging/src/k8s.io/client-go/tools/leaderelection: leaderelection.go, NewLeaderElector; resourcelock/interface.go, New':
    { 'leader-elect': checkLeaderElection },
};
