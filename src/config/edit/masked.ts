import type { Located } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import { HIDDEN, HIDDEN_OTHER } from '../../util/known-secrets.ts';
import { quote } from '../../util/text.ts';
import { readYaml } from '../read/read-yaml.ts';
import { statedSensitive } from '../read/secret-contents.ts';
import { GO_RUNTIME, mayNameSecret } from '../secrecy/names.ts';
import { isHidden, isSecret } from '../secrecy/secrecy.ts';
import { asText, at, fromJson, type MapTree, mapValues, type ScalarTree, type Tree, toJson } from '../tree.ts';

/** Hides secrets in values of the cluster file and in manifests before a message or a diff shows them. */

/** Whether an entry of `files` has secret content in the cluster file itself. */
function hasSecretContent(file: Tree): boolean {
  const [path = '', content = ''] = ['path', 'content'].map((field) => asText(at(file, [field])));
  return isSecret({ kind: 'file', path, content, sensitive: statedSensitive(file) });
}

/** Whether this is the value of an environment variable, in the cluster file or a manifest: it can be a password. */
export function isEnvValue({ path }: Pick<Located, 'path'>): boolean {
  return /(?:^|\.)(?:env|extraEnvs(?:\.append|\.replace)?)\[\d+\]\.value$/.test(path);
}

/** Whether messages must not quote this value. Includes places where users put secrets by mistake, such as `NAME=value` in `env`. */
export function mayBeSecret(value: Pick<Located, 'path'>): boolean {
  return isEnvValue(value) || SECRET_PLACE.test(value.path);
}

const SECRET_PLACE =
  /(?:\.(?:env|extraEnvs|content|credentials|values)(?:\[\d+\])?|^spec\.registries(?:\["[^"]*"\]|\.[\w-]+)?)$/;

/** Hides the password in `user:password@host` and in URLs, but not the tag in `image:tag@sha256:…`. */
export function withoutLogin(text: string): string {
  return text.replace(/(?<=(?:^|\/\/|["' ])[^\s:/@"']{1,100}:)(?!\/\/)\S{1,500}(?=@(?!sha\d))/g, HIDDEN);
}

/** Formats a value for messages, without possible secrets. */
export function show(value: Tree | undefined): string {
  if (!value || (value.kind === 'scalar' && value.value === null)) return 'empty';
  if (value.kind !== 'scalar') return `a ${value.kind}`;
  if (mayBeSecret(value)) return `a ${typeof value.value === 'string' ? 'text' : typeof value.value}`;
  return typeof value.value === 'string' ? quote(withoutLogin(value.value)) : value.source.slice(0, 80);
}

/**
 * Like `show`, for a part of `spec.values`. It is hidden if it is marked as secret, or its name suggests a secret. `show` decides
 * by the path, so the value gets one that is always hidden (`spec.values`), or never ('').
 */
export function showValue(value: Tree, isMarked: boolean): string {
  return show(isMarked || mayNameSecret(value.path) ? { ...value, path: 'spec.values' } : { ...value, path: '' });
}

/** Replaces secrets by `[secret]`. */
export function maskSecrets(tree: Tree): Tree {
  const secrets = new Set([...secretsIn(tree)].map(({ scalar }) => scalar));
  const mask = (value: Tree): Tree =>
    value.kind === 'scalar' && secrets.has(value) ? fromJson(HIDDEN, value.path, value.origin) : mapValues(value, mask);
  return mask(tree);
}

/** Replaces secrets in plain data, such as a Pod. */
export function maskedJson(value: Json): Json {
  return toJson(maskSecrets(fromJson(value, '', { kind: 'default', rule: '' })));
}

/**
 * Hides secrets in two texts that will be compared, so that only the fact of a difference is visible. Undefined if a text that
 * may contain secrets cannot be parsed.
 */
export function maskedTexts(before: string, after: string): readonly [string, string] | undefined {
  const old = secretsOf(before);
  const now = secretsOf(after);
  if (!old || !now) return undefined;

  const oldValues = new Map(old.map(({ where, scalar }) => [where, scalar.source]));
  const hasChanged = ({ where, scalar }: Secret) => oldValues.has(where) && oldValues.get(where) !== scalar.source;
  return [
    withPlaceholders(before, old, () => HIDDEN),
    withPlaceholders(after, now, (each) => (hasChanged(each) ? HIDDEN_OTHER : HIDDEN)),
  ];
}

interface Secret {
  readonly scalar: ScalarTree;
  /** Path of keys and item names instead of indexes: a moved variable is still matched. */
  readonly where: string;
}

/** @param isEnv the tree is inserted among environment variables by a JSON patch */
function* secretsIn(tree: Tree, where = '', isEnv = false): Generator<Secret> {
  if (tree.kind === 'scalar') {
    const isVariable = isEnvValue(tree) || (isEnv && tree.path.endsWith('.value'));
    if (isVariable && tree.value !== null) yield { scalar: tree, where };
  } else if (tree.kind === 'list') {
    for (const [i, item] of tree.items.entries())
      yield* secretsIn(item, `${where}/${asText(at(item, ['name'])) ?? i}`, isEnv);
  } else {
    yield* secretsInMap(tree, where, isEnv);
  }
}

/** Besides variables, the `content` of a secret file counts. Variables of the Go runtime, such as GOGC, are never secret. */
function* secretsInMap(tree: MapTree, where: string, isEnv: boolean): Generator<Secret> {
  // an operation of a JSON patch, such as `{op: add, path: /spec/containers/0/env/-, value: …}`
  const isEnvPatch = /\/env(?:\/|$)/.test(asText(at(tree, ['path'])) ?? '');
  for (const [key, value] of tree.entries) {
    const below = `${where}/${key}`;
    if (key === 'value' && GO_RUNTIME.test(asText(at(tree, ['name'])) ?? '')) continue;
    if (key === 'content' && value.kind === 'scalar' && hasSecretContent(tree)) yield { scalar: value, where: below };
    else yield* secretsIn(value, below, isEnv || (isEnvPatch && key === 'value'));
  }
}

/** A quick check for possible secrets, because parsing takes much longer. */
const SUSPICIOUS = /\b(?:env|extraEnvs|sensitive)\b|PRIVATE KEY|\bcontent:/;

/** The secrets in a YAML text; undefined if it may have some, but cannot be parsed. */
function secretsOf(text: string): readonly Secret[] | undefined {
  if (!SUSPICIOUS.test(text)) return [];
  const { documents, diagnostics } = readYaml({ file: '', text });
  if (diagnostics.length) return undefined;

  const variableOf = ({ where }: Secret) => /\/(\w+)\/value$/.exec(where)?.[1] ?? '';
  const all = documents.flatMap((document) => [...secretsIn(document)]);
  return all.filter((secret) => isHidden({ kind: 'variable', name: variableOf(secret), value: secret.scalar.source }));
}

/** Replaces each secret in the text by its placeholder. */
function withPlaceholders(text: string, secrets: readonly Secret[], placeholderOf: (secret: Secret) => string): string {
  const replacements = secrets.flatMap((secret) => {
    if (!secret.scalar.range) return [];
    const [start, end] = secret.scalar.range;
    return { placeholder: placeholderOf(secret), start, end };
  });

  let shown = '';
  let from = 0;
  for (const { placeholder, start, end } of replacements.sort((a, b) => a.start - b.start)) {
    // a value repeated by an alias is in the text only once
    if (start < from) continue;

    const lineBreak = text[end - 1] === '\n' ? '\n' : '';
    shown += text.slice(from, start) + placeholder + lineBreak;
    from = end;
  }
  return shown + text.slice(from);
}
