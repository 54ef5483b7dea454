import { bytesInWords } from '../../util/text.ts';
import { LIMITS } from './limits.ts';
import type { TemplateKind } from './template.ts';

/** Helpers that insert a value; lint.ts checks their positions. */
export const EMITTERS: Readonly<Record<TemplateKind, readonly string[]>> = {
  yaml: ['yaml', 'flag'],
  json: ['yaml'],
  systemd: ['word', 'flag'],
  words: ['word'],
};

export const BLOCKS: readonly string[] = ['if', 'unless', 'each'];

/** The form of Kubernetes and etcd flags; other names could be confused with values. */
export const FLAG_NAME = /^[a-z0-9][a-z0-9-]*$/;

/** Stands for a value until the text around it is known, which determines the quoting. Text files cannot contain it. */
export const SLOT = '\0';

/** Marks the line of the template at which a text starts. The marker is half of a surrogate pair, which no text file can contain. */
export const lineMark = (line: number): string => `\udfff${line};`;
export const LINE_MARKS = /\udfff(\d+);/gu;

/** An argument of a tag, with its name and place in the template; line and column count from 1. */
export interface Argument {
  readonly value: unknown;
  /** The name in the tag, such as `values.level`; '' for a literal. */
  readonly of: string;
  readonly line: number;
  readonly column: number;
}

/** A value that cannot be used at its place in a template. */
export class FillError extends Error {
  readonly argument: Argument;
  readonly reason: 'missing' | 'invalid' | 'limit';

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

/** What the helpers record while a template is filled once. */
export interface FillState {
  /** Rejects values that only get a warning in copies of built-in templates, where earlier releases accepted them. */
  readonly isStrict: boolean;
  /** The value for each {@link SLOT}. */
  readonly insertions: Argument[];
  /** By line of the template. */
  readonly warnings: Map<number, readonly [argument: Argument, problem: string]>;
  steps: number;
  /** A lower bound for the length of the result. */
  size: number;
}

function warn(state: FillState, argument: Argument, problem: string): void {
  state.warnings.set(argument.line, [argument, problem]);
}

/**
 * Reports a value that earlier releases accepted.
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

/** The context of a template, or of one item in a loop. compile.ts prefixes all names with `item`. */
export interface Context {
  readonly item: unknown;
  readonly state: FillState;
}

/** The last argument of each Handlebars helper. compile.ts puts the names of the other arguments into `hash.of`. */
interface HelperOptions {
  readonly name: string;
  readonly hash: { readonly of: string };
  readonly loc: { readonly start: { readonly line: number; readonly column: number } };
  fn(context: Context): string;
  inverse(context: Context): string;
}

type Arguments = readonly [Argument, ...Argument[]];

function countStep(state: FillState, argument: Argument): void {
  state.steps++;
  if (state.steps <= LIMITS.steps) return;
  throw new FillError(
    argument,
    `makes the template exceed the limit of ${LIMITS.steps} evaluated tags and loop items`,
    'limit',
  );
}

/** Wraps `run` as a Handlebars helper: adds name and place to each argument, and rejects arguments without a value. */
const helper = (run: (given: Arguments, context: Context, options: HelperOptions) => string) =>
  function (this: Context, ...values: unknown[]): string {
    const options = values.pop() as HelperOptions;
    const { line, column } = options.loc.start;
    const given = options.hash.of.split('\n').map((of, i) => ({ value: values[i], of, line, column: column + 1 }));

    if (options.name === 'flag' && given[0] && values[0] === undefined)
      throw new FillError(given[0], `has no value; if it is the name of the flag, write {{flag "${given[0].of}" …}}`);
    for (const argument of given) {
      countStep(this.state, argument);
      if (argument.value === undefined) throw new FillError(argument, 'has no value', 'missing');
    }

    return run(given as unknown as Arguments, this, options);
  };

function insert(state: FillState, argument: Argument): string {
  state.insertions.push(argument);
  return SLOT;
}

/** Joins arguments to one text. For errors, the result has the name of the last argument that is not a literal. */
function joinTexts(state: FillState, prefix: string, given: Arguments): Argument {
  const named = given.findLast(({ of }) => of !== '') ?? given[0];
  let value = prefix;
  for (const argument of given) {
    const text = joinItems(state, argument);
    state.size += text.length;
    checkSize(state.size, argument);
    value += text;
  }
  return { ...named, value };
}

const emit = helper((given, { state }) => insert(state, given.length > 1 ? joinTexts(state, '', given) : given[0]));

/** All helpers by name. They throw {@link FillError}. */
export const HELPERS = {
  yaml: emit,
  word: emit,

  // lint.ts ensures that a value follows the name; the default of `first` only satisfies the compiler
  flag: helper(([name, first = name, ...rest], { state }) => {
    if (typeof name.value !== 'string' || !FLAG_NAME.test(name.value))
      throw new FillError(name, 'is not a flag name; write a name without dashes in front, such as "v"');
    return insert(state, joinTexts(state, `--${name.value}=`, [first, ...rest]));
  }),

  if: helper(([test], context, { fn, inverse }) => (isTrue(context.state, test) ? fn(context) : inverse(context))),
  unless: helper(([test], context, { fn, inverse }) => (isTrue(context.state, test) ? inverse(context) : fn(context))),

  each: helper(([list], { state }, { fn }) => {
    if (!Array.isArray(list.value))
      throw new FillError(list, 'is not a list; write its value as [a, b] or [{name: a}, {name: b}]');

    let text = '';
    for (const item of list.value) {
      if (item === null) throw new FillError(list, 'has an empty item');

      countStep(state, list);
      const before = state.size;
      // always a new object: Handlebars skips a level of `../` if an item equals that of the outer loop
      const part = fn({ item, state });
      state.size = Math.max(state.size, before + part.replace(LINE_MARKS, '').length);
      checkSize(state.size, list);
      text += part;
    }
    return text;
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

/** Rejects numbers, so that a 0 cannot disable a block by accident. */
function isTrue(state: FillState, argument: Argument): boolean {
  const { value } = argument;
  if (typeof value === 'number' || value instanceof SpelledNumber)
    throw new FillError(argument, 'is a number, not true or false');
  if (typeof value === 'string' && /^(?:false|no|off)$/i.test(value))
    warn(state, argument, `is the text "${value}", which counts as true; write false without quotes`);
  return Array.isArray(value) ? value.length > 0 : Boolean(value);
}
