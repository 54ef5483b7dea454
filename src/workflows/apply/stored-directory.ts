import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join, normalize, relative, sep } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import type { ApiClient } from '../../clients/api-client.ts';
import type { Cluster } from '../../config/cluster.ts';
import { GENERATED_DIRS, pathBelow } from '../../config/contents.ts';
import { toJson } from '../../config/tree.ts';
import { firstAnswer } from '../../health/node-client.ts';
import type { ApiPath, ConfigMap } from '../../kubernetes/objects.ts';
import { apisOf } from '../../operation/connections.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import { objectPath } from '../../render/cluster/object.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { isList, isMap, type Json } from '../../util/json.ts';
import { log } from '../../util/log.ts';
import { holdsKey } from '../../util/secret.ts';
import { packFiles, type TarFile, unpackFiles } from '../../util/tar.ts';
import { always, type Task } from './task.ts';

/** A Secret, because the cluster file can contain passwords. */
const OBJECT = { apiVersion: 'v1', kind: 'Secret', namespace: 'kube-system', name: 'bootstrap-directory' } as const;
const PATH: ApiPath<ConfigMap> = objectPath(OBJECT);
const KEY = 'directory.tar.gz';
export const CLUSTER_FILE = 'cluster.yaml';

/** Maximum size of a Secret (pkg/apis/core: MaxSecretSize). */
const MOST_BYTES = 1024 * 1024;

/** Stores the user's files of the cluster directory in the API, from which `init --from-cluster` restores them. */
export const storedDirectory: Task = ({ space, loaded: { cluster }, connections }) => {
  if (!cluster.controlPlaneNodes.length) return undefined;
  const run = async () => {
    const files = ownFiles(space, cluster, MOST_BYTES);
    const all = gzipSync(await packFiles(files));
    const packed = all.length < MOST_BYTES ? all : gzipSync(await packFiles(files.slice(0, 1)));
    const { apiVersion, kind, ...metadata } = OBJECT;
    const object = { apiVersion, kind, metadata, data: { [KEY]: packed.toString('base64') } };
    const store = (api: ApiClient) => api.apply(PATH, object, 'bootstrap-directory');
    // the error of the API could quote the content
    await firstAnswer(apisOf(connections), store).catch(() =>
      log('info', 'the cluster file was not stored in the API'),
    );
  };
  return { when: always, run };
};

/** The cluster file, then the files that it uses. Secrets of bootstrap and files outside of the directory are left out. */
export function ownFiles({ dir, clusterFile }: Workspace, { spec }: Cluster, maxBytes: number): readonly TarFile[] {
  // charts can be downloaded again
  const below = pathsBelow(dir, ['profiles', 'templates', 'addons', 'charts']).filter(
    (path) => !existsSync(`${path}.sha256`),
  );
  const named = [...referencesIn(toJson(spec))].map((name) => join(dirname(clusterFile), name));
  const files = [...new Set([...below, ...named])].sort().flatMap((path): readonly TarFile[] => {
    const name = pathBelow(dir, path);
    const isStored = name !== undefined && isOwn(name) && statSync(path, { throwIfNoEntry: false })?.isFile();
    return isStored && statSync(path).size < maxBytes ? [{ path: name, content: readFileSync(path) }] : [];
  });
  return [{ path: CLUSTER_FILE, content: readFileSync(clusterFile) }, ...files];
}

/** Without decrypted copies, which are temporary. */
function pathsBelow(dir: string, folders: readonly string[]): readonly string[] {
  const existing = folders.map((name) => join(dir, name)).filter((folder) => existsSync(folder));
  const entries = existing.flatMap((folder) => readdirSync(folder, { recursive: true, withFileTypes: true }));
  const paths = entries.filter((entry) => !entry.isDirectory()).map((entry) => join(entry.parentPath, entry.name));
  return paths.filter((path) => !existsSync(`${path}.age`) && statSync(path, { throwIfNoEntry: false })?.isFile());
}

/** All files in these folders. Links to files elsewhere are followed only in `pki/`, whose keys may be on another disk. */
export const filesBelow = (dir: string, folders: readonly string[]): readonly TarFile[] =>
  pathsBelow(dir, folders)
    .filter((path) => pathBelow(dir, path) ?? /^pki\/.*\.(?:key|crt|pub|age)$/.test(relative(dir, path)))
    .map((path) => ({ path: relative(dir, path), content: readFileSync(path) }));

/** The values of all fields that can be relative paths. */
function* referencesIn(value: Json): Generator<string> {
  if (isList(value)) for (const item of value) yield* referencesIn(item);
  if (!isMap(value)) return;
  for (const [key, item] of Object.entries(value)) {
    if (key === 'valuesFiles' && isList(item)) yield* item.map(String);
    else if (typeof item !== 'string') yield* referencesIn(item);
    else if (/^(?:source|configFile|key|caFile|config|chart)$/.test(key) && !/^[/~]|:/.test(item)) yield item;
  }
}

export const isOwn = (path: string): boolean =>
  !/^[./]/.test(normalize(path)) && !GENERATED_DIRS.includes(path.split(sep)[0] ?? '') && path !== CLUSTER_FILE;

/**
 * Restores the files that the cluster file uses, but keeps existing ones.
 * @returns the text of the cluster file, which is not written yet; undefined if the API does not have it. And the restored files
 */
export async function restoreFiles(
  api: Pick<ApiClient, 'get'>,
  { dir, show }: Pick<Workspace, 'dir' | 'show'>,
  dryRun: boolean,
): Promise<{ readonly text: string | undefined; readonly written: readonly string[] }> {
  const stored = (await api.get(PATH))?.data?.[KEY] ?? '';
  if (!stored) return { text: undefined, written: [] };
  const written: string[] = [];
  const files = await unpackFiles(gunzipSync(Buffer.from(stored, 'base64'), { maxOutputLength: 64 * MOST_BYTES }));
  for (const [name, content] of files) {
    const path = join(dir, name);
    if (!isOwn(name) || pathBelow(dir, path) === undefined || existsSync(path)) continue;
    if (dryRun)
      throw new BootstrapError('usage', `${show(path)} must be restored first`, {
        hint: 'leave --dry-run out, or try it with an empty directory: --dir',
      });
    await makeDirectory(dirname(path), 0o755);
    await writeFileAtomic(path, content, holdsKey(content.toString('latin1')) ? 0o600 : 0o644);
    written.push(path);
  }
  return { text: files.get(CLUSTER_FILE)?.toString(), written };
}
