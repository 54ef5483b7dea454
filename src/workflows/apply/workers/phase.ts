import { definePhase } from '../task.ts';
import { drainForKubeletPolicyChange } from './drains.ts';
import { updateWorkerNodes } from './update.ts';

/**
 * Installs the new revisions of the workers. The drain task comes second, but drains each node during its update, through
 * hooks. Its own `run` only uncordons the nodes that an interrupted run has drained.
 */
export const WORKERS_PHASE = definePhase('workers', [updateWorkerNodes, drainForKubeletPolicyChange]);
