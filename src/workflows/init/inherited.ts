/**
 * What a new cluster gets from its profiles, and from its place in a "fleet": a repository with several clusters in
 * `clusters/NAME`.
 */

import { basename, dirname } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { applySet } from '../../config/merge/set-option.ts';
import { profilesForFile } from '../../config/profiles/find.ts';
import { variablesIn } from '../../config/profiles/uses.ts';
import { FORMATS } from '../../config/schema/formats.ts';
import { asText, at, child, fromJson, type Tree } from '../../config/tree.ts';
import { specOfProfiles } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { ClusterDescription } from './source.ts';

/** What a new cluster file inherits. If `init` repeated it, the cluster would ignore later edits of the profiles. */
export function inheritedSpec(workspace: Workspace, description: ClusterDescription): Tree | undefined {
  const { profile = [], set = [], name = nameInFleet(workspace) } = description;
  const json = { metadata: name ? { name } : {}, spec: { profiles: profilesForFile(profile, workspace) } };
  const document = fromJson(json, '', { kind: 'option', text: 'bootstrap init' });

  // only these --set options can change what the profiles contribute
  const inputs = set.filter((each) => /^(?:metadata|spec\.(?:values|profiles))\b/.test(each));
  return specOfProfiles(workspace, inputs.reduce(applySet, document));
}

/** Whether the profiles make `--endpoint` unnecessary. */
export function inheritsEndpoint(workspace: Workspace, description: ClusterDescription): boolean {
  if (description.endpoint !== undefined) return false;

  const inherited = inheritedSpec(workspace, description);
  return (
    child(inherited, 'controlPlaneEndpoint') !== undefined ||
    asText(at(inherited, ['loadBalancer', 'type'])) === 'local'
  );
}

/** The name of the directory, if it is `clusters/NAME`: a fleet needs different names in metrics and kubeconfigs. */
export function nameInFleet({ dir }: Workspace): string | undefined {
  if (basename(dirname(dir)) !== 'clusters') return undefined;

  const name = basename(dir);
  const problem = FORMATS['name']?.(name);
  return problem ? undefined : name;
}

/** Clusters that all have the default name would get equal DNS names or OIDC clients from the template of a profile. */
export function defaultNameNotes({ name, metadata, layers }: Cluster, shown: string): readonly string[] {
  const user = layers.find(({ template }) => variablesIn(template?.text ?? '').includes('clusterName'));
  if (!user || child(metadata, 'name')?.origin.kind !== 'default') return [];
  return [
    `note: profile "${user.name}" puts the cluster's name into its settings, and that is the default "${name}"; set metadata.name in ${shown}`,
  ];
}
