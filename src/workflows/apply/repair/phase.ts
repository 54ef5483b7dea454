import { phase } from '../task.ts';
import { keepCordons } from './cordons.ts';
import { addFirewalldRules } from './firewalld.ts';
import { updatePackageHolds } from './package-holds.ts';
import { restartFailing } from './tasks.ts';
/** A node can only change while the others are healthy. */
export const repairNodes = phase('repair', [addFirewalldRules, updatePackageHolds, keepCordons, restartFailing]);
