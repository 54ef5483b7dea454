import { phase } from '../task.ts';
import { drainForNewPolicies } from './drains.ts';
import { updateWorkerNodes } from './update.ts';
/** Installs the new revisions of the workers. */
export const updateWorkers = phase('workers', [updateWorkerNodes, drainForNewPolicies]);
