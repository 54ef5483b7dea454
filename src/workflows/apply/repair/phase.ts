import { definePhase } from '../task.ts';
import { restoreCordons } from './cordons.ts';
import { admitSources } from './firewall-sources.ts';
import { addFirewalldRules } from './firewalld.ts';
import { restartFailingProcesses } from './tasks.ts';

/** Repairs come before the rollout, because a node can only change while the others are healthy. */
export const REPAIR_PHASE = definePhase('repair', [
  // must be first: if `firewallSources` was removed, `admitSources` deletes the rules that have admitted the nodes so far
  addFirewalldRules,
  admitSources,
  restoreCordons,
  restartFailingProcesses,
]);
