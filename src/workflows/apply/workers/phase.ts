import { definePhase } from '../task.ts';
import { drainForKubeletPolicyChange } from './drains.ts';
import { updateWorkerNodes } from './update.ts';
/** Installs the new revisions of the workers. */
export const WORKERS_PHASE = definePhase('workers', [updateWorkerNodes, drainForKubeletPolicyChange]);
