import { suggestInsertion, suggestName } from './advice.ts';
import { BLOCKS } from './blocks.ts';
import { FUNCTIONS } from './functions.ts';
import { EMITTERS, FLAG_NAME } from './helpers.ts';
import { LIMITS, type TemplateProblem } from './limits.ts';
import { isCompleteValue } from './quote-yaml.ts';
import { argumentsIn, type Call, callsIn, isCall, isPartial, isPath, type Node, nameOf } from './syntax-tree.ts';
import type { TemplateKind } from './template.ts';

/** Checks the syntax tree of a template before it is compiled. */

type Problems = readonly TemplateProblem[];

/**
 * Ensures that a template inserts values only through helpers that quote them. The right quotes depend on the text
 * around a tag, so they are chosen, and its position is checked, after the template has run.
 * @param ast from Handlebars' `parseWithoutProcessing`
 */
export function lintTemplate(ast: hbs.AST.Program, kind: TemplateKind): Problems {
  const lintCall = (call: Call): Problems => {
    if (call.type === 'MustacheStatement') return lintEmitter(call as hbs.AST.MustacheStatement, kind);
    if (call.type === 'BlockStatement') return lintBlock(call);
    return isPartial(call) ? lintPartial(call) : lintDecorator(call);
  };

  const problems = callsIn(ast).flatMap(lintCall);
  return problems.sort((a, b) => a.line - b.line || a.column - b.column);
}

/** Ensures that each tag of a built-in YAML template is a complete value. Their results are not checked. */
export function lintCompleteValues(ast: hbs.AST.Program, source: string): Problems {
  const lines = source.split('\n');
  return callsIn(ast).flatMap((node) => {
    if (node.type !== 'MustacheStatement') return [];

    const { start, end } = node.loc;
    const name = nameOf(node.path);
    const line = lines[start.line - 1] ?? '';
    // an earlier `{{yaml …}}` in the line is the key, so it is replaced by a plain word
    const before = line.slice(0, start.column).replace(/\{\{yaml [^{}]*\}\}/, 'key');
    // other helpers, such as `flag`, may only be an item of a list
    const isInPlace = name === 'yaml' || /^ *(?:- +)+$/.test(before);
    if (isInPlace && isCompleteValue(before, line.slice(end.column))) return [];

    const message = `{{${name}}} must be a complete value after "key: " or "- ", with nothing else in it`;
    return [problemAtNode(node, message, suggestInsertion('yaml', valueIn(node)))];
  });
}

function problemAtNode({ loc }: Node, message: string, hint?: string): TemplateProblem {
  return { line: loc.start.line, column: loc.start.column + 1, message: hint ? `${message}; ${hint}` : message };
}

/** Checks a tag that inserts a value, such as `{{yaml values.a}}`. */
function lintEmitter(node: hbs.AST.MustacheStatement, kind: TemplateKind): Problems {
  const name = nameOf(node.path);
  const emitters = EMITTERS[kind];
  if (!node.escaped)
    return [problemAtNode(node, 'triple braces and "&" are not supported', suggestInsertion(kind, valueIn(node)))];
  if (!emitters.includes(name) && name !== 'text') {
    const helpers = node.params.length && !FUNCTIONS.has(name) ? `; the helpers are ${emitters.join(', ')}` : '';
    return [
      problemAtNode(
        node,
        `{{${name || '(…)'}}} does not quote its value${helpers}`,
        suggestInsertion(kind, valueIn(node)),
      ),
    ];
  }
  return [...lintParams(node, name === 'flag' ? 2 : 1), ...(name === 'flag' ? lintFlagName(node) : [])];
}

function lintFlagName({ params: [name, value] }: Call): Problems {
  if (name?.type !== 'StringLiteral' || !value || FLAG_NAME.test(nameOf(name))) return [];
  const meant = nameOf(name)
    .replace(/(?<=[a-z])(?=[A-Z])|[^A-Za-z0-9]+/g, '-')
    .replace(/^-|-$/g, '')
    .toLowerCase();
  const form = `{{flag "${meant}" ${nameOf(value) || '…'}}}`;
  return [problemAtNode(name, `"${nameOf(name)}" is not a flag name`, `write ${form}`)];
}

/** Arguments as they are written, without the content of subexpressions. */
function written(params: readonly Node[]): string {
  return params.map((each) => (each.type === 'StringLiteral' ? `"${nameOf(each)}"` : nameOf(each) || '(…)')).join(' ');
}

/** The value that a tag was meant to insert. */
function valueIn({ path, params }: Call): string {
  if (FUNCTIONS.has(nameOf(path))) return `(${nameOf(path)} ${written(params)})`;
  return written(params.slice(-1)) || nameOf(path);
}

function lintBlock(node: Call): Problems {
  const name = nameOf(node.path);
  if (FUNCTIONS.has(name))
    return [problemAtNode(node, `{{#${name}}} is not a block`, `write {{#if (${name} ${written(node.params)})}}`)];

  const mostAliases = BLOCKS.get(name);
  if (mostAliases === undefined)
    return [problemAtNode(node, `{{#${name}}} is unknown; the blocks are ${[...BLOCKS.keys()].join(', ')}`)];
  if ((node.program?.blockParams?.length ?? 0) > mostAliases || node.inverse?.blockParams?.length) {
    const forms = 'write {{#each LIST as |item key|}} or {{#with VALUE as |name|}}';
    return [problemAtNode(node, `{{#${name}}} has no values for these names in "as |…|"`, forms)];
  }
  return lintParams(node, 1);
}

function lintParams(node: Call, expectedCount: number): Problems {
  const name = nameOf(node.path);
  const arity = expectedCount === 1 ? 'one value' : 'a name and a value';
  const isBlock = node.type === 'BlockStatement';
  const values = node.params.slice(expectedCount - 1);
  const start = `${isBlock ? '#' : ''}${name}${expectedCount > 1 ? ' "name"' : ''}`;
  if (values.length > 1 && values[0] && isPath(values[0]) && FUNCTIONS.has(nameOf(values[0])))
    return [problemAtNode(node, `${nameOf(values[0])} needs parentheses`, `write {{${start} (${written(values)})}}`)];

  // more arguments are allowed if they join values with a literal text
  const isJoined = !isBlock && values.some(({ type }) => type === 'StringLiteral');
  const form = `write {{${start} values.NAME}}`;
  const several = isBlock ? '(eq values.A "b")}} to compare' : 'values.A ":" values.B}} to join values with a text';

  const problems: TemplateProblem[] = [];
  if (values.length !== 1 && !isJoined)
    problems.push(problemAtNode(node, `{{${name}}} takes ${arity}`, `${form}, or {{${start} ${several}`));
  if (node.hash?.pairs.length) problems.push(problemAtNode(node, `{{${name}}} takes no options`, form));
  return [...problems, ...node.params.flatMap(lintArgument)];
}

function lintArgument(node: Node): Problems {
  if (isCall(node)) return lintSubexpression(node);
  if (!isPath(node) || isName(node)) return [];
  return [problemAtNode(node, `"${nameOf(node)}" is not a name`, suggestName(nameOf(node)))];
}

function isName({ data, parts }: hbs.AST.PathExpression): boolean {
  const [first = ''] = parts;
  if (parts.length > LIMITS.depth || parts.some((part) => /^__proto__$|\p{Cc}/u.test(part))) return false;
  if (data) return first === 'root' || (parts.length === 1 && ['index', 'key', 'first', 'last'].includes(first));
  return !first.startsWith('$');
}

function lintSubexpression(node: Call): Problems {
  const name = nameOf(node.path);
  const form = FUNCTIONS.get(name)?.form;
  if (!form) {
    const hint = `the helpers in parentheses are ${[...FUNCTIONS.keys()].join(', ')}`;
    return [problemAtNode(node, `"${name}" cannot be used inside another helper`, hint)];
  }

  const { length } = node.params;
  const hasRightCount = form.includes('…') ? length >= form.length - 1 : length === form.length;
  if (hasRightCount && !node.hash) return node.params.flatMap(lintArgument);
  return [problemAtNode(node, `${name} has the wrong arguments`, `write (${name} ${form.join(' ')})`)];
}

function lintPartial(node: Call): Problems {
  const name = nameOf(node.name);
  if (!name)
    return [problemAtNode(node, 'a value cannot choose a partial', 'write {{#if (eq values.A "b")}}{{> NAME}}{{/if}}')];
  if (node.params.length > 1 || node.hash?.pairs.some(({ key }) => !/^[A-Za-z][\w-]*$/.test(key)))
    return [problemAtNode(node, `{{> ${name}}} has the wrong arguments`, `write {{> ${name} CONTEXT name=VALUE}}`)];
  return argumentsIn(node).flatMap(lintArgument);
}

function lintDecorator(node: Call): Problems {
  const [name, ...others] = argumentsIn(node);
  const isInline = node.type === 'DecoratorBlock' && nameOf(node.path) === 'inline' && !node.program?.blockParams;
  if (isInline && name?.type === 'StringLiteral' && !others.length) return [];
  return [problemAtNode(node, 'this decorator is not supported', 'to define a partial, write {{#*inline "NAME"}}')];
}
