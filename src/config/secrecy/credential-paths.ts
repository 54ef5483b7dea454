import { isList, isMap, type Json, parseJson, textAt } from '../../util/json.ts';
import { readYaml } from '../read/read-yaml.ts';
import { toJson } from '../tree.ts';
import { namesCredentialFile } from './names.ts';
import { settingsIn } from './settings-in-text.ts';

/**
 * The paths of files with credentials on the nodes, as named by settings such as `token-auth-file`. A setting can name a path
 * inside a container, so the host path that is mounted there is included too.
 * @param texts the settings of a cluster as JSON, and the files that they refer to
 */
export function credentialPaths(texts: readonly string[]): ReadonlySet<string> {
  const named = texts.flatMap((text) =>
    [...settingsIn(text)]
      .filter(({ name, value }) => value.startsWith('/') && namesCredentialFile(name))
      .map(({ value }) => value),
  );
  if (!named.length) return new Set();

  const documents = texts
    .filter((text) => text.includes('mountPath'))
    .flatMap((text) => parseJson(text) ?? readYaml({ file: '', text }).documents.map(toJson));
  const mounts = mountsIn(documents.flatMap(mapsIn));
  const onHost = named.flatMap((path) =>
    mounts
      .filter(({ mountPath }) => `${path}/`.startsWith(`${mountPath}/`))
      .map(({ hostPath, mountPath }) => hostPath + path.slice(mountPath.length)),
  );
  return new Set([...named, ...onHost]);
}

function mapsIn(data: Json): readonly Json[] {
  if (isList(data)) return data.flatMap(mapsIn);
  return isMap(data) ? [data, ...Object.values(data).flatMap(mapsIn)] : [];
}

/**
 * Pairs each `mountPath` with the `hostPath` of the volume that has the same name. In a pod, these are two maps. An entry of
 * `extraVolumes` has both paths, so it is paired with itself.
 */
function mountsIn(maps: readonly Json[]) {
  const hostPathOf = (map: Json) => (textAt(map, 'hostPath') || textAt(map, 'hostPath', 'path')).replace(/\/+$/, '');
  const volumes = maps.filter(hostPathOf);
  return maps.flatMap((mount) => {
    const mountPath = textAt(mount, 'mountPath').replace(/\/+$/, '');
    const subPath = textAt(mount, 'subPath');
    const own = mountPath ? volumes.filter((volume) => textAt(volume, 'name') === textAt(mount, 'name')) : [];
    return own.map((volume) => ({ mountPath, hostPath: hostPathOf(volume) + (subPath && `/${subPath}`) }));
  });
}
