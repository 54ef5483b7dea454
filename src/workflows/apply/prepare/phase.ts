import { testBucket } from '../record/bucket.ts';
import { repairContainerRuntimes } from '../repair/tasks.ts';
import { definePhase } from '../task.ts';
import { prePullImages } from './images.ts';
import { downloadAndInstallPackages } from './packages.ts';
import { checkThatPodsCanStart } from './pod-starts.ts';
import { takeEtcdSnapshot } from './snapshot.ts';

/** Gets everything onto the machines that could be unavailable later. */
export const PREPARE_PHASE = definePhase('prepare', [
  repairContainerRuntimes,
  testBucket,
  downloadAndInstallPackages,
  prePullImages,
  checkThatPodsCanStart,
  takeEtcdSnapshot,
]);
