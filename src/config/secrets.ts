import { HIDDEN, hideSecrets } from '../util/known-secrets.ts';
import type { Cluster } from './cluster.ts';
import { isNamedLikeSecret, settingWithoutSecrets } from './edit/hide-secrets.ts';
import { maskSecrets, withoutLogin } from './edit/masked.ts';
import { isSecretValue } from './profiles/secret-values.ts';
import type { ValuesSchema } from './profiles/values-schema.ts';
import { asText, at, fromJson, mapValues, type ScalarTree, type Segment, type Tree } from './tree.ts';

/** What is secret in the settings of a cluster, for every output (docs/reference/templates.md#secrets). */

/** Shorter texts, such as `eu` or `80`, are equal by chance. */
export const MIN_COPY_LENGTH = 6;

/** Changes the texts and numbers. `true`, `false` and empty values hide nothing, and conditions depend on them. */
export function mapScalars(
  tree: Tree,
  change: (scalar: ScalarTree, path: readonly Segment[], parent: Tree | undefined) => Tree,
  path: readonly Segment[] = [],
  parent?: Tree,
): Tree {
  if (tree.kind !== 'scalar')
    return mapValues(tree, (item, segment) => mapScalars(item, change, [...path, segment], tree));
  const isEmpty = tree.value === null || tree.value === '' || typeof tree.value === 'boolean';
  return isEmpty ? tree : change(tree, path, parent);
}

/** The path below the `values` of the cluster, a group or a node; undefined for other settings. */
function belowValues(path: readonly Segment[]): readonly Segment[] | undefined {
  const depth = path[0] === 'nodes' || path[0] === 'nodeGroups' ? 2 : 0;
  return path[depth] === 'values' ? path.slice(depth + 1) : undefined;
}

/** Maps whose keys the user chooses. The names of our own fields, such as `credentials`, say nothing about their values. */
const FREE_FORM = ['extraArgs', 'values', 'config', 'manifest', 'patch'];

/** Whether a flag, a variable or a value of a chart is named like a secret. */
function hasSecretName(path: readonly Segment[], parent: Tree | undefined): boolean {
  if (path.at(-1) === 'value') return isNamedLikeSecret(asText(at(parent, ['name'])) ?? '');
  const start = path.findIndex((segment) => FREE_FORM.includes(String(segment)));
  const name = start < 0 ? undefined : path.slice(start + 1).findLast((segment) => typeof segment === 'string');
  return name !== undefined && isNamedLikeSecret(name);
}

/** Whether a setting is one of our own fields with a name, an address or an image, and no template has filled it. */
const isPublicField = ({ origin }: ScalarTree, path: readonly Segment[]): boolean =>
  !(origin.kind === 'profile' && origin.uses) &&
  !path.some((segment) => [...FREE_FORM, 'content', 'value', 'labels', 'annotations'].includes(String(segment)));

/**
 * @param spec need not be valid
 * @returns `values`: those that templates can insert. Both lists lack texts that public fields have too, because no output could do
 * without those. `all` has them
 */
export function findSecrets(spec: Tree, schemas: readonly ValuesSchema[]) {
  const values: ScalarTree[] = [];
  const others: ScalarTree[] = [];
  const publicTexts: string[] = [];
  mapScalars(spec, (scalar, path, parent) => {
    const below = belowValues(path);
    if (below && isSecretValue(below, schemas)) values.push(scalar);
    else if (!below && hasSecretName(path, parent) && !/^(?:true|false)$/.test(scalar.source)) others.push(scalar);
    else if (scalar.origin.kind !== 'default' && isPublicField(scalar, path)) publicTexts.push(String(scalar.value));
    return scalar;
  });

  const all = [...values, ...others];
  const known = all.length ? withoutLogin(publicTexts.join(' ')) : '';
  const isSearched = ({ value }: ScalarTree) => !known.includes(String(value));
  return { all, values: values.filter(isSearched), others: others.filter(isSearched) };
}

/** A number as templates insert it, and as the user has written it: `7` and `007`. */
export const textsOf = ({ value, source }: ScalarTree): readonly string[] =>
  typeof value === 'string' ? [value] : [String(value), source];

export const schemasOf = (
  profiles: readonly { readonly schema?: ValuesSchema | undefined }[],
): readonly ValuesSchema[] => profiles.flatMap(({ schema }) => schema ?? []);

/** Replaces the secrets in settings, or in the manifest of a pod, by `[secret]`. */
export function withHiddenSecrets(tree: Tree, { layers }: Pick<Cluster, 'layers'>): Tree {
  const { all, values } = findSecrets(tree, schemasOf(layers));
  const paths = new Set(all.map(({ path }) => path));
  const copies = new Set(values.map(({ value }) => String(value)).filter(({ length }) => length >= MIN_COPY_LENGTH));

  return mapScalars(maskSecrets(tree), (scalar, path) => {
    const text = String(scalar.value);
    const isSecret = paths.has(scalar.path) || (belowValues(path) && copies.has(text));
    const isFreeForm = path.some((segment) => [...FREE_FORM, 'content', 'containers'].includes(String(segment)));
    const shown = isSecret ? HIDDEN : hideSecrets(settingWithoutSecrets(text), isFreeForm ? 'asValues' : 'everywhere');
    return shown === text ? scalar : fromJson(shown, scalar.path, scalar.origin);
  });
}

/** The parts of a secret file that a message or a log could quote: tokens, passwords and the lines of keys. */
export function secretsInFile(content: Buffer): readonly string[] {
  const text = content.toString().replace(/-----BEGIN CERTIFICATE-----[^-]*/g, '');
  if (/^\S{1,200}\s*$/.test(text)) return [text.trim()];
  const looksRandom = (word: string) => /\d/.test(word) && /[a-z]/i.test(word);
  return (text.match(/[A-Za-z\d+]{12,}/g) ?? []).filter(looksRandom).slice(0, 500);
}
