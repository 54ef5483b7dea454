import type { Cluster } from '../config/cluster.ts';
import { textsOf } from '../config/secrets.ts';
import type { NodeFile } from '../node-files/node-files.ts';
import { WHOLE_FILE } from '../node-files/secret-files.ts';
import type { Json } from '../util/json.ts';
import { countMatches, type SecretScope, secretPatterns } from '../util/known-secrets.ts';
import { sha256 } from '../util/sha256.ts';

/** Finds the secret `values` of a cluster in what is rendered. Templates only quote a value, so its text can be searched for. */

const patterns = new WeakMap<Cluster['secrets'], ReturnType<typeof secretPatterns>>();

function patternOf({ secrets }: Cluster, scope: SecretScope): RegExp {
  const known = patterns.get(secrets) ?? secretPatterns(secrets.flatMap(textsOf));
  patterns.set(secrets, known);
  return known[scope];
}

const countIn = (cluster: Cluster, content: Buffer | string, scope: SecretScope): number =>
  cluster.secrets.length ? countMatches(content.toString(), patternOf(cluster, scope)) : 0;

export const hasSecretValue = (cluster: Cluster, data: Json): boolean =>
  cluster.secrets.length > 0 && countIn(cluster, JSON.stringify(data), 'asValues') > 0;

/** For a file of `files` or `staticPods`. */
export function markUserFile<T extends Pick<NodeFile, 'content' | 'sensitive'>>(
  cluster: Cluster,
  file: T,
): T & Pick<NodeFile, 'secrets' | 'isOfUser'> {
  const secrets = file.sensitive ? WHOLE_FILE : countIn(cluster, file.content, 'asValues');
  return secrets ? { ...file, secrets, isOfUser: true } : file;
}

/** For all other files. They have words such as `kube-system` whether or not a secret is the same. */
export function markSecrets(cluster: Cluster, file: NodeFile): NodeFile {
  const secrets = file.sensitive || file.isOfUser ? 0 : countIn(cluster, file.content, 'everywhere');
  return secrets ? { ...file, secrets } : file;
}

/** For texts that are stored to notice changes: each secret is replaced by a word that changes with it. */
export const withSecretDigests = (cluster: Cluster, text: string): string =>
  cluster.secrets.length
    ? text.replace(patternOf(cluster, 'everywhere'), (secret) => `secret-${sha256(cluster.name + secret).slice(0, 4)}`)
    : text;
