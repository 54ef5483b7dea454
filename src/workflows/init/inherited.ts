import { basename, dirname } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { resolveProfiles } from '../../config/merge/profiles.ts';
import { applySet } from '../../config/merge/set-option.ts';
import { profilesForFile } from '../../config/profiles/find.ts';
import { variablesIn } from '../../config/profiles/uses.ts';
import { FORMATS } from '../../config/schema/formats.ts';
import { asText, at, child, entriesOf, fromJson, isNull, mergeTrees, type Tree } from '../../config/tree.ts';
import { specOfProfiles, type Workspace } from '../../operation/load-cluster.ts';
import { groupByKey, listed } from '../../util/text.ts';
import type { ClusterDescription } from './source.ts';

/** What a new cluster file inherits from its profiles. `init` must not repeat it: the cluster would ignore later edits of the profiles. */
export function inheritedSpec(space: Workspace, description: ClusterDescription): Tree | undefined {
  const { profile = [], set = [], name = nameInFleet(space) } = description;
  const json = { metadata: name ? { name } : {}, spec: { profiles: profilesForFile(profile, space) } };
  const document = fromJson(json, '', { kind: 'option', text: 'bootstrap init' });

  const inputs = set.filter((each) => /^(?:metadata|spec\.(?:values|profiles))\b/.test(each));
  return specOfProfiles(space, inputs.reduce(applySet, document));
}

/** Whether the profiles make `--endpoint` unnecessary. */
export function inheritsEndpoint(space: Workspace, description: ClusterDescription): boolean {
  if (description.endpoint !== undefined) return false;

  const inherited = inheritedSpec(space, description);
  return (
    child(inherited, 'controlPlaneEndpoint') !== undefined ||
    asText(at(inherited, ['loadBalancer', 'type'])) === 'local'
  );
}

/** The names of the chosen profiles, and of all that they extend. */
export function namesWithBases(space: Workspace, { profile = [] }: ClusterDescription): readonly string[] {
  const requests = profile.map((name) => ({ name }));
  return resolveProfiles(requests, space).profiles.map(({ name }) => name);
}

/** The name of the directory, if it is `clusters/NAME`: the clusters of a fleet need different names in metrics and kubeconfigs. */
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

/** Notes about the fields of a new cluster file that override a profile. Values are left out: they exist to be overridden. */
export function overrideNotes(document: Tree, { layers }: Cluster, shown: string): readonly string[] {
  const inherited = layers.map(({ spec }) => spec).reduce<Tree | undefined>(mergeTrees, undefined);
  const overridden = [...overriddenFields(inherited, child(document, 'spec'))];
  return [...groupByKey(overridden)].map(
    ([profile, paths]) =>
      `note: ${shown} overrides ${listed(paths, 10)} of profile "${profile}"; to follow the profile, remove ${paths.length > 1 ? 'them' : 'it'} there`,
  );
}

function* overriddenFields(base: Tree | undefined, own: Tree | undefined): Generator<[profile: string, path: string]> {
  if (!base || !own || isNull(base) || own.path === 'spec.values') return;

  if (base.kind === 'map' && own.kind === 'map') {
    for (const [key, value] of entriesOf(own)) yield* overriddenFields(child(base, key), value);
    return;
  }

  const appends = own.kind === 'list' && own.form === 'append';
  if (!appends && base.origin.kind === 'profile') yield [base.origin.profile, own.path];
}
