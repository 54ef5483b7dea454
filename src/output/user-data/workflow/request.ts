import { join } from 'node:path';
import type { ClusterDirectory } from '../../../directory/cluster-directory.ts';
import { checkKeyDirectory } from '../../../directory/keys/key-directory.ts';
import type { ClusterOptions } from '../../../directory/load/load-cluster.ts';
import { isEncrypted } from '../../../pki/store.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { checkUrl } from '../seal.ts';
import type { UserDataSettings } from '../user-data.ts';

/** The input of one run of `user-data`, and the checks that it must pass. */

export interface UserDataRequest {
  /** Names of nodes. A group of workers is rendered as one node with the name of the group. */
  readonly nodes: ReadonlySet<string>;
  readonly group: string | undefined;
  /** `--set` or `--profile` changes the cluster file for this run. */
  readonly hasOverrides: boolean;
  /** The options that the cluster was loaded with. */
  readonly clusterOptions: ClusterOptions;
  /** Nothing is written, and no token is created or extended. */
  readonly dryRun: boolean;
  readonly settings: UserDataSettings;
  /** Files of earlier user-data that the user no longer wants to merge. */
  readonly dropped: readonly string[];
  /** The user-data of the pool is for machines that `nodes replace --group` is waiting for. */
  readonly replacesWorkers: boolean;
  /** The cluster directory cannot be written, so nothing is recorded in it. */
  readonly isReadOnly: boolean;
  /** `iso`: files, and a NoCloud image of them. `stdout`: the caller prints the document. */
  readonly output: 'files' | 'iso' | 'stdout';
  /** The result is printed as JSON or YAML, which can contain several documents. */
  readonly isData: boolean;
  /** An absolute path. With `stdout`, it only gets the file to upload. */
  readonly folder: string;
  /** The user has chosen the folder, with `--out`. */
  readonly isNamed: boolean;
}

/** @throws BootstrapError `usage` if the request does not suit its nodes; `refused` if its folder must not get decrypted keys */
export async function checkRequest({ workspace }: ClusterDirectory, request: UserDataRequest): Promise<void> {
  const { output, folder } = request;
  const { secrets } = request.settings;
  const nodes = [...request.nodes];
  if (secrets.kind === 'fetch') checkUrl(secrets.url, nodes);

  if (output === 'stdout' && !request.isData && nodes.length > 1) {
    throw new BootstrapError('usage', `--out -: only works with one node, not ${nodes.length}`, {
      hint: `add --node ${nodes[0]}, or -o json`,
    });
  }

  if (!storesDecryptedKeys(workspace, request)) return;
  if (request.isNamed) return checkKeyDirectory(workspace, folder);
  if (request.dryRun) return;

  const what = 'the keys of this cluster are encrypted, but user-data would contain them unencrypted';
  const named = `name a directory, which git will ignore: \`--out ${shellQuoted(workspace.show(folder))}\``;
  const pipe = `use a pipe${output === 'iso' ? ' instead of --iso' : ''}: \`--node ${nodes[0]} --out -\``;
  const omit = `leave the keys out with --secrets none${secrets.kind === 'fetch' ? ', without --url' : ''}`;
  throw new BootstrapError('refused', what, { hint: `${named}; or ${pipe}; or ${omit}` });
}

/** NoCloud needs a folder for each node, with `user-data` and `meta-data`. */
export const isNoCloudSeed = ({ output, settings }: UserDataRequest): boolean =>
  output !== 'stdout' && settings.provider === 'nocloud' && settings.format === 'cloud-config';

/** Whether the files give access to the keys in `pki/`. A group of workers gets none of them. */
const storesKeys = ({ output, group, settings }: UserDataRequest): boolean =>
  output !== 'stdout' && !group && settings.secrets.kind !== 'none';

export const storesDecryptedKeys = ({ dir }: ClusterDirectory['workspace'], request: UserDataRequest): boolean =>
  storesKeys(request) && isEncrypted(join(dir, 'pki'));
