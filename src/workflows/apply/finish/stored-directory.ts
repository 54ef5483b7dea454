import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import type { ApiClient } from '../../../clients/api-client.ts';
import { pathBelow } from '../../../config/read/allowed-paths.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { firstAnswer } from '../../../health/connect/node-client.ts';
import type { ApiPath, ConfigMap } from '../../../kubernetes/api/objects.ts';
import { objectPath } from '../../../render/cluster/object.ts';
import { apisOf } from '../../../session/connections.ts';
import { makeDirectory, writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { log } from '../../../util/log.ts';
import { packFiles, unpackFiles } from '../../../util/tar.ts';
import { CLUSTER_FILE, isOwn, ownFiles } from '../../backup/directory-files.ts';
import { alwaysRun, type Task } from '../task.ts';

/** Keeps a copy of the cluster file and of the files that it uses in a Secret, and restores them from there. */

/** A Secret, because the cluster file can contain passwords. */
const SECRET_REF = { apiVersion: 'v1', kind: 'Secret', namespace: 'kube-system', name: 'bootstrap-directory' } as const;
const SECRET_PATH: ApiPath<ConfigMap> = objectPath(SECRET_REF);
const SECRET_DATA_KEY = 'directory.tar.gz';

/** Maximum size of a Secret (pkg/apis/core: MaxSecretSize). */
const MAX_SECRET_BYTES = 1024 * 1024;
const MAX_UNPACKED_BYTES = 64 * MAX_SECRET_BYTES;

/** Stores the user's files of the cluster directory in the API, from which `init --from-cluster` restores them. */
export const storeDirectoryInSecret: Task = ({ workspace, config: { cluster }, connections }) => {
  if (!cluster.controlPlaneNodes.length) return undefined;

  const run = async () => {
    const files = ownFiles(workspace, cluster, MAX_SECRET_BYTES);
    const all = gzipSync(await packFiles(files));
    // if they do not fit, only the first one is stored: the cluster file
    const packed = all.length < MAX_SECRET_BYTES ? all : gzipSync(await packFiles(files.slice(0, 1)));

    const { apiVersion, kind, ...metadata } = SECRET_REF;
    const object = { apiVersion, kind, metadata, data: { [SECRET_DATA_KEY]: packed.toString('base64') } };
    const store = (api: ApiClient) => api.apply(SECRET_PATH, object, 'bootstrap-directory');
    // the API's error is not logged, because it could quote the content of the Secret
    await firstAnswer(apisOf(connections), store).catch(() =>
      log('info', 'the cluster file was not stored in the API'),
    );
  };
  return { when: alwaysRun, run };
};

/**
 * Restores the files that the cluster file uses, but keeps existing ones.
 * @returns `text`: the cluster file, which is not written yet; undefined if the API does not have it. `written`: the restored paths
 */
export async function restoreFilesFromSecret(
  api: Pick<ApiClient, 'get'>,
  { dir, show }: Pick<Workspace, 'dir' | 'show'>,
  { dryRun }: { dryRun: boolean },
): Promise<{ readonly text: string | undefined; readonly written: readonly string[] }> {
  const stored = (await api.get(SECRET_PATH))?.data?.[SECRET_DATA_KEY] ?? '';
  if (!stored) return { text: undefined, written: [] };

  const archive = gunzipSync(Buffer.from(stored, 'base64'), { maxOutputLength: MAX_UNPACKED_BYTES });
  const files = await unpackFiles(archive);

  const written: string[] = [];
  for (const [name, content] of files) {
    const path = join(dir, name);
    const isAllowed = isOwn(name) && pathBelow(dir, path) !== undefined;
    if (!isAllowed || existsSync(path)) continue;
    if (dryRun)
      throw new BootstrapError('usage', `${show(path)} must be restored first`, {
        hint: 'leave --dry-run out, or try it with an empty directory: --dir',
      });

    await makeDirectory(dirname(path), 0o755);
    // only the loaded cluster shows which of them are secret
    await writeFileAtomic(path, content, 0o600);
    written.push(path);
  }

  return { text: files.get(CLUSTER_FILE)?.toString(), written };
}
