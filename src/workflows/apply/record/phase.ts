import { checkMarkInBucket } from '../check/earlier-cluster.ts';
import { definePhase } from '../task.ts';
import { recordInstance, uploadDirectoryBeforeChange } from './bucket.ts';
import { recordGeneration } from './generation.ts';

/** Stores what later runs and recoveries need, even if this run is killed. */
export const RECORD_IDENTITY_PHASE = definePhase('record', [
  checkMarkInBucket,
  recordInstance,
  uploadDirectoryBeforeChange,
  recordGeneration,
]);
