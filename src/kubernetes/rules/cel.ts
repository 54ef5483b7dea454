import { didYouMean, oneOf, quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { prefixed, withHint } from '../problem.ts';

/**
 * A partial checker for the Common Expression Language (CEL), which the authentication and authorization configurations of
 * kube-apiserver use. It works on a list of tokens, and builds no syntax tree.
 */

const words = (text: string): ReadonlySet<string> => new Set(text.split(' '));

/**
 * The fields of each object type. A type has the name of the variable or field that contains it
 * (staging/src/k8s.io/apiserver/pkg/{authentication,authorization}/cel/compile.go).
 */
const FIELDS: ReadonlyMap<string | undefined, ReadonlySet<string>> = new Map([
  ['user', words('username uid groups extra')],
  ['request', words('user uid groups extra resourceAttributes nonResourceAttributes')],
  ['resourceAttributes', words('namespace verb group version resource subresource name fieldSelector labelSelector')],
  ['nonResourceAttributes', words('path verb')],
  ['fieldSelector', words('rawSelector requirements')],
  ['labelSelector', words('rawSelector requirements')],
]);

type Variable = 'claims' | 'user' | 'request';

/** Functions that return true or false (CEL, and staging/src/k8s.io/apiserver/pkg/cel/environment/base.go). */
const BOOLEAN_FUNCTIONS = words(
  'has all exists exists_one existsOne contains startsWith endsWith matches isURL isIP isCIDR isQuantity isSemver isSorted isInteger hasValue intersects equivalent containsIP containsCIDR isCanonical isUnspecified isLoopback isLinkLocalMulticast isLinkLocalUnicast isGlobalUnicast isLessThan isGreaterThan allowed errored bool',
);
/** Functions that declare variables in their first arguments. */
const MACROS = words(
  'all exists exists_one existsOne map filter transformList transformMap transformMapEntry sortBy optMap optFlatMap',
);
const OTHER_FUNCTIONS = words(
  'size int uint double string bytes dyn type duration timestamp getDate getDayOfMonth getDayOfWeek getDayOfYear getFullYear getHours getMilliseconds getMinutes getMonth getSeconds charAt indexOf lastIndexOf join lowerAscii upperAscii replace split substring trim format quote reverse find findAll sum min max slice flatten distinct range sort first last of none ofNonZeroValue value or orValue url getScheme getHost getHostname getPort getEscapedPath getQuery ip cidr family masked prefixLength quantity sign asInteger asApproximateFloat add sub compareTo semver major minor patch named validate',
);
/** Prefixes of functions, such as `sets.contains`, and names of types. */
const NAMESPACES = words(
  'sets optional lists format strings math int uint double bool string bytes list map type null_type google ip',
);

const TOKEN =
  /\s+|\/\/[^\n]*|([rRbB]{0,2}(?:""".*?"""|'''.*?'''|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*')|0[xX][\da-fA-F]+u?|(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?[uU]?|[A-Za-z_]\w*|`[^`]*`|[=!<>]=|&&|\|\||[-+*/%<>!?:.,()[\]{}])/gs;

/** Operators with a value on both sides. */
const BINARY = words('|| && == != < <= > >= in + - * / % ? : ,');
const COMPARISONS = words('|| && == != < <= > >= in');
/** The opening brackets, each with its closing bracket. */
const OPENING_BRACKETS: ReadonlyMap<string, string> = new Map(Object.entries({ '(': ')', '[': ']', '{': '}' }));
const CLOSING_BRACKETS = words(') ] }');
const NAME = /^(?:(?!(?:in|true|false|null)$)[A-Za-z_]\w*|`.*`)$/;

/**
 * Checks an expression as far as this is possible without a compiler: syntax, variables, their fields, names of functions, and whether it
 * can return true or false.
 * @returns what is wrong, as a continuation of the expression
 */
export function celProblem(text: string, variable: Variable, mustBeBool: boolean): ValueProblem {
  const tokens = [...text.matchAll(TOKEN)].flatMap(([, token]) => token ?? []);
  const unrecognized = text.replace(TOKEN, '');
  const problem = unrecognized
    ? `unexpected ${quote(unrecognized)}`
    : syntaxProblem(tokens) || separatorProblem(tokens) || nameProblem(tokens, variable);
  if (problem) return prefixed('is not a valid CEL expression:', problem);

  if (!mustBeBool || canBeBool(tokens, variable)) return false;
  return withHint('does not return true or false', 'compare it with a value, such as == true');
}

/** Brackets must match, and values and operators must alternate. */
function syntaxProblem(tokens: readonly string[]): ValueProblem {
  const expectedClosings: string[] = [];
  let needsValue = true;
  for (const [i, token] of tokens.entries()) {
    const closing = OPENING_BRACKETS.get(token);
    if (closing) expectedClosings.push(closing);
    const isMismatched = CLOSING_BRACKETS.has(token) && expectedClosings.pop() !== token;
    if (isMismatched || !isAllowedAt(tokens, i, needsValue)) return `unexpected ${quote(token)}`;

    if (token !== '!') needsValue = OPENING_BRACKETS.has(token) || token === '.' || BINARY.has(token);
  }
  return (needsValue || expectedClosings.length > 0) && 'it is incomplete';
}

/** @param needsValue whether the tokens before it must be followed by a value */
function isAllowedAt(tokens: readonly string[], i: number, needsValue: boolean): boolean {
  const before = tokens[i - 1] ?? '';
  const token = tokens[i] ?? '';
  const after = tokens[i + 1] ?? '';

  if (OPENING_BRACKETS.has(token)) return true;
  // an empty list, or a comma after the last item
  if (CLOSING_BRACKETS.has(token)) return !needsValue || OPENING_BRACKETS.has(before) || before === ',';
  if (token === '.') return NAME.test(after) || after === '?';
  if (marksOptional(tokens, i)) return true;
  // either a sign or a subtraction
  if (token === '-') return true;
  return BINARY.has(token) ? !needsValue : needsValue;
}

/** An optional field or item, as in `claims.?email`. */
const marksOptional = (tokens: readonly string[], i: number): boolean =>
  tokens[i] === '?' && ['.', '[', '{', ','].includes(tokens[i - 1] ?? '');

/**
 * Checks `?`, `:` and `,` in an expression whose brackets match. Between `?` and `:`, another conditional needs parentheses
 * (github.com/google/cel-spec, doc/langdef.md, "Syntax").
 */
function separatorProblem(tokens: readonly string[]): ValueProblem {
  const outer: { bracket: string; separators: string }[] = [];
  let level = { bracket: '', separators: '' };
  for (const [i, token] of tokens.entries()) {
    if (OPENING_BRACKETS.has(token)) {
      outer.push(level);
      level = { bracket: token, separators: '' };
    } else if (CLOSING_BRACKETS.has(token)) {
      const problem = levelProblem(level.bracket, level.separators + (needsComma(tokens[i - 1]) ? ',' : ''));
      if (problem) return problem;
      level = outer.pop() ?? level;
    } else if (['?', ':', ','].includes(token) && !marksOptional(tokens, i)) {
      level.separators += token;
    }
  }
  return levelProblem('', level.separators);
}

/** Whether a token before a closing bracket ends an item. */
const needsComma = (last = ''): boolean => last !== ',' && !OPENING_BRACKETS.has(last);

/** @param separators all `?`, `:` and `,` directly within the bracket, with a comma after each item */
function levelProblem(bracket: string, separators: string): ValueProblem {
  if (separators.includes('??')) return 'a conditional between "?" and ":" needs parentheses';

  // Without the complete conditionals, only commas may remain. In a map, each entry leaves `:,`.
  const rest = separators.replaceAll('?:', '');
  if (rest.includes('?')) return 'a conditional has no ":" with the value for false';
  if (bracket === '{') return !/^(?::,)*$/.test(rest) && 'each entry of a map needs a key, ":" and a value';
  if (rest.includes(':')) return 'unexpected ":"';
  return bracket === '' && rest !== '' && 'unexpected ","';
}

/**
 * The type of the value before the dot at this index: a key of `FIELDS`, `claims`, `extra`, `list` or `string`. It is `any` for
 * a claim, whose type is only known when the expression is evaluated, and undefined if it cannot be determined.
 */
function typeBefore(tokens: readonly string[], dot: number, variable: Variable): string | undefined {
  const name = tokens[dot - 1] === '?' ? '' : (tokens[dot - 1] ?? '');
  const previousDot = tokens[dot - 2] === '?' ? dot - 3 : dot - 2;
  if (tokens[previousDot] !== '.') return name === variable ? name : undefined;

  const type = typeBefore(tokens, previousDot, variable);
  if (type === 'claims' || type === 'any') return 'any';
  if (!FIELDS.get(type)?.has(name)) return undefined;
  if (['groups', 'requirements'].includes(name)) return 'list';
  // `request.user` is only the name, unlike the variable `user`
  return name === 'extra' || (FIELDS.has(name) && name !== 'user') ? name : 'string';
}

function nameProblem(tokens: readonly string[], variable: Variable): ValueProblem {
  const isCall = (i: number) => tokens[i + 1] === '(';
  // the `x` in `list.all(x, …)`
  const declared = tokens.filter((_, i) => MACROS.has(tokens[i - 2] ?? '') && isCall(i - 2) && tokens[i + 1] === ',');
  const variables = [variable, ...declared];

  const problems = tokens.map((name, i): ValueProblem => {
    if (!NAME.test(name)) return undefined;

    const dot = tokens[i - 1] === '?' && tokens[i - 2] === '.' ? i - 2 : i - 1;
    const isAfterDot = tokens[dot] === '.';
    const type = isAfterDot ? typeBefore(tokens, dot, variable) : undefined;
    if (isCall(i)) return functionProblem(name, type);
    if (isAfterDot) return fieldProblem(name, tokens[dot - 1] ?? '', type, variable);

    // field names of a message, such as `a.B{name: 1}`, are not variables
    const isKnown = variables.includes(name) || NAMESPACES.has(name) || tokens[i + 1] === ':';
    return !isKnown && withHint(`variable ${quote(name)} does not exist`, `use ${oneOf(variables)}`);
  });
  return problems.find(Boolean);
}

/** @param type of the value that the function is called on */
function functionProblem(name: string, type: string | undefined): ValueProblem {
  const all = [...BOOLEAN_FUNCTIONS, ...MACROS, ...OTHER_FUNCTIONS];
  if (!all.includes(name))
    return withHint(`function ${quote(name)} does not exist`, didYouMean(name, all) ?? 'see the CEL documentation');

  const needsList = MACROS.has(name) && !name.startsWith('opt');
  return (
    needsList &&
    type === 'any' &&
    withHint(`${name}() needs a list or map, not a claim of any type`, `write dyn(…).${name}(…)`)
  );
}

/** Checks `owner.name`, given the type of `owner`. */
function fieldProblem(name: string, owner: string, type: string | undefined, variable: Variable): ValueProblem {
  if (type === 'string' || type === 'list') {
    const meant = name === 'username' || name === 'name' ? 'user' : name;
    const hint = owner === 'user' && FIELDS.get(variable)?.has(meant) ? `use ${variable}.${meant}` : undefined;
    return withHint(`${quote(owner)} is a ${type}, and has no field ${quote(name)}`, hint);
  }

  const fields = FIELDS.get(type);
  if (!fields || fields.has(name)) return undefined;
  return withHint(`field ${quote(name)} does not exist`, `use ${oneOf([...fields])}`);
}

/**
 * False only if the expression certainly returns no boolean: it is a literal, a field or claim without a comparison, a call of
 * `size`, or an unwrapped claim.
 */
function canBeBool(tokens: readonly string[], variable: Variable): boolean {
  const outer = outerTokens(tokens);
  const [first = ''] = outer;
  if (outer.some((token) => COMPARISONS.has(token)) || first === '!' || first === '(') return true;

  const endsWithCall = outer.at(-1) === ')';
  if (endsWithCall) {
    const name = outer.findLast((token) => NAME.test(token)) ?? '';
    const unwrapsClaim = variable === 'claims' && /^(?:value|orValue)$/.test(name);
    return name !== 'size' && !unwrapsClaim;
  }

  if (outer.some((token) => BINARY.has(token)) || /^(?:true|false)$/.test(outer.join(''))) return true;
  const isLiteral = /^["'\d[{]/.test(first);
  return first !== variable && !isLiteral;
}

/** Removes everything between brackets: `f(a).b` becomes `f().b`. */
function outerTokens(tokens: readonly string[]): readonly string[] {
  const outer: string[] = [];
  let depth = 0;
  for (const token of tokens) {
    if (CLOSING_BRACKETS.has(token)) depth--;
    if (depth === 0) outer.push(token);
    if (OPENING_BRACKETS.has(token)) depth++;
  }
  return outer;
}
