import { join } from 'node:path';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import { isEncrypted } from '../../pki/age/keys.ts';
import { checkUrl } from '../../publish/user-data/seal.ts';
import type { UserDataSettings } from '../../publish/user-data/user-data.ts';
import { BootstrapError } from '../../util/errors.ts';

export interface UserDataRequest {
  /** Names of nodes. A group of workers is rendered as one node with the name of the group. */
  readonly nodes: ReadonlySet<string>;
  readonly group: string | undefined;
  /** `--set` or `--profile` changes the cluster file for this run. */
  readonly hasOverrides: boolean;
  readonly settings: UserDataSettings;
  /** `iso`: files, and a NoCloud image of them. `stdout`: the caller prints the document. */
  readonly output: 'files' | 'iso' | 'stdout';
  /** The result is printed as JSON or YAML, which can contain several documents. */
  readonly isData: boolean;
  /** An absolute path. With `stdout`, it only gets the file to upload. */
  readonly folder: string;
}

/** @throws BootstrapError `usage` if the request does not suit its nodes; `refused` if it would store encrypted keys unencrypted */
export function checkRequest({ space }: ClusterDirectory, request: UserDataRequest): void {
  const { group, output } = request;
  const { secrets } = request.settings;
  const nodes = [...request.nodes];
  if (secrets.kind === 'fetch') checkUrl(secrets.url, nodes);

  if (output === 'stdout' && !request.isData && nodes.length > 1) {
    throw new BootstrapError('usage', `--out -: only works with one node, not ${nodes.length}`, {
      hint: `add --node ${nodes[0]}, or -o json`,
    });
  }

  const storesKeys = output !== 'stdout' && !group && secrets.kind !== 'none';
  if (storesKeys && isEncrypted(join(space.dir, 'pki'))) {
    const what = 'the keys of this cluster are encrypted, but user-data would contain them unencrypted';
    const pipe = `use a pipe${output === 'iso' ? ' instead of --iso' : ''}: \`--node ${nodes[0]} --out -\``;
    const omit = `leave the keys out with --secrets none${secrets.kind === 'fetch' ? ', without --url' : ''}`;
    throw new BootstrapError('refused', what, { hint: `${pipe}; or ${omit}` });
  }
}
