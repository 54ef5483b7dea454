import { testBucket } from '../../backup/tasks.ts';
import { startRuntimes } from '../repair/tasks.ts';
import { phase } from '../task.ts';
import { prePullImages } from './images.ts';
import { installNewPackages } from './packages.ts';
/** Gets everything onto the machines that could be unavailable later. */
export const prepareMachines = phase('prepare', [startRuntimes, testBucket, installNewPackages, prePullImages]);
