import { type Diagnostic, errorAt } from '../../util/errors.ts';
import type { S3Settings } from '../cluster.ts';
import { asList, asText, at, entriesOf, type MapTree, mergeTrees, type Tree } from '../tree.ts';

/** `spec.userData`, and the same field of each group. */

export interface MergedFile {
  /** As in the cluster file. */
  readonly name: string;
  /** Undefined if it cannot be read, or is encrypted and was not decrypted. */
  readonly content: Buffer | undefined;
  /** Why it cannot be read. Only the commands that need the file report them. */
  readonly errors: readonly Diagnostic[];
}

export type UploadBucket = Omit<S3Settings, 'recipients'>;

/** What the cluster file states about the user-data of some machines. The schema has checked the texts. */
export interface StatedUserData {
  readonly provider: string | undefined;
  readonly format: string | undefined;
  readonly distribution: string | undefined;
  readonly merge: readonly MergedFile[];
  readonly secrets: string | undefined;
  readonly url: string | undefined;
  readonly s3: UploadBucket | undefined;
}

export interface ClusterUserData {
  readonly common: StatedUserData;
  /** The groups that have their own `userData`, merged into the common settings. */
  readonly groups: ReadonlyMap<string, StatedUserData>;
}

function groupSettings(spec: Tree): readonly (readonly [string, Tree | undefined])[] {
  const groups = entriesOf(at(spec, ['nodeGroups'])).filter(([, group]) => at(group, ['userData']));
  return groups.map(([name, group]) => [name, mergeTrees(at(spec, ['userData']), at(group, ['userData']))]);
}

/** The entries of all `merge` lists. */
export function mergeFields(spec: Tree): readonly Tree[] {
  const owners = [spec, ...entriesOf(at(spec, ['nodeGroups'])).map(([, group]) => group)];
  return owners.flatMap((owner) => asList(at(owner, ['userData', 'merge'])));
}

export function buildUserData(
  spec: Tree,
  merged: readonly MergedFile[],
  s3: UploadBucket | undefined,
): ClusterUserData {
  const build = (tree: Tree | undefined): StatedUserData => {
    const text = (field: string) => asText(at(tree, [field]));
    const names = asList(at(tree, ['merge'])).map((entry) => asText(entry) ?? '');
    return {
      provider: text('provider'),
      format: text('format'),
      distribution: text('distribution'),
      merge: names.flatMap((name) => merged.find((file) => file.name === name) ?? []),
      secrets: text('secrets'),
      url: text('url'),
      s3,
    };
  };

  const groups = new Map(groupSettings(spec).map(([name, tree]) => [name, build(tree)]));
  return { common: build(at(spec, ['userData'])), groups };
}

export function* checkUserData(spec: MapTree): Generator<Diagnostic> {
  const common = at(spec, ['userData']);
  for (const tree of [common, ...groupSettings(spec).map(([, merged]) => merged)]) yield* checkFormat(tree);

  const [secrets, url, s3] = ['secrets', 'url', 's3'].map((field) => at(common, [field]));
  if (url && s3) yield errorAt(url, 'cannot be used with spec.userData.s3', 'remove one of them');
  if (secrets && asText(secrets) === 'fetch' && !url && !s3)
    yield errorAt(secrets, '"fetch" needs a place for the encrypted files', 'add spec.userData.s3, or url');
}

function* checkFormat(tree: Tree | undefined): Generator<Diagnostic> {
  const [merge, provider] = [at(tree, ['merge']), at(tree, ['provider'])];
  const format = asText(at(tree, ['format'])) ?? 'cloud-config';
  if (merge && asList(merge).length && format !== 'cloud-config')
    yield errorAt(merge, `only works with the format cloud-config, not ${format}`, 'set `merge: []` with that format');
  if (provider && asText(provider) !== 'none' && format === 'tar')
    yield errorAt(provider, 'cannot be used with the format tar', 'set `provider: none` with that format');
}
