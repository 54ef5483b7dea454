import { recordInstance, uploadDirectoryBeforeChange } from '../../backup/tasks.ts';
import { phase } from '../task.ts';
import { recordGeneration } from './generation.ts';
/** Stores what later runs and recoveries need, even if this run is killed. */
export const recordIdentity = phase('record', [recordInstance, uploadDirectoryBeforeChange, recordGeneration]);
