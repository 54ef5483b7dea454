import { editCommands, withThereFor } from '../../util/advice.ts';
import { placedMessage } from '../../util/errors.ts';
import type { Problem, Severity } from '../../util/problem.ts';
import { count, listed } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { wrap } from './format.ts';

/** Formats the problems of a running cluster, for `status` and the commands that also report them. */

interface ShownProblem extends Problem {
  /** Undefined if all problems are equally severe. */
  readonly severity?: Severity;
  readonly hint: string;
  /** Set if this problem is only a consequence of that one. */
  readonly causedBy?: ShownProblem | undefined;
}

/** The same problem on several nodes. */
type ProblemGroup = ShownProblem & { readonly nodes: readonly string[]; readonly members: readonly ShownProblem[] };

/** Maximum number of different problems in the text; -o json has all. */
const MAX_PROBLEMS = 20;

/** Maximum number of consequences in the text for one cause. */
const MAX_CONSEQUENCES = 6;

/** In a hint for several nodes, the placeholder for their `--node` options. */
const NODES_PLACEHOLDER = '\0';

/** The causes, each with its consequences and what to do. The same problem on several nodes is shown once. */
export function problemLines(problems: readonly ShownProblem[], io: TextOptions): readonly string[] {
  const causes = problems.filter(({ causedBy }) => !causedBy);
  const groups = grouped(causes, { byHint: true });
  // the longest severity and a gap; without severities, an indentation of four
  const width = Math.max(...groups.map(({ severity = '  ' }) => severity.length)) + 2;
  const indent = ' '.repeat(width);

  const lines = [io.color.bold(count(causes.length, 'problem'))];
  for (const group of groups.slice(0, MAX_PROBLEMS)) {
    if (group.severity) lines.push(...severityLines(group.severity, textOf(group), io, width));
    else lines.push(...wrap(textOf(group), io.columns, '  ', width));

    for (const text of consequenceTexts(group, problems, io))
      lines.push(...wrap(text, io.columns, `${indent}- `).map(io.color.dim));

    const hint = group.hint.replaceAll(NODES_PLACEHOLDER, nodeOptions(group.nodes));
    lines.push(...wrap(`what to do: ${hint}`, io, indent));
  }

  const hidden = groups.slice(MAX_PROBLEMS).reduce((sum, { members }) => sum + members.length, 0);
  if (hidden) lines.push(`and ${hidden} more (-o json lists all)`);
  return lines;
}

function consequenceTexts(
  { members }: ProblemGroup,
  problems: readonly ShownProblem[],
  { verbose }: TextOptions,
): readonly string[] {
  const consequences = problems.filter(({ causedBy }) => causedBy && members.includes(causedBy));
  const texts = grouped(consequences, { byHint: false }).map(textOf);
  if (verbose || texts.length <= MAX_CONSEQUENCES) return texts;

  const shown = texts.slice(0, MAX_CONSEQUENCES - 1);
  return [...shown, `and ${texts.length - shown.length} more consequences (--verbose lists them)`];
}

/** @param byHint problems with different hints stay separate */
function grouped(problems: readonly ShownProblem[], { byHint }: { readonly byHint: boolean }): readonly ProblemGroup[] {
  const groups = new Map<string, ProblemGroup>();
  for (const problem of problems) {
    const { severity, node, component, message } = problem;
    const hintForAnyNode = node === undefined ? problem.hint : withoutNode(problem.hint, node);
    const key = [severity, node === undefined, component, message, byHint && hintForAnyNode].join('\n');

    const group = groups.get(key);
    const nodes = [...(group?.nodes ?? [])];
    if (node !== undefined) nodes.push(node);
    groups.set(key, {
      ...problem,
      hint: group ? hintForAnyNode : problem.hint,
      nodes,
      members: [...(group?.members ?? []), problem],
    });
  }
  return [...groups.values()];
}

/** The message after `cp3 etcd: `, `etcd on cp1 and cp2: `, `cp1, cp2 and cp3: ` or `etcd: `. */
function textOf({ severity, component, nodes, message }: ProblemGroup): string {
  const names = listed(nodes, 4);
  const isComponentFirst = component !== undefined && (nodes.length > 1 || !severity);
  return isComponentFirst ? `${component} on ${names}: ${message}` : placedMessage({ node: names, component, message });
}

/**
 * A problem that begins with its coloured severity.
 * @param width of the column with the severity
 */
export function severityLines(
  severity: Severity,
  text: string,
  { columns, color }: TextOptions,
  width: number,
): readonly string[] {
  const [first = '', ...more] = wrap(text, columns, severity.padEnd(width));
  const paint = severity === 'error' ? color.red : color.yellow;
  return [`${paint(severity)}${first.slice(severity.length)}`, ...more];
}

/** ` --node cp1 --node cp2`. Many nodes get a placeholder, because a command without --node would change all nodes. */
function nodeOptions(nodes: readonly string[]): string {
  return nodes.length > 4 ? ' --node NODE' : nodes.map((node) => ` --node ${node}`).join('');
}

/** Makes a hint for one node apply to several. */
function withoutNode(hint: string, node: string): string {
  const option = new RegExp(` --node ${RegExp.escape(node)}(?= |$)`, 'g');
  const withPlaceholder = editCommands(hint, (line) => line.replaceAll(option, NODES_PLACEHOLDER));
  return withThereFor(node, withPlaceholder);
}

/** For the last line of `plan` and `apply`; '' if there are none. */
export function remainingProblems(problems: readonly ShownProblem[] = []): string {
  const { length } = problems.filter(({ causedBy }) => !causedBy);
  return length ? `; but the cluster has ${count(length, 'problem')} that \`apply\` does not repair` : '';
}
