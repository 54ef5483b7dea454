import { suggest } from '../../util/advice.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { hasStricterTopology, listRemovedSysctls, TOPOLOGY_HARM } from './admission.ts';
import { asSettings, type KubeletSetup } from './pod-state.ts';
import { findReservationChange } from './reserved-cpus.ts';

/** Describes how a kubelet restart with new settings may stop running pods, or keep the kubelet from starting. */

interface KubeletChange {
  readonly node: string;
  /** The current settings; undefined if the node's files are unknown. */
  readonly now: KubeletSetup | undefined;
  readonly wanted: KubeletSetup;
  /** The change will reach this node. Other nodes get no warnings. */
  readonly isChosen: boolean;
}

function listRisks(now: KubeletSetup, wanted: KubeletSetup): readonly string[] {
  const risks: string[] = [];
  const cpus = findReservationChange(asSettings(now), asSettings(wanted));
  if (cpus) {
    const condition = cpus.isStrict ? '' : ' if a pod has one of them for itself';
    risks.push(
      `the number of reserved CPUs changes from ${cpus.from} to ${cpus.to}, so the kubelet rejects its cpu_manager_state and does not start${condition}. ${suggest('bootstrap apply')} drains such a node, and removes that file`,
    );
  }

  const sysctls = listRemovedSysctls(now, wanted);
  if (sysctls.length)
    risks.push(
      `allowedUnsafeSysctls loses ${listed(sysctls)}, so the kubelet stops running pods with such a sysctl. Change those pods first; ${suggest('bootstrap apply')} checks for them`,
    );

  if (hasStricterTopology(asSettings(now), asSettings(wanted))) risks.push(TOPOLOGY_HARM);
  return risks;
}

/** Warnings for commands that know only files: whether these changes do harm depends on the pods and the state of each node. Pure. */
export function describeRestartRisks(changes: readonly KubeletChange[]): readonly string[] {
  const found = changes.flatMap(({ node, now, wanted, isChosen }) =>
    now && isChosen ? listRisks(now, wanted).map((risk) => [risk, node] as const) : [],
  );

  return [...groupByKey(found)].map(([risk, nodes]) => `${listed(nodes, 10)}: ${risk}`);
}
