import { checkForEarlierCluster } from '../../backup/tasks.ts';
import { checkMirrors, runPreflightChecks } from '../../preflight.ts';
import { lockObjects } from '../objects/api-objects.ts';
import { phase } from '../task.ts';
import { rejectPartialFirstBoot } from './first-boot.ts';
import { checkIssuers } from './issuers.ts';
import { warnOfUnadoptedRanges } from './networks.ts';
import { rejectMovedRuntime } from './runtime-places.ts';
import { checkUpgrade } from './upgrade-checks.ts';
/** Rejects what cannot work. */
export const checkRequest = phase('check', [
  lockObjects,
  warnOfUnadoptedRanges,
  rejectPartialFirstBoot,
  checkForEarlierCluster,
  runPreflightChecks,
  checkUpgrade,
  checkMirrors,
  rejectMovedRuntime,
  checkIssuers,
]);
