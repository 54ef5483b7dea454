import { isIPv4, isIPv6 } from 'node:net';
import type { Options, ValidateFunction } from 'ajv';
import { BootstrapError, type Diagnostic, errorAt, errorText, placedError, warningAt } from '../../util/errors.ts';
import { didYouMean, quote } from '../../util/text.ts';
import { segmentsOf } from '../schema/validate-document.ts';
import { asText, child, entriesOf, itemsOf, locate, mapValues, type Tree, toJson } from '../tree.ts';
import { Ajv, Ajv2020 } from './ajv-library.ts';
import type { ValuesSchema } from './values-schema.ts';

/** Compiles the `values.schema.json` of a profile with ajv, for `check-values.ts`. */

export interface CompiledSchema {
  readonly validate: ValidateFunction;
  /** The pattern that is being tested, for the error after a timeout. */
  readonly running: { pattern: string | undefined };
  readonly warnings: readonly Diagnostic[];
}

const FORMATS = {
  ipv4: isIPv4,
  ipv6: isIPv6,
  hostname: (text: string) => text.split('.').every((label) => /^(?!-)[a-z\d-]{1,63}(?<!-)$/i.test(label)),
  email: (text: string) => /^[^\s@]+@[^\s@]+$/.test(text),
  uri: (text: string) => URL.canParse(text) && !/\s/.test(text),
};

const COMMON_OPTIONS: Options = { strictTypes: false, strictTuples: false, inlineRefs: false, ownProperties: true };

/** One checker of schemas for each draft of JSON Schema. They are kept, because their meta-schemas are slow to compile. */
const metaCheckers = new Map<unknown, Ajv>();

/** The clusters of a fleet share their schemas. */
const cache = new Map<string, CompiledSchema>();

/**
 * Compiles a schema.
 * @param allErrors false: checking stops at the first error
 * @throws BootstrapError if it is not a valid JSON Schema
 */
export function compileSchema(schema: ValuesSchema, allErrors: boolean): CompiledSchema {
  const key = [allErrors, schema.file, schema.text].join('\0');
  const compiled = cache.get(key) ?? compile(schema, allErrors);
  cache.set(key, compiled);
  return compiled;
}

function compile({ root, file }: ValuesSchema, allErrors: boolean): CompiledSchema {
  const Draft = /draft-0\d/.test(asText(child(root, '$schema')) ?? '') ? Ajv : Ajv2020;
  // a copy with prototypes, which ajv needs to compare maps
  const json = structuredClone(toJson(withoutIds(root))) as object;

  const checker = metaCheckers.get(Draft) ?? new Draft({ ...COMMON_OPTIONS, code: { optimize: false } });
  metaCheckers.set(Draft, checker);
  const [problem] = checker.validateSchema(json) ? [] : (checker.errors ?? []);
  if (problem) {
    const allowed = (problem.params['allowedValues'] as readonly string[] | undefined)?.join(', ');
    const place = locate(root, segmentsOf(problem.instancePath, root));
    throw placedError(place, `is not valid in a JSON Schema: ${problem.message}`, allowed);
  }

  const running: CompiledSchema['running'] = { pattern: undefined };
  const logged: string[] = [];
  const log = (message: unknown) => logged.push(String(message));
  const ajv = new Draft({
    ...COMMON_OPTIONS,
    allErrors,
    verbose: true,
    meta: false,
    validateSchema: false,
    strictSchema: 'log',
    // otherwise, ajv tests patterns while it compiles, without a time limit
    allowMatchingProperties: true,
    formats: { ...Object.fromEntries(unknownFormats(root).map((tree) => [asText(tree), true])), ...FORMATS },
    logger: { log, warn: log, error: log },
    code: { optimize: false, regExp: Object.assign((text: string) => watched(text, root, running), { code: '' }) },
  });

  try {
    const validate = ajv.compile(json);
    const keywords = [...Object.keys(ajv.RULES.keywords), 'description'];
    const formats = unknownFormats(root).map((tree) => warningAt(tree, 'is not checked', FORMAT_HINT));
    return { validate, running, warnings: [...formats, ...unknownKeywords(root, logged, keywords)] };
  } catch (error) {
    if (error instanceof BootstrapError) throw error;
    const diagnostics = [errorAt(root, `cannot be compiled: ${errorText(error).slice(0, 200)}`)];
    throw new BootstrapError('cluster-file', `${file} is invalid`, { diagnostics });
  }
}

/** An `$id` would change what the references below it mean, and ajv rejects a `$schema` that it has not loaded. */
function withoutIds(tree: Tree): Tree {
  const isId = (value: Tree, key: unknown) => ['$id', 'id', '$schema'].includes(String(key)) && value.kind === 'scalar';
  return mapValues(tree, (value, key) => {
    if (isId(value, key)) return undefined;
    return key === 'const' || key === 'enum' ? value : withoutIds(value);
  });
}

/** All entries of the maps in a tree. */
const entriesBelow = (tree: Tree): ReturnType<typeof entriesOf> => [
  ...entriesOf(tree),
  ...itemsOf(tree).flatMap(entriesBelow),
];

const FORMAT_HINT = `use "pattern", or one of the formats ${Object.keys(FORMATS).join(', ')}`;

const unknownFormats = (root: Tree): readonly Tree[] =>
  entriesBelow(root).flatMap(([key, value]) => {
    const format = key === 'format' && !/\.(?:default|examples|const|enum)\b/.test(value.path) && asText(value);
    return format && !Object.hasOwn(FORMATS, format) ? [value] : [];
  });

/**
 * Warns about the unknown keywords that ajv has logged. JSON Schema ignores them, so a misspelled `required` would check nothing.
 */
function unknownKeywords(root: Tree, logged: readonly string[], keywords: readonly string[]): readonly Diagnostic[] {
  const names = new Set(logged.flatMap((message) => /unknown keyword: "(?!x-)(.*)"/.exec(message)?.[1] ?? []));
  const entries = entriesBelow(root);
  return [...names].slice(0, 20).map((name) => {
    const place = entries.find(([key]) => key === name)?.[1];
    return warningAt(place, 'is not a keyword of JSON Schema, and is ignored', didYouMean(name, keywords));
  });
}

/** Where a pattern is written. */
export const placeOfPattern = (root: Tree, pattern: string): Tree =>
  entriesBelow(root).find(([key, value]) => key === pattern || (key === 'pattern' && asText(value) === pattern))?.[1] ??
  root;

/** A regular expression for ajv that records its pattern in `running` while it runs, so that a timeout can report the pattern. */
function watched(pattern: string, root: Tree, running: CompiledSchema['running']) {
  const expression = parsePattern(pattern, 'u') ?? parsePattern(pattern, '');
  if (!expression) throw placedError(placeOfPattern(root, pattern), `${quote(pattern)} is not a regular expression`);

  return {
    toString: () => String(expression),
    test(text: string): boolean {
      running.pattern = pattern;
      const matches = expression.test(text);
      running.pattern = undefined;
      return matches;
    },
  };
}

/** With the flag `u`, JavaScript rejects escapes such as `\_`, which Helm accepts. */
function parsePattern(pattern: string, flags: string): RegExp | undefined {
  try {
    return new RegExp(pattern, flags);
  } catch {
    return undefined;
  }
}
