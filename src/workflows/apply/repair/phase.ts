import { definePhase } from '../task.ts';
import { restoreCordons } from './cordons.ts';
import { admitSources } from './firewall-sources.ts';
import { addFirewalldRules } from './firewalld.ts';
import { restartFailingProcesses } from './tasks.ts';
/** Repairs come before the rollout, because a node can only change while the others are healthy. */
export const REPAIR_PHASE = definePhase('repair', [
  // first, because without firewallSources, the next task removes the rules that have admitted the nodes so far
  addFirewalldRules,
  admitSources,
  restoreCordons,
  restartFailingProcesses,
]);
