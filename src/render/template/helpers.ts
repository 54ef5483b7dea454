import { bytesInWords } from '../../util/text.ts';
import { LIMITS } from './limits.ts';
import type { TemplateKind } from './template.ts';

/**
 * The Handlebars helpers that insert values, and the state that all helpers share. They do not output a value, but record it and output
 * a `SLOT`; `fill.ts` replaces that once the surrounding text is known.
 */

/** Helpers that quote a value for the format. `text` inserts one too, but only where no quotes are needed. */
export const EMITTERS: Readonly<Record<TemplateKind, readonly string[]>> = {
  yaml: ['yaml', 'flag'],
  json: ['yaml'],
  systemd: ['word', 'flag'],
  words: ['word'],
};

/** The form of Kubernetes and etcd flags; other names could be confused with values. */
export const FLAG_NAME = /^[a-z0-9][a-z0-9-]*$/;

/** Stands for a value until the text around it is known, which determines the quoting. Text files cannot contain it. */
export const SLOT = '\0';

/** Marks the file and line at which a text starts. The marker is half of a surrogate pair, which no text file can contain. */
export const lineMark = (source: number, line: number): string => `\udfff${source}:${line};`;
export const LINE_MARKS = /\udfff(\d+):(\d+);/gu;

/** Marks the end of a partial that stands for complete lines, but lacks the last line break. The number is its index in `openLines`. */
export const openLineMark = (index: number): string => `\udffe${index};`;
export const OPEN_LINE_MARKS = /\udffe(\d+);/gu;

/** An argument of a tag, with its name and place in the template; line and column count from 1. */
export interface Argument {
  readonly value: unknown;
  /** The name in the tag, such as `values.level`; '' for a literal. */
  readonly of: string;
  /** 0 for the template, and from 1 for its partials. */
  readonly source: number;
  readonly line: number;
  readonly column: number;
  /** Where the name was looked up. */
  readonly context?: Context;
  /** The items and the literal separator from which `join` has made the value. */
  readonly joined?: { readonly texts: readonly string[]; readonly separator: string };
  /** It is inserted with `text`. */
  readonly isText?: boolean;
}

/** The result of a subexpression. It keeps the name of the value, for messages. */
export class Computed {
  readonly argument: Argument;

  constructor(argument: Argument) {
    this.argument = argument;
  }
}

/** A value that cannot be used at its place in a template. */
export class FillError extends Error {
  readonly argument: Argument;
  readonly reason: 'missing' | 'invalid' | 'misplaced' | 'limit';

  constructor(argument: Argument, problem: string, reason: FillError['reason'] = 'invalid') {
    super(problem);
    this.argument = argument;
    this.reason = reason;
  }
}

/** A number that would be printed differently than the user wrote it, such as `1.10` or `0644`. */
export class SpelledNumber {
  readonly value: number;

  constructor(value: number) {
    this.value = value;
  }
}

interface FillWarning {
  readonly argument: Argument;
  /** Follows the name of the argument. */
  readonly message: string;
  readonly isUnsafe: boolean;
}

/** What the helpers record while a template is filled once. */
export interface FillState {
  /**
   * Whether `discourage` rejects a value. In a copy of a built-in template it only warns, because clusters already run with such
   * copies.
   */
  readonly isStrict: boolean;
  /** The variables of the template: `@root`. */
  readonly root: object;
  /** If secret values were replaced by placeholders, as in a review: the secret for each placeholder. */
  readonly originalValues?: ReadonlyMap<string, string> | undefined;
  /** The value for each {@link SLOT}. */
  readonly insertions: Argument[];
  /** At most one for each line of the template; a later warning replaces an earlier one. */
  readonly warnings: Map<string, FillWarning>;
  /** The tag for each {@link openLineMark}. */
  readonly openLines: Argument[];
  /** The arguments and loop items that were evaluated so far, for `LIMITS.steps`. */
  steps: number;
  /** The open blocks and partials. */
  depth: number;
  /** A lower bound for the length of the result. */
  size: number;
}

/** @param isUnsafe the result cannot be intended, so it is rejected unless `spec.exceptions` allows it */
export function warn(state: FillState, argument: Argument, problem: string, isUnsafe = false): void {
  state.warnings.set(`${argument.source}:${argument.line}`, { argument, message: problem, isUnsafe });
}

/**
 * Reports a value that can be inserted, but is probably a mistake.
 * @throws FillError in a strict template
 */
export function discourage(state: FillState, argument: Argument, problem: string): void {
  if (state.isStrict) throw new FillError(argument, problem);
  warn(state, argument, problem);
}

/** @throws FillError if a result of this size is too large */
export function checkSize(size: number, argument: Argument): void {
  if (size <= LIMITS.outputBytes) return;
  throw new FillError(argument, `makes the result exceed the limit of ${bytesInWords(LIMITS.outputBytes)}`, 'limit');
}

/** The context of a template, a partial, a `with` block or one item in a loop. rewrite.ts prefixes names with `item`. */
export interface Context {
  readonly item: unknown;
  readonly state: FillState;
  /** What `../` refers to. */
  readonly parent?: Context;
}

/** The last argument of each Handlebars helper. rewrite.ts fills `hash`; `of` has the names of the other arguments. */
interface HelperOptions {
  readonly name: string;
  readonly hash: { readonly of: string; readonly [option: string]: string };
  readonly loc: { readonly source?: string; readonly start: { readonly line: number; readonly column: number } };
  /** `@index` and the other variables of the enclosing loop. */
  readonly data?: object;
  fn(context: Context, options?: { readonly data?: object; readonly blockParams: readonly unknown[] }): string;
  inverse(context: Context): string;
}

export type Arguments = readonly [Argument, ...Argument[]];
type Run<T> = (given: Arguments, context: Context, options: HelperOptions) => T;

/**
 * Adds to the work that filling has taken.
 * @throws FillError if that exceeds `LIMITS.steps`
 */
export function countSteps(state: FillState, argument: Argument, steps = 1): void {
  state.steps += steps;
  if (state.steps <= LIMITS.steps) return;
  throw new FillError(
    argument,
    `makes the template exceed the limit of ${LIMITS.steps} evaluated tags and loop items`,
    'limit',
  );
}

/** Handlebars has no literal for lists, and reads this as a name. */
export const EMPTY_LIST = '[]';

/** In the cluster file, a key without a value is the same as a missing one. */
export const missingIfEmpty = (value: unknown, of: string): unknown =>
  value === null && /(?:^|[./])values\./.test(of) ? undefined : value;

/** Wraps `run` as a Handlebars helper, which also accepts missing values: adds name and place to each argument. */
export const lenientHelper = <T>(run: Run<T>) =>
  function (this: Context, ...values: unknown[]): T {
    const options = values.pop() as HelperOptions;
    const { source = 0, start } = options.loc;
    const given = options.hash.of.split('\n').map((of, i): Argument => {
      const value = values[i];
      if (value instanceof Computed) return value.argument;

      const place = { source: Number(source), line: start.line, column: start.column + 1, context: this };
      return { value: of === EMPTY_LIST ? [] : missingIfEmpty(value, of), of, ...place };
    });

    for (const argument of given) countSteps(this.state, argument);
    return run(given as unknown as Arguments, this, options);
  };

/** @throws FillError if the argument has no value */
export function required(argument: Argument): Argument {
  if (argument.value === undefined) throw new FillError(argument, 'has no value', 'missing');
  return argument;
}

/** Like {@link lenientHelper}, but rejects arguments without a value. */
export const helper = <T>(run: Run<T>) =>
  lenientHelper((given, context, options) => {
    const [first] = given;
    if (options.name === 'flag' && first.value === undefined)
      throw new FillError(first, `has no value; if it is the name of the flag, write {{flag "${first.of}" …}}`);

    given.forEach(required);
    return run(given, context, options);
  });

function insert(state: FillState, argument: Argument): string {
  state.insertions.push(argument);
  return SLOT;
}

/** Joins arguments to one text. For errors, the result has the name of the last argument that is not a literal. */
function joinTexts(state: FillState, prefix: string, given: Arguments): Argument {
  const named = given.findLast(({ of }) => of !== '') ?? given[0];
  let value = prefix;
  for (const [i, argument] of given.entries()) {
    const text = joinItems(state, argument);
    checkBrackets(state, argument, given[i + 1]?.value);
    state.size += text.length;
    checkSize(state.size, argument);
    value += text;
  }

  const { joined: _, ...place } = named;
  return { ...place, value };
}

/** The variables that can be an IPv6 address without brackets, and the hint for each. */
const WITH_BRACKETS: ReadonlyMap<string, string> = new Map([
  ['address', 'for a node, write urlHost'],
  ['nodeAddress', 'write {{#each nodes}}{{#if (eq name ../nodeName)}}…{{/if}}{{/each}}, with urlHost inside'],
  ['endpointHost', 'controlPlaneEndpoint has the brackets and the port'],
]);

/** Warns if a port follows the IPv6 address of a node or of the endpoint. */
export function checkBrackets(state: FillState, argument: Argument, next: unknown): void {
  const isBeforePort = typeof next === 'string' && /^:(?:$|[\d\0])/.test(next);
  if (!isBeforePort || !/^[\da-f]*:[\da-f]*:/i.test(String(argument.value))) return;

  const hint = WITH_BRACKETS.get(argument.of.replace(/.*[./]/, ''));
  if (hint) warn(state, argument, `is an IPv6 address, which needs brackets before a port; ${hint}`, true);
}

const oneValue = (state: FillState, given: Arguments) => (given.length > 1 ? joinTexts(state, '', given) : given[0]);

const emit = helper((given, { state }) => insert(state, oneValue(state, given)));

/** The helpers that insert a value, by name. They throw {@link FillError}. */
export const INSERTING_HELPERS = {
  yaml: emit,
  word: emit,
  text: helper((given, { state }) => insert(state, { ...oneValue(state, given), isText: true })),

  // lint.ts ensures that a value follows the name; the default of `first` only satisfies the compiler
  flag: helper(([name, first = name, ...rest], { state }) => {
    if (typeof name.value !== 'string' || !FLAG_NAME.test(name.value))
      throw new FillError(name, 'is not a flag name; write a name without dashes in front, such as "v"');
    return insert(state, joinTexts(state, `--${name.value}=`, [first, ...rest]));
  }),
};

/**
 * The value of a number such as `1.10`. There is no warning here, because the check of the cluster file has one.
 * @throws FillError in a strict template
 */
export function readNumber({ isStrict }: FillState, argument: Argument, { value }: SpelledNumber): number {
  if (isStrict)
    throw new FillError(argument, `would become ${value}; write the value in quotes, or as a plain decimal number`);
  return value;
}

/** The text of a scalar, or the texts of a list. */
export function textsOf(state: FillState, argument: Argument): readonly string[] {
  return [argument.value].flat(LIMITS.depth as 1).map((value) => {
    if (value instanceof SpelledNumber) return String(readNumber(state, argument, value));
    if (typeof value === 'object') throw new FillError(argument, `is ${value === null ? 'null' : 'a map'}, not text`);
    return String(value);
  });
}

/** Joins a list with commas, as in the flags of Kubernetes. */
export function joinItems(state: FillState, argument: Argument): string {
  const texts = textsOf(state, argument);
  if (texts.length > 1 && texts.some((text) => text.includes(',')))
    discourage(state, argument, 'has an item with a comma, which also separates the items; use {{#each}}');
  return texts.join(',');
}

/** Whether a value is a map, and not a list or a scalar. */
export const isValueMap = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof SpelledNumber);

/**
 * Whether a value counts as true in a condition. 0 is rejected, except as `@index` or `.length`, so that a value such as a log
 * level cannot disable a block by accident.
 */
export function isTrue(state: FillState, argument: Argument): boolean {
  const { value, of } = required(argument);
  const isZero = (value instanceof SpelledNumber ? value.value : value) === 0;
  if (isZero && !/^@(?:\.\.\/)*index$|\.length$/.test(of)) {
    const forms = `write (ne ${of || 0} 0), or (ne (default ${of || 0} "") "") to test whether it is set`;
    throw new FillError(argument, `is 0, which can mean "off" or be a real value; ${forms}`);
  }
  if (typeof value === 'string' && /^(?:false|no|off)$/i.test(value))
    warn(
      state,
      argument,
      `is the text "${value}", which counts as true; write false without quotes, or test for text with (ne ${of || 'VALUE'} "")`,
      true,
    );
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}
