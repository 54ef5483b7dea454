import { recordInstance, uploadDirectoryBeforeChange } from '../../backup/tasks.ts';
import { definePhase } from '../task.ts';
import { recordGeneration } from './generation.ts';
/** Stores what later runs and recoveries need, even if this run is killed. */
export const RECORD_IDENTITY_PHASE = definePhase('record', [
  recordInstance,
  uploadDirectoryBeforeChange,
  recordGeneration,
]);
