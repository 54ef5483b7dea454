import { lockObjects } from '../objects/api-objects.ts';
import { rejectBlockedNodes } from '../repair/firewall-sources.ts';
import { definePhase } from '../task.ts';
import { noteNewCaKeys } from './ca-keys.ts';
import { checkForEarlierCluster } from './earlier-cluster.ts';
import { rejectEditedTags } from './edited-tags.ts';
import { rejectPartialFirstBoot } from './first-boot.ts';
import { checkOidcIssuers } from './issuers.ts';
import { warnOfCidrMismatch } from './networks.ts';
import { warnOfNewProtections } from './new-protections.ts';
import { findDataOnOldMachines } from './old-volumes.ts';
import { rejectLossOfPods } from './pod-capacity.ts';
import { rejectInvalidPods } from './pod-dry-run.ts';
import { comparePools } from './pools.ts';
import { checkMirrors, runPreflightChecks } from './preflight.ts';
import { rejectMovedContainerdDirs } from './runtime-places.ts';
import { warnOfPodsThatNeedOldLabels } from './selected-labels.ts';
import { checkUpgrade } from './upgrade-checks.ts';

/** The first phase of `apply`: rejects changes that cannot work, and warns of risky ones. */
export const CHECK_PHASE = definePhase('check', [
  lockObjects,
  warnOfCidrMismatch,
  rejectPartialFirstBoot,
  checkForEarlierCluster,
  rejectBlockedNodes,
  runPreflightChecks,
  checkUpgrade,
  rejectEditedTags,
  checkMirrors,
  rejectMovedContainerdDirs,
  rejectInvalidPods,
  rejectLossOfPods,
  warnOfPodsThatNeedOldLabels,
  findDataOnOldMachines,
  noteNewCaKeys,
  warnOfNewProtections,
  checkOidcIssuers,
  comparePools,
]);
