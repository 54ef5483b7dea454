import { allNodes, bucketUrl, type Cluster } from '../../../config/cluster.ts';
import type { MergedFile, StatedUserData } from '../../../config/sections/user-data.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import type { Compress, Format } from '../formats/encode.ts';
import { type Own, readOwn } from '../merge/merge.ts';
import type { Distribution, ProviderName } from '../providers.ts';
import type { UserDataSettings } from '../user-data.ts';

/** Combines `spec.userData` with the options of the command, and rejects combinations that cannot work. */

/** What one run sets instead of `spec.userData`, or in addition to it. The names are those of the options of `user-data`. */
export interface UserDataChoices {
  readonly provider?: ProviderName | undefined;
  readonly format?: Format | undefined;
  readonly distribution?: Distribution | undefined;
  readonly secrets?: 'inline' | 'none' | 'fetch' | undefined;
  readonly url?: string | undefined;
  readonly compress?: Compress | undefined;
  readonly readable?: boolean | undefined;
  readonly packed?: boolean | undefined;
  readonly allowMetadata?: boolean | undefined;
  /** The name of a pool. */
  readonly workers?: string | undefined;
}

/**
 * The settings for the user-data of these nodes: those of the cluster file, unless the run overrides them.
 * @param own the files of `--merge`, which replace those of the cluster file
 * @throws BootstrapError `usage` if the settings cannot be used together, or differ between the nodes
 */
export function userDataSettings(
  cluster: Cluster,
  nodes: ReadonlySet<string>,
  choices: UserDataChoices = {},
  own?: readonly Own[],
): UserDataSettings {
  const stated = statedFor(cluster, nodes);
  const settings: UserDataSettings = {
    isGroup: choices.workers !== undefined,
    allowsMetadata: choices.allowMetadata,
    format: choices.format ?? (stated.format as Format | undefined) ?? 'cloud-config',
    provider: choices.provider ?? (stated.provider as ProviderName | undefined) ?? 'none',
    distribution: choices.distribution ?? (stated.distribution as Distribution | undefined),
    compress: choices.compress ?? 'auto',
    secrets: secretsOf(choices, stated),
    own: own ?? stated.merge.map(readMerged),
    layout: (['readable', 'packed'] as const).find((name) => choices[name]),
  };

  const { format, provider, layout, isGroup } = settings;
  if (own?.length) requireCloudConfig('--merge', settings);
  if (settings.own.length) requireCloudConfig('spec.userData.merge', settings, "add --set 'spec.userData.merge=[]'");
  if (layout) requireCloudConfig(`--${layout}`, settings);
  if (format === 'tar' && provider !== 'none')
    rejectOptions(
      `--provider ${provider} cannot be used with --format tar`,
      choices.provider ? 'remove one of them' : 'add --provider none',
    );
  if (isGroup && provider === 'nocloud')
    rejectOptions('--provider nocloud needs a file for each machine', 'use --provider none, and your own meta-data');
  return settings;
}

/** @throws BootstrapError if the file is missing, is invalid, or was not decrypted */
function readMerged({ name, content, errors }: MergedFile): Own {
  if (content) return readOwn(name, content);
  if (errors.length) throw new BootstrapError('cluster-file', `${name} cannot be merged`, { diagnostics: errors });
  throw new BootstrapError('refused', `${name} is encrypted, and user-data needs its content`, {
    hint: 'set BOOTSTRAP_AGE_IDENTITY to an identity that decrypts it',
  });
}

/**
 * The settings that the cluster file has for the user-data of the chosen nodes: spec.userData, or those of their node group.
 * @throws BootstrapError `usage` if they differ between these nodes
 */
function statedFor(cluster: Cluster, chosen: ReadonlySet<string>): StatedUserData {
  const { common, groups } = cluster.userData;
  const nodes = allNodes(cluster).filter(({ name }) => chosen.has(name));
  const nodesBySettings = Map.groupBy(nodes, ({ group = '' }) => groups.get(group) ?? common);
  const [stated = common, other] = nodesBySettings.keys();
  if (!other) return stated;

  const ofGroup = stated === common ? other : stated;
  const members = nodesBySettings.get(ofGroup) ?? [];
  const names = members.map(({ name }) => name);
  return rejectOptions(
    `spec.nodeGroups.${members[0]?.group}.userData gives ${listed(names)} other settings than the remaining nodes`,
    `generate their user-data separately, with --node ${names.join(',')}; then select the others`,
  );
}

const statedSecrets = ({ secrets, s3, url }: StatedUserData) =>
  (secrets as UserDataChoices['secrets']) ?? (s3 || url ? 'fetch' : 'inline');

function secretsOf(choices: UserDataChoices, stated: StatedUserData): UserDataSettings['secrets'] {
  const isPool = choices.workers !== undefined;
  // the user-data of a pool has no keys, and must outlast any URL
  const kind = choices.secrets ?? (isPool ? 'inline' : statedSecrets(stated));
  const url = choices.url ?? stated.url;

  if (kind === 'fetch' && url === undefined && !stated.s3)
    rejectOptions(
      '--secrets fetch needs --url',
      'add --url https://…/, the address to which you will upload the encrypted files; or set spec.userData.s3',
    );
  if (kind !== 'fetch' && choices.url !== undefined)
    rejectOptions(`--url cannot be used with --secrets ${kind}`, 'add --secrets fetch, or remove --url');
  if (isPool && kind !== 'inline')
    rejectOptions(
      `--workers cannot be used with --secrets ${kind}`,
      'remove --secrets: all machines need the same token and files, and no `apply` follows',
    );

  if (kind !== 'fetch') return { kind };
  if (url === undefined && stated.s3) return { kind, url: `${bucketUrl(stated.s3)}/`, bucket: stated.s3 };
  return { kind, url: url ?? '' };
}

export function requireCloudConfig(option: string, { format }: UserDataSettings, hint = 'remove one of them'): void {
  if (format !== 'cloud-config') rejectOptions(`${option} only works with --format cloud-config, not ${format}`, hint);
}

export function rejectOptions(message: string, hint: string): never {
  throw new BootstrapError('usage', message, { hint });
}
