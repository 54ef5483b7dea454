import { FIELD_CHANGES, insteadLines } from '../../config/field-changes.ts';
import { BootstrapError } from '../../util/errors.ts';
import { dataDirectory, encryption, etcdMembership, storedData } from './etcd.ts';
import { apiPort, endpoints, heldAddress, networks, ownBalancers } from './network.ts';
import { containerRuntime, nodeName, serviceTokens } from './node.ts';
import { etcdQuota } from './quota.ts';
import type { AskingRule, ClusterChange, ProcessChange, Rejection, Rule } from './rejection.ts';
import { noEtcdAlarms, readableObjects } from './upgrade.ts';
import { versions } from './versions.ts';

/** Harmful changes of a running cluster that the API shows, except for `versions`. */
const PROCESS_RULES: readonly (Rule<ProcessChange> | AskingRule<ProcessChange>)[] = [
  nodeName,
  dataDirectory,
  storedData,
  serviceTokens,
  apiPort,
  heldAddress,
  containerRuntime,
  endpoints,
];

/** Rules that need more than the API shows. */
const RULES = [etcdMembership, encryption, ownBalancers, networks, noEtcdAlarms, etcdQuota, readableObjects];

/** Finds all changes that would harm a running cluster. */
export async function rejectionsOf(change: ClusterChange): Promise<readonly Rejection[]> {
  const found = [processRejections(change), ...RULES.map((rule) => rule(confirmed(change)))];
  return (await Promise.all(found)).flat();
}

/** Finds the harmful changes that the API shows. */
export async function processRejections(change: ProcessChange): Promise<readonly Rejection[]> {
  // a node may return to the version of its last confirmed revision
  const found = [versions(change), ...PROCESS_RULES.map((rule) => rule(confirmed(change)))];
  return (await Promise.all(found)).flat();
}

/** Revisions that were never confirmed are not protected. */
const confirmed = <Change extends ProcessChange>(change: Change): Change => ({
  ...change,
  controlPlane: change.controlPlane.filter(({ isRollback }) => !isRollback),
});

/** @throws BootstrapError `refused` with each change, its consequence and what to do instead */
export function rejectAll(rejections: readonly Rejection[]): void {
  if (!rejections.length) return;
  const insteadOf = ({ field, way }: Rejection): readonly string[] =>
    way === undefined ? FIELD_CHANGES[field].refused.instead : [way];
  const fields = [...new Set(rejections.map(({ field }) => field))].flatMap((field) => {
    const ofField = rejections.filter((rejection) => rejection.field === field);
    const ways = new Set(ofField.map((rejection) => insteadLines(insteadOf(rejection)).join('\n    ')));
    return [
      ...ofField.map(({ what }) => `  ${field.replace(/\[\]$/, '')}: ${what}`),
      ...[...ways].map((text) => `    ${text}`),
    ];
  });
  const message = ['these changes would break the running cluster, so nothing was changed:', ...fields].join('\n');
  const hint = '`bootstrap explain FIELD` describes the effect of a change';
  throw new BootstrapError('refused', message, { hint });
}
