/** For `plan --base` (see review.ts): reports changes that only affect the user-data of new machines. */

import { dirname, resolve } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import type { StatedUserData } from '../../config/sections/user-data.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { PlanPart } from '../../rollout/plan/types.ts';
import { oneLine } from '../../util/text.ts';
import type { BaseFiles } from './base-files.ts';

/** Changes of `spec.userData` and of the files that it merges. No rendered file has them. */
export function userDataPart(
  workspace: Workspace,
  base: Cluster,
  head: Cluster,
  files: BaseFiles,
): readonly PlanPart[] {
  const groups = new Set([...base.userData.groups.keys(), ...head.userData.groups.keys()]);
  const common = changedSettings(base.userData.common, head.userData.common);
  const ofGroups = [...groups].flatMap((group) => {
    const statedIn = ({ userData }: Cluster) => userData.groups.get(group) ?? userData.common;
    const own = changedSettings(statedIn(base), statedIn(head)).filter((change) => !common.includes(change));
    return own.map((change) => `${group}: ${change}`);
  });

  // the copy from which the base is loaded has placeholders for secret files, so their content comes from git
  const inGit = (name: string) => {
    const source = head.sources.find(({ at }) => at.kind === 'scalar' && at.value === name);
    return files.read(source?.path ?? resolve(dirname(workspace.clusterFile), name));
  };
  const earlier = mergedIn(base);
  const edited = [...mergedIn(head)]
    .filter(([name, content]) => earlier.has(name) && content && inGit(name)?.equals(content) === false)
    .map(([name]) => `the merged file ${name} changes`);

  const rows = [...common, ...ofGroups, ...edited].map((row) => oneLine(row, 200));
  if (!rows.length) return [];
  return [{ label: 'user-data', rows, summary: ['new machines get other user-data'], data: { userData: rows } }];
}

const mergedIn = ({ userData }: Cluster) =>
  new Map(
    [userData.common, ...userData.groups.values()].flatMap(({ merge }) =>
      merge.map((each) => [each.name, each.content]),
    ),
  );

function changedSettings(before: StatedUserData, after: StatedUserData): readonly string[] {
  const [from, to] = [textsOf(before), textsOf(after)];
  const changed = [...to].filter(([field, text]) => from.get(field) !== text);
  return changed.map(([field, text]) => `${field}: ${from.get(field) || 'not set'} → ${text || 'not set'}`);
}

function textsOf({ merge, s3, url, ...plain }: StatedUserData): ReadonlyMap<string, string | undefined> {
  return new Map([
    ...Object.entries(plain),
    ['merge', merge.map(({ name }) => name).join(', ')],
    // the query of the URL is left out, because it may be a secret signature
    ['url', url?.replace(/\?.*/, '')],
    ['s3', s3 && `s3://${s3.bucket}/${s3.prefix} at ${s3.endpoint} (${s3.region})`],
  ]);
}
