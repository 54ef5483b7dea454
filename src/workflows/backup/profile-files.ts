/**
 * A cluster file can load profiles by path, from outside of its directory. A backup of the directory includes them,
 * with rewritten paths, so that a recovery needs no git repository.
 */

import { basename, dirname, join, relative } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { withListForms } from '../../config/merge/layers.ts';
import { type Profile, requestsIn } from '../../config/merge/profiles.ts';
import { findProfile, isProfilePath, pathFrom } from '../../config/profiles/find.ts';
import { pathBelow } from '../../config/read/allowed-paths.ts';
import { textOf } from '../../config/read/read-file.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { at } from '../../config/tree.ts';
import { mayRead, templateFiles, templateFolders } from '../../directory/load/template-files.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { unlessInvalid } from '../../util/errors.ts';

type Layer = Cluster['layers'][number];

/** The name of a profile in a copy of the cluster directory. */
function nameInCopy({ dir }: Workspace, layers: readonly Layer[], layer: Layer): string {
  if (!layer.isByPath) return join('profiles', `${layer.name}.yaml`);
  return pathBelow(dir, layer.path) ?? join('shared-profiles', String(layers.indexOf(layer)), basename(layer.path));
}

/** The files of the profiles that are loaded by path, with their names in a copy of the cluster directory. */
export function filesOfProfiles(workspace: Workspace, { layers }: Cluster) {
  return layers
    .filter(({ isByPath }) => isByPath)
    .flatMap((layer) => {
      const [folder] = templateFolders(workspace, [layer]).filter(({ isConfined }) => isConfined);
      const templates = folder
        ? templateFiles(workspace, folder, /./).filter(({ path }) => mayRead(workspace, folder, path))
        : [];
      const files = [layer, layer.schema ?? [], layer.template ?? [], templates].flat();

      const place = dirname(nameInCopy(workspace, layers, layer));
      return files.map(({ path }) => ({ name: join(place, relative(layer.folder.path, path)), path }));
    });
}

/**
 * Changes the paths in `profiles` or `extends` to the places of the profiles in a copy of the cluster directory.
 * @param file a file of the copy; only the cluster file and its profiles are changed
 */
export function withPathsInCopy(
  workspace: Workspace,
  { layers }: Cluster,
  file: { readonly name: string; readonly path: string },
  content: Buffer,
): Buffer {
  const isClusterFile = file.path === workspace.clusterFile;
  if (!isClusterFile && !layers.some(({ path }) => path === file.path)) return content;

  const text = textOf(content, file.name);
  const [document] = readYaml({ file: file.name, text }).documents;
  const list = document && at(withListForms(document), isClusterFile ? ['spec', 'profiles'] : ['extends']);

  let changed = text;
  // from the end, so that the other offsets stay valid
  for (const request of requestsIn(list, file.path).toReversed()) {
    const range = request.at?.kind === 'scalar' ? request.at.range : undefined;
    const target = isProfilePath(request.name, workspace.profileFolders) && layerFor(workspace, layers, request);
    if (!range || !target) continue;

    const path = pathFrom(join('/', dirname(file.name)), join('/', nameInCopy(workspace, layers, target)));
    if (path !== request.name) changed = changed.slice(0, range[0]) + JSON.stringify(path) + changed.slice(range[1]);
  }
  return changed === text ? content : Buffer.from(changed);
}

/** Undefined if `--profile` has replaced the list. */
function layerFor(
  workspace: Workspace,
  layers: readonly Layer[],
  request: Profile['extends'][number],
): Layer | undefined {
  const found = unlessInvalid(() => findProfile(request, workspace));
  return found && layers.find(({ path }) => path === found.path);
}
