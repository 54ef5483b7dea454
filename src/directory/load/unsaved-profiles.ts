import { profilesForFile } from '../../config/profiles/find.ts';
import { readTextFile } from '../../config/read/read-file.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { asStrings, at } from '../../config/tree.ts';
import type { Workspace } from '../workspace.ts';

/** The profiles of `--profile` as the cluster file would list them; undefined if it already does. */
export function unsavedProfiles(workspace: Workspace, given: readonly string[]): readonly string[] | undefined {
  const file = workspace.show(workspace.clusterFile);
  const [tree] = readYaml({ file, text: readTextFile(workspace.clusterFile, file) }).documents;
  const profiles = profilesForFile(given, workspace);
  return profiles.join() === asStrings(at(tree, ['spec', 'profiles'])).join() ? undefined : profiles;
}
