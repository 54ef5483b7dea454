import { allNodes, type Cluster } from '../config/cluster.ts';
import { isSecret, secretsInText } from '../config/secrecy/secrecy.ts';
import { findSecrets, schemasOf, textsOf } from '../config/secrets.ts';
import type { NodeFile } from '../node-files/node-files.ts';
import { OPEN_MODE, PRIVATE_MODE, WHOLE_FILE } from '../node-files/secret-files.ts';
import { type JsonMap, jsonText } from '../util/json.ts';
import { type SecretScope, SecretSearch } from '../util/secret-search.ts';
import { sha256 } from '../util/sha256.ts';

/**
 * Finds the user's secrets in rendered files, and marks those files. There are two kinds. A "secret value" is an entry of
 * `cluster.secrets`: templates only quote it, so its text can be searched for. A "secret setting" is a flag, variable or URL
 * that is recognized by its name or form, as in any other file.
 */

const searches = new WeakMap<Cluster['secrets'], SecretSearch>();

const searchOf = ({ secrets }: Cluster): SecretSearch =>
  searches.getOrInsertComputed(secrets, () => new SecretSearch(secrets.flatMap(textsOf)));

const countIn = (cluster: Cluster, content: Buffer | string, scope: SecretScope): number =>
  cluster.secrets.length ? searchOf(cluster).count(content.toString(), scope) : 0;

const withSettings = new WeakMap<Cluster['spec'], boolean>();

/** Whether the settings have secrets other than `values`. Most have none, and then no generated file is examined. */
const hasSecretSettings = (cluster: Cluster): boolean =>
  withSettings.getOrInsertComputed(cluster.spec, () => {
    const { hidden, others } = findSecrets(cluster.spec, schemasOf(cluster.layers));
    const hasPatches = allNodes(cluster).some(({ patches }) => patches.length);
    return hidden.length + others.length > 0 || hasPatches || cluster.sources.some((source) => source.isSecret);
  });

/** Whether a text that is meant for the API has a secret value. */
export const quotesSecretValue = (cluster: Cluster, text: string): boolean => countIn(cluster, text, 'everywhere') > 0;

/** Whether the manifest of one of the user's pods contains a secret value or a secret setting. */
export function podHasSecret(cluster: Cluster, manifest: JsonMap): boolean {
  return countIn(cluster, jsonText(manifest), 'asValues') > 0 || isSecret({ kind: 'object', data: manifest });
}

/**
 * Marks a file of `spec.files` or `spec.staticPods` that contains secrets.
 * @param hasSecret the caller has found a secret in it, so it is marked even if it contains no secret value
 */
export function markUserFile<T extends Pick<NodeFile, 'content' | 'sensitive'>>(
  cluster: Cluster,
  file: T,
  hasSecret: boolean,
): T & Pick<NodeFile, 'secrets' | 'isOfUser'> {
  const secrets = file.sensitive ? WHOLE_FILE : countIn(cluster, file.content, 'asValues');
  if (secrets) return { ...file, secrets, isOfUser: true };
  return hasSecret ? { ...file, isOfUser: true } : file;
}

/**
 * Marks a generated file that contains secrets, and makes it private. Only distinctive secret values are searched for
 * (`everywhere`): such a file contains words like `kube-system` anyway, even if a secret happens to be the same word.
 */
export function markSecrets(cluster: Cluster, file: NodeFile): NodeFile {
  if (file.sensitive || file.isOfUser) return file;

  const secrets = countIn(cluster, file.content, 'everywhere');
  const hasSecretSetting = hasSecretSettings(cluster) && secretsInText(file.content.toString(), true).length > 0;
  if (!secrets && !hasSecretSetting) return file;

  const marked: NodeFile = { ...file, ...(secrets && { secrets }), ...(hasSecretSetting && { hasSecretSetting }) };
  // HAProxy does not run as root, so it could not read a private file
  return file.path.endsWith('/haproxy.cfg') ? marked : withPrivateMode(marked);
}

export const withPrivateMode = <T extends Pick<NodeFile, 'mode'>>(file: T): T =>
  file.mode === OPEN_MODE ? { ...file, mode: PRIVATE_MODE, hasAutomaticMode: true } : file;

/** For texts that are stored to notice changes: each secret is replaced by a word that changes with it. */
export function withSecretDigests(cluster: Cluster, text: string): string {
  const digestOf = (secret: string) => `secret-${sha256(cluster.name + secret).slice(0, 4)}`;
  const withoutValues = cluster.secrets.length ? searchOf(cluster).replace(text, 'everywhere', digestOf) : text;
  if (!hasSecretSettings(cluster)) return withoutValues;

  // the filter skips the digests that were inserted above
  const settings = secretsInText(withoutValues, true).filter((secret) => !/^secret-[\da-f]{4}$/.test(secret));
  return settings.length ? new SecretSearch(settings).replace(withoutValues, 'asValues', digestOf) : withoutValues;
}
