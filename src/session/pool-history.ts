/**
 * The history of a pool's settings. A pool is a group of workers that boot from the same user-data.
 *
 * The labels of a worker show that its settings differ from the desired ones, but not whether they are older or newer. So the
 * ConfigMap `bootstrap` records which checkout (a git commit, or edited files) each version of the settings came from. A command
 * can then tell that the user's checkout is behind, before it reverts a colleague's edit.
 */

import { isSuccess, messageOf } from '../clients/api-client.ts';
import { type ObjectApi, patchObject, readObject, retryFor } from '../clients/api-retry.ts';
import type { ClusterDirectory } from '../directory/cluster-directory.ts';
import { type Checkout, containsCommit, isBehind, readCheckout } from '../directory/git/checkout.ts';
import { CONFIG_MAP_PATH, KEYS } from '../health/state/bootstrap-config-map.ts';
import { type DesiredPool, labelOf, type OutdatedReason, poolLabels, workerState } from '../rules/pools.ts';
import { below, isList, isMap, numberAt, parseJson } from '../util/json.ts';
import { thisUser } from '../util/lock.ts';
import { log } from '../util/log.ts';
import { isoSeconds, oneLine } from '../util/text.ts';

type Labels = Readonly<Record<string, string>>;

export type PoolVersion = Checkout & { readonly labels: Labels; readonly by: string };

/**
 * The differences that count as settings. CAs are left out: `pki/generations` already shows which are newer, and a rollback may
 * return to earlier ones.
 */
const SETTINGS: readonly OutdatedReason[] = ['version', 'kubelet', 'machine', 'secrets', 'endpoint'];

const MAX_VERSIONS = 10;
const RETRY = retryFor(30);

const keyOf = (pool: string) => KEYS.poolPrefix + pool;

const haveSameSettings = (a: Labels, b: Labels): boolean =>
  SETTINGS.map(labelOf).every((label) => a[label] === b[label]);

/** @returns the versions, oldest first */
export async function readPoolHistory(api: ObjectApi, pool: string): Promise<readonly PoolVersion[]> {
  const object = await readObject(api, CONFIG_MAP_PATH, 'ConfigMap kube-system/bootstrap', RETRY);
  const stored = parseJson(object?.data?.[keyOf(pool)] ?? '');
  const valid = (isList(stored) ? stored : []).filter((each) => isMap(below(each, 'labels')) && numberAt(each, 'time'));
  return valid as unknown as readonly PoolVersion[];
}

/** The latest version that a worker with these labels can have booted from. */
export const versionOf = (history: readonly PoolVersion[], labels: Labels): PoolVersion | undefined =>
  history.findLast((version) => haveSameSettings(version.labels, labels));

/**
 * Finds a version that one of the workers has booted from, and that this checkout is behind. Replacing that worker would revert
 * an edit.
 * @param workers the labels of each worker
 */
export async function findNewerVersion(
  directory: ClusterDirectory,
  history: readonly PoolVersion[],
  desired: DesiredPool,
  workers: readonly Labels[],
): Promise<PoolVersion | undefined> {
  const differing = workers.filter((labels) => {
    const state = workerState({ metadata: { labels } }, desired);
    return state.kind === 'outdated' && state.reasons.some((reason) => SETTINGS.includes(reason));
  });

  for (const version of new Set(differing.flatMap((labels) => versionOf(history, labels) ?? [])))
    if (await isBehind(directory, version)) return version;
  return undefined;
}

/** Adds the settings of this checkout, which must not be behind the workers. A cluster without its API objects has no history. */
export async function recordPoolVersion(api: ObjectApi, directory: ClusterDirectory, desired: DesiredPool) {
  const history = await readPoolHistory(api, desired.name);
  const version = { ...(await readCheckout(directory)), labels: poolLabels(desired), by: thisUser() };
  const last = history.at(-1);
  const isSame = last !== undefined && haveSameSettings(last.labels, version.labels);

  if (last && isSame) {
    // The settings are already recorded. Checkouts that lack the recorded commit count as behind, so the earliest commit is
    // kept. The record is replaced only if others cannot pull it (it had uncommitted edits, or its commit is not in this
    // history), and this checkout is a committed one that is not older.
    const cannotBePulled = last.isModified || (await containsCommit(directory, last)) === false;
    if (!cannotBePulled || version.isModified || version.time < last.time) return;
  }

  const versions = [...(isSame ? history.slice(0, -1) : history), version].slice(-MAX_VERSIONS);
  const answer = await patchObject(
    api,
    CONFIG_MAP_PATH,
    { data: { [keyOf(desired.name)]: JSON.stringify(versions) } },
    RETRY,
  );
  if (!isSuccess(answer)) log('info', `the settings of ${desired.name} were not recorded: ${messageOf(answer)}`);
}

/** `commit 1a2b3c4d of 2027-01-04T10:00:00Z`. */
export function checkoutText({ commit, isModified, time }: Checkout): string {
  const when = isoSeconds(time * 1000);
  if (commit === undefined) return `files edited at ${when}`;
  const name = `commit ${oneLine(commit).slice(0, 8)}`;
  return isModified ? `${name} with uncommitted edits of ${when}` : `${name} of ${when}`;
}

export const versionText = (version: PoolVersion): string =>
  `${checkoutText(version)}, used by ${oneLine(version.by, 80)}`;

/** What is wrong if a pool is newer than this checkout, and what to do. */
export function newerPoolTexts(pool: string, version: PoolVersion): readonly [what: string, hint: string] {
  const forget = `kubectl patch configmap bootstrap -n kube-system -p '{"data":{"${keyOf(pool)}":null}}'`;
  return [
    `${pool} has newer settings than this checkout, from ${versionText(version)}`,
    `update this checkout, for example with \`git pull\`. To revert the settings, make a new commit on top of theirs. If that edit was abandoned, run \`${forget}\``,
  ];
}
