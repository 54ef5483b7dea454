import type { Cluster } from '../config/cluster.ts';
import { suggest } from '../util/advice.ts';
import { listed } from '../util/text.ts';
import type { AsyncRule, LiveChange, ProcessChange, Rejection, Rule } from './rejection.ts';
import { minorSteps } from './releases.ts';
import type { EmulationEnd } from './versions.ts';
import { targetMinor } from './versions.ts';

/**
 * Rules for the preconditions of a minor upgrade, such as an etcd without alarms. `versions.ts` checks the versions
 * themselves.
 */

/** An alarm means that etcd rejects writes or has found corrupt data. It must be resolved before an upgrade. */
export const noEtcdAlarms: Rule<LiveChange> = (change) => {
  if (targetMinor(change) === undefined && !minorSteps(change, 'etcd').length) return [];

  return change.etcd.members
    .filter((member) => member.alarms.length)
    .map(({ name, alarms: raised }) => ({
      field: 'spec.kubernetesVersion',
      message: `the etcd member ${name} has raised the alarm ${listed(raised)}`,
      hint: `${suggest('bootstrap status')} shows how to resolve it; then run this command again`,
    }));
};

/** Stored objects that the next minor version cannot read. */
export const readableObjects: AsyncRule<LiveChange> = async (change) => {
  const nextMinor = targetMinor(change);
  if (nextMinor === undefined) return [];

  const stored = await change.listUnreadable(nextMinor);
  return stored.map((resource) => ({
    field: 'spec.kubernetesVersion',
    message: `the cluster contains ${resource}, which 1.${nextMinor} cannot read`,
    hint: `first \`kubectl delete ${resource} --all --all-namespaces\``,
  }));
};

const VERSION_FIELDS = [
  ['kube-apiserver', 'spec.kubernetesVersion'],
  ['etcd', 'spec.etcd.local.imageTag'],
] as const;

/** Rejects new minor upgrades, because their checks need the API. An upgrade that has begun can continue. */
export const newUpgrades = (change: ProcessChange): readonly Rejection[] =>
  VERSION_FIELDS.flatMap(([component, field]) => {
    const steps = minorSteps(change, component).length;
    const message = `${component} would get another minor version during the move`;
    const hint = `keep the previous version until ${suggest('bootstrap recover')} has finished`;
    // if only some nodes change their version, the others already have it, so the upgrade has begun
    return steps && steps === change.controlPlane.length ? [{ field, message, hint }] : [];
  });

export interface ReviewedUpgrade {
  readonly cluster: Cluster;
  readonly end: EmulationEnd | undefined;
}

/** `apply` finishes an upgrade only after all control-plane nodes have run the new version. */
export function untriedFinish({ cluster: { version, isUpgradeFinished }, end }: ReviewedUpgrade): readonly Rejection[] {
  if (!isUpgradeFinished || !end?.untried.length) return [];
  const message = `the upgrade would be finished before ${version.text} has run on ${listed(end.untried)}`;
  return [{ field: 'spec.upgrade', message, hint: 'set spec.upgrade.finished in a later commit' }];
}
