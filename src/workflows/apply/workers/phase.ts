import { definePhase } from '../task.ts';
import { drainForKubeletPolicyChange } from './drains.ts';
import { updateWorkerNodes } from './update.ts';
/** Installs the new revisions of the workers. The drain task acts through hooks during the updates; at its position it only uncordons. */
export const WORKERS_PHASE = definePhase('workers', [updateWorkerNodes, drainForKubeletPolicyChange]);
