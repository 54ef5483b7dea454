import type { Json } from '../util/json.ts';
import { HIDDEN, hideSecrets } from '../util/known-secrets.ts';
import type { Cluster } from './cluster.ts';
import { settingWithoutSecrets } from './edit/hide-secrets.ts';
import { maskSecrets, withoutLogin } from './edit/masked.ts';
import { isSecretValue } from './profiles/secret-values.ts';
import type { ValuesSchema } from './profiles/values-schema.ts';
import { looksRandom } from './secrecy/formats.ts';
import { isHidden, isSecret, type Setting, secretsInText, type Variable } from './secrecy/secrecy.ts';
import { asText, at, fromJson, mapValues, type ScalarTree, type Segment, type Tree } from './tree.ts';

/** Finds the secrets in the settings of a cluster. `secrecy/` decides about each. */

/**
 * A text that equals a secret counts as a copy of it only from this length on. Shorter ones, such as `eu`, can be equal by
 * chance.
 */
export const MIN_COPY_LENGTH = 6;

/**
 * Applies `change` to the texts and numbers of a tree. Booleans and empty values are skipped: they cannot contain a secret, and
 * the conditions of templates depend on them.
 */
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

/**
 * Describes a value for `secrecy.ts`: as an environment variable, as the argument of the preceding flag in a command, or as an
 * entry of a free-form map. Undefined for all other values, which belong to fields of bootstrap's own schema.
 */
function subjectOf(
  scalar: ScalarTree,
  path: readonly Segment[],
  parent: Tree | undefined,
): Setting | Variable | undefined {
  const value = String(scalar.value);
  const variable = path.at(-1) === 'value' ? asText(at(parent, ['name'])) : undefined;
  if (variable !== undefined) return { kind: 'variable', name: variable, value, isForApi: true };

  const index = path.at(-1);
  const flag =
    typeof index === 'number' && index > 0
      ? /^--([\w-]+)$/.exec(asText(at(parent, [index - 1])) ?? '')?.[1]
      : undefined;
  if (flag && !value.startsWith('--')) return { kind: 'setting', name: flag, value, isForApi: true };

  const start = path.findIndex((segment) => FREE_FORM.includes(String(segment)));
  const outer = start < 0 ? [] : path.slice(start + 1).filter((segment) => typeof segment === 'string');
  const name = outer.pop();
  return name === undefined ? undefined : { kind: 'setting', name, value, outer, isForApi: true };
}

/** Whether a setting is one of our own fields with a name, an address or an image, and no template has filled it. */
const isPublicField = ({ origin }: ScalarTree, path: readonly Segment[]): boolean =>
  !(origin.kind === 'profile' && origin.uses) &&
  !path.some((segment) => [...FREE_FORM, 'content', 'value', 'labels', 'annotations'].includes(String(segment)));

/**
 * Finds the secrets in a spec, which need not be valid. Returns:
 * - `values`: the secret template values.
 * - `others`: the texts of all other secrets.
 * - `hidden`: the settings whose values must not be shown.
 * The first two are searched for in all output. So they leave out a text that a public field contains too, such as a node's name:
 * hiding it everywhere would make the output useless.
 * @param spec need not be valid
 * @returns `values`: those that templates can insert. `others`: the texts of other secrets. Both lack texts that public fields
 * have too, because no output could do without those. `hidden`: the settings that are not shown
 */
export function findSecrets(spec: Tree, schemas: readonly ValuesSchema[]) {
  const values: ScalarTree[] = [];
  const others: string[] = [];
  const hidden: ScalarTree[] = [];
  const publicTexts: string[] = [];
  mapScalars(spec, (scalar, path, parent) => {
    const below = belowValues(path);
    if (below && isSecretValue(below, scalar, schemas)) values.push(scalar);
    if (below || scalar.origin.kind === 'default') return scalar;

    const subject = subjectOf(scalar, path, parent);
    if (subject && isHidden(subject)) hidden.push(scalar);
    else if (isPublicField(scalar, path)) publicTexts.push(String(scalar.value));
    // the contents of files are searched separately, after they have been read (`load.ts`)
    if (path.at(-1) !== 'content') others.push(...secretTextsOf(scalar, subject));
    return scalar;
  });

  const known = values.length + others.length ? settingWithoutSecrets(publicTexts.map(withoutLogin).join('\n')) : '';
  const isNotPublic = (text: unknown) => !known.includes(String(text));
  return {
    values: values.filter(({ value }) => isNotPublic(value)),
    others: others.filter(isNotPublic),
    hidden: [...values, ...hidden],
  };
}

/** A command, a URL or an argument has its secret in a part of the text. */
function secretTextsOf(scalar: ScalarTree, subject: Setting | Variable | undefined): readonly string[] {
  const parts = secretsInText(String(scalar.value), true);
  return !parts.length && subject && isSecret(subject) ? textsOf(scalar) : parts;
}

/** The texts of an encrypted patch that must not appear in what is rendered with it. */
export function secretsInPatch(patch: Json): readonly ScalarTree[] {
  const found: ScalarTree[] = [];
  mapScalars(fromJson(patch, '', { kind: 'default', rule: '' }), (scalar, path, parent) => {
    const subject = subjectOf(scalar, ['patch', ...path], parent);
    const text = String(scalar.value);
    const isRandom = path.at(-1) !== 'image' && looksRandom(text);
    if (isRandom || (subject && isHidden(subject)) || secretsInText(text).length) found.push(scalar);
    return scalar;
  });
  return found;
}

/** A number as templates insert it, and as the user has written it: `7` and `007`. */
export const textsOf = ({ value, source }: ScalarTree): readonly string[] =>
  typeof value === 'string' ? [value] : [String(value), source];

export const schemasOf = (
  profiles: readonly { readonly schema?: ValuesSchema | undefined }[],
): readonly ValuesSchema[] => profiles.flatMap(({ schema }) => schema ?? []);

/** Replaces the secrets in settings, or in the manifest of a pod, by `[secret]`. */
export function withHiddenSecrets(tree: Tree, { layers }: Pick<Cluster, 'layers'>): Tree {
  const { hidden, values } = findSecrets(tree, schemasOf(layers));
  const paths = new Set(hidden.map(({ path }) => path));
  const copies = new Set(values.map(({ value }) => String(value)).filter(({ length }) => length >= MIN_COPY_LENGTH));

  return mapScalars(maskSecrets(tree), (scalar, path) => {
    const text = String(scalar.value);
    const isEntirelySecret = paths.has(scalar.path) || (belowValues(path) && copies.has(text));
    const isFreeForm = path.some((segment) => [...FREE_FORM, 'content', 'containers'].includes(String(segment)));
    const shown = isEntirelySecret
      ? HIDDEN
      : hideSecrets(settingWithoutSecrets(text), isFreeForm ? 'asValues' : 'everywhere');
    return shown === text ? scalar : fromJson(shown, scalar.path, scalar.origin);
  });
}

/** The parts of a secret file that a message or a log could quote: tokens, passwords and the lines of keys. */
export function secretsInFile(content: Buffer): readonly string[] {
  const text = content.toString().replace(/-----BEGIN CERTIFICATE-----[^-]*/g, '');
  if (/^\S{1,200}\s*$/.test(text)) return [text.trim()];
  const words = (text.match(/[A-Za-z\d+]{12,}/g) ?? []).filter(looksRandom);
  return [...secretsInText(text), ...words].slice(0, 500);
}
