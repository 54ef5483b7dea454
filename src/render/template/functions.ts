import { quote } from '../../util/text.ts';
import {
  type Argument,
  type Arguments,
  Computed,
  checkSize,
  countSteps,
  EMPTY_LIST,
  FillError,
  type FillState,
  helper,
  isTrue,
  isValueMap,
  lenientHelper,
  missingIfEmpty,
  required,
  textsOf,
} from './helpers.ts';
import { contextsOf, keyName, readName } from './names.ts';

/** The helpers that compute a value inside a tag, such as `(default values.level 2)`. */

/** The text of a single value, so that 80 equals "80"; null if there is none. */
function scalarOf(state: FillState, argument: Argument): string | null {
  const { value } = argument;
  if (Array.isArray(value) || isValueMap(value))
    throw new FillError(argument, `is a ${isValueMap(value) ? 'map' : 'list'}, not a single value`);
  return value === null ? null : textsOf(state, argument).join();
}

/**
 * Secret values can be replaced by placeholders, as in a review. This returns the secret behind a placeholder, so that
 * comparisons and lookups give the same results as with the real values. The secret must never be inserted into the output.
 */
const originalOf = ({ originalValues }: FillState, text: string | null) => originalValues?.get(text ?? '') ?? text;

/** The result of a test, with the name of the tested value for messages. */
const truthOf = ({ joined: _, ...tested }: Argument, value: boolean) => new Computed({ ...tested, value });

/** As in Helm, the first argument is compared with each of the others. */
const comparison = (expected: boolean) =>
  helper(([first, ...others], { state }) => {
    const text = originalOf(state, scalarOf(state, first));
    const isEqual = others.some((other) => originalOf(state, scalarOf(state, other)) === text);
    return truthOf(first, isEqual === expected);
  });

/**
 * `or` (decisive: true) and `and` (decisive: false). As in Helm, the result is the first argument with that truth value, or
 * otherwise the last argument. The arguments after the deciding one may be missing.
 */
const firstThatIs = (decisive: boolean) =>
  lenientHelper((given, { state }) => {
    const decider = given.slice(0, -1).find((argument) => isTrue(state, argument) === decisive);
    return new Computed(decider ?? required(given.at(-1) ?? given[0]));
  });

/** Inside a block, `values.a` without `../` is always missing. A default would hide that mistake. */
function isOutOfReach({ of, context }: Argument): boolean {
  const { isRoot, depth, keys } = readName(of);
  const item = contextsOf(context)[depth]?.item;
  return !isRoot && keys[0] === 'values' && !(isValueMap(item) && Object.hasOwn(item, 'values'));
}

const isLiteral = ({ of }: Argument): boolean => of === '' || of === EMPTY_LIST;

function withDefault(given: Arguments): Computed {
  // Helm has the default first, and Handlebars last
  const [first, second = first] = given;
  const [value, fallback] = isLiteral(first) ? [second, first] : [first, second];
  if (value.value !== undefined && value.value !== null) return new Computed(value);
  // throws the error for a missing value, instead of using the default
  if (isOutOfReach(value)) required(value);

  // messages put this name into their advice, as in `{{#if NAME}}`
  const of = isLiteral(fallback) ? `(default ${value.of} ${JSON.stringify(fallback.value)})` : fallback.of;
  return new Computed({ ...fallback, of });
}

function join([first, second = first]: Arguments, state: FillState): Computed {
  // Helm has the separator first, and Handlebars last
  const [list, between] = Array.isArray(second.value) || first.of === '' ? [second, first] : [first, second];
  if (!Array.isArray(list.value)) throw new FillError(list, 'is not a list; write its value as [a, b]');
  if (list.value.some((item) => isValueMap(item) || Array.isArray(item))) {
    const form = `{{#each ${list.of}}}…{{#unless @last}},{{/unless}}{{/each}}`;
    throw new FillError(list, `has items that are maps or lists; write ${form}, and in YAML put it in double quotes`);
  }

  const separator = scalarOf(state, between) ?? '';
  if (/\\[nrt]|\p{Cc}/u.test(separator))
    throw new FillError(between, `cannot separate items; for one item on each line, use {{#each ${list.of}}}`);

  countSteps(state, list, list.value.length);
  const texts = textsOf(state, list);
  state.size += texts.reduce((size, text) => size + text.length + separator.length, 0);
  checkSize(state.size, list);

  const sign = separator.trim() || separator;
  if (sign && texts.some((text) => text.includes(sign)))
    throw new FillError(list, `has an item with ${quote(sign)}, which also separates the items; use another separator`);
  return new Computed({ ...list, value: texts.join(separator), ...(!between.of && { joined: { texts, separator } }) });
}

function lookup([collection, key = collection]: Arguments, state: FillState): Computed {
  const { value } = collection;
  // as in `values.a.b`, the key of a missing map is missing too, so that `default` covers both
  if (value === undefined) return new Computed(collection);
  if (!Array.isArray(value) && !isValueMap(value)) throw new FillError(collection, 'is not a list or a map');

  const name = scalarOf(state, required(key)) ?? '';
  const of = `${collection.of}.${keyName(name.slice(0, 100))}`;
  const found = Object.getOwnPropertyDescriptor(value, originalOf(state, name) ?? name)?.value;
  return new Computed({ ...collection, of, value: missingIfEmpty(found, of) });
}

interface TemplateFunction {
  /** Its arguments, for messages. With `…`, it takes more. */
  readonly form: readonly string[];
  readonly run: Handlebars.HelperDelegate;
}

/** The helpers for subexpressions by name. They insert nothing, and throw {@link FillError}. */
export const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map<string, TemplateFunction>([
  ['eq', { form: ['A', 'B', '…'], run: comparison(true) }],
  ['ne', { form: ['A', 'B', '…'], run: comparison(false) }],
  ['and', { form: ['A', 'B', '…'], run: firstThatIs(false) }],
  ['or', { form: ['A', 'B', '…'], run: firstThatIs(true) }],
  ['not', { form: ['A'], run: helper(([test], { state }) => truthOf(test, !isTrue(state, test))) }],
  ['default', { form: ['values.NAME', '"text"'], run: lenientHelper(withDefault) }],
  ['join', { form: ['LIST', '","'], run: helper((given, { state }) => join(given, state)) }],
  ['lookup', { form: ['MAP', 'KEY'], run: lenientHelper((given, { state }) => lookup(given, state)) }],
]);
