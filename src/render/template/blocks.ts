import { errorText } from '../../util/errors.ts';
import {
  type Argument,
  type Context,
  checkSize,
  countSteps,
  FillError,
  type FillState,
  helper,
  isTrue,
  isValueMap,
  LINE_MARKS,
  OPEN_LINE_MARKS,
  openLineMark,
} from './helpers.ts';
import { LIMITS } from './limits.ts';

/** Our replacements for the block helpers of Handlebars. `helpers.ts` defines their arguments, and the marks in their output. */

/** The blocks that templates can use, with the number of names that each takes in `as |…|`. */
export const BLOCKS: ReadonlyMap<string, number> = new Map([
  ['if', 0],
  ['unless', 0],
  ['each', 2],
  ['with', 1],
]);

/** Renders the content of a block or a partial within the limits. */
function render(state: FillState, argument: Argument, run: () => string): string {
  state.depth++;
  if (state.depth > LIMITS.depth) {
    const problem = `makes the template exceed the limit of ${LIMITS.depth} nested blocks and partials; check whether a partial includes itself`;
    throw new FillError(argument, problem, 'limit');
  }

  const before = state.size;
  const text = run();
  state.depth--;
  state.size = Math.max(state.size, before + text.replace(LINE_MARKS, '').replace(OPEN_LINE_MARKS, '').length);
  checkSize(state.size, argument);
  return text;
}

/** `if` for true, `unless` for false. Handlebars passes the block's content as `fn`, and its `else` branch as `inverse`. */
const condition = (expected: boolean) =>
  helper(([test], context, { fn, inverse }) => {
    const branch = isTrue(context.state, test) === expected ? fn : inverse;
    return render(context.state, test, () => branch(context));
  });

/**
 * The context inside `each` or `with`. It wraps the item in a new object, because Handlebars skips a level of `../` if the
 * context equals that of the outer block.
 */
const inside = (parent: Context, item: unknown): Context => ({ item, state: parent.state, parent });

/** The keys and items of a list or map. In a map, a key without a value counts as missing. */
function itemsOf(state: FillState, collection: Argument): readonly (readonly [string | number, unknown])[] {
  const { value } = collection;
  if (value === null || value === false) return [];
  if (!Array.isArray(value) && !isValueMap(value))
    throw new FillError(collection, 'is not a list or a map; write its value as [a, b] or [{name: a}, {name: b}]');

  const entries = Array.isArray(value) ? [...value.entries()] : Object.entries(value);
  countSteps(state, collection, entries.length);
  if (Array.isArray(value) && value.includes(null)) throw new FillError(collection, 'has an empty item');
  return entries.filter(([, item]) => item !== null);
}

/** Copying this many fields for a partial takes about as long as one tag. */
const FIELDS_PER_STEP = 10;

/**
 * The context of a partial: `base`, with the arguments `name=value` as additional fields.
 * @param names the names of these arguments, one per line, in the order of `values`
 */
function contextOfPartial(caller: Context, base: Argument, names: string, values: readonly Argument[]): Context {
  const { state } = caller;
  if (!values.length) return base.value === caller.item ? caller : { item: base.value, state };

  const fields = isValueMap(base.value) ? Object.entries(base.value) : [];
  countSteps(state, base, Math.floor(fields.length / FIELDS_PER_STEP));
  const added = names.split('\n').map((name, i) => [name, values[i]?.value] as const);
  return { item: Object.fromEntries([...fields, ...added]), state };
}

/** Handlebars could indent a partial too, but would not check the size before it allocates the result. */
function indented(state: FillState, call: Argument, text: string, indent: string): string {
  if (!indent) return text;

  const lines = text.split('\n');
  checkSize(state.size + (lines.length - 1) * indent.length, call);
  return lines.map((line, i) => (line || i < lines.length - 1 ? indent + line : line)).join('\n');
}

/** The helpers of blocks by name. Unlike those of Handlebars, they reject missing values, and enforce the limits. */
export const BLOCK_HELPERS = {
  if: condition(true),
  unless: condition(false),

  each: helper(([collection], context, { fn, inverse, data }) => {
    const { state } = context;
    const items = itemsOf(state, collection);
    if (!items.length) return render(state, collection, () => inverse(context));

    let text = '';
    for (const [index, [key, item]] of items.entries()) {
      const frame = { ...data, _parent: data, key, index, first: index === 0, last: index === items.length - 1 };
      text += render(state, collection, () => fn(inside(context, item), { data: frame, blockParams: [item, key] }));
    }
    return text;
  }),

  with: helper(([subject], context, { fn, inverse }) => {
    const { value } = subject;
    const isEmpty = Array.isArray(value) ? !value.length : !value && value !== 0;
    return render(context.state, subject, () =>
      isEmpty ? inverse(context) : fn(inside(context, value), { blockParams: [value] }),
    );
  }),

  // rewrite.ts puts this block around each tag of a partial
  partial: helper(([base, ...values], caller, { fn, hash: { name, names = '', indent = '', isLine } }) => {
    const { state } = caller;
    const call = { ...base, of: `{{> ${name}}}` };
    const context = contextOfPartial(caller, base, names, values);
    try {
      return render(state, call, () => {
        const text = fn(context);
        // A tag that is alone on its line (`isLine`) loses its line break. If the partial's text does not end with one either,
        // it gets a mark, so that `fill.ts` can warn. `\udffe…;` is that mark from a nested partial.
        const lacksLineBreak = isLine && !/(?:^|\n|\udffe\d+;)$/u.test(text.replace(LINE_MARKS, ''));
        return (
          indented(state, call, text, indent) + (lacksLineBreak ? openLineMark(state.openLines.push(call) - 1) : '')
        );
      });
    } catch (error) {
      if (error instanceof FillError) throw error;
      // an inline partial or a partial block can be out of reach
      throw new FillError(call, `cannot be included here: ${errorText(error)}`);
    }
  }),
};
