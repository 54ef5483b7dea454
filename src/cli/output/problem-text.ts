import type { ClusterProblem } from '../../health/problem.ts';
import { count, listed } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { severityLines, wrap } from './format.ts';

interface ShownProblem extends Omit<ClusterProblem, 'severity'> {
  /** Undefined if all problems are equally severe. */
  readonly severity?: ClusterProblem['severity'];
  /** Its subject; a problem of a node has neither. */
  readonly component?: string | undefined;
  readonly pod?: string | undefined;
}

/** The same problem on several nodes. */
type ProblemGroup = ShownProblem & { readonly nodes: readonly string[] };

/** Maximum number of different problems in the text; -o json has all. */
const MAX_PROBLEMS = 20;

const NODES = '\0';

/** The problems with what to do. The same problem on several nodes is shown once. */
export function problemLines(problems: readonly ShownProblem[], io: TextOptions): readonly string[] {
  const groups = new Map<string, ProblemGroup>();
  for (const problem of problems) {
    const { severity, node, component, pod, what } = problem;
    const general = node === undefined ? problem.hint : withoutNode(problem.hint, node);
    const key = [severity, node === undefined, component ?? pod, what, general].join('\n');
    const before = groups.get(key);
    const nodes = [...(before?.nodes ?? []), ...(node === undefined ? [] : [node])];
    groups.set(key, { ...problem, hint: before ? general : problem.hint, nodes });
  }
  const all = [...groups.values()];
  const width = Math.max(...all.map(({ severity = '  ' }) => severity.length)) + 2;
  const hidden = all.slice(MAX_PROBLEMS).reduce((sum, { nodes }) => sum + Math.max(1, nodes.length), 0);
  return [
    io.color.bold(count(problems.length, 'problem')),
    ...all.slice(0, MAX_PROBLEMS).flatMap((group) => {
      const { severity, what, nodes } = group;
      const text = `${subjectText(group)}${what}`;
      const hint = `what to do: ${group.hint.replaceAll(NODES, nodeOptions(nodes))}`;
      return [
        ...(severity ? severityLines(severity, text, io, width) : wrap(text, io.columns, '  ', width)),
        ...wrap(hint, io, ' '.repeat(width)).map(io.color.dim),
      ];
    }),
    ...(hidden ? [`and ${hidden} more (-o json lists all)`] : []),
  ];
}

/** `cp3 etcd: `, `etcd on cp1 and cp2: `, `cp1, cp2 and cp3: `, `etcd: `, ''. */
function subjectText({ severity, component, pod, nodes }: ProblemGroup): string {
  const [names, subject] = [listed(nodes, 4), component ?? pod];
  const isPlace = subject !== undefined && (nodes.length > 1 || !severity);
  const who = isPlace ? `${subject} on ${names}` : [names, subject].filter(Boolean).join(' ');
  return who && `${who}: `;
}

/** ` --node cp1 --node cp2`: a command for some nodes must not be applied to all. */
function nodeOptions(nodes: readonly string[]): string {
  return nodes.length > 4 ? ' --node NODE' : nodes.map((node) => ` --node ${node}`).join('');
}

/** Makes a hint for one node apply to several. */
function withoutNode(hint: string, node: string): string {
  const name = node.replaceAll(/[.*+?^${}()|[\]\\]/g, '\\$&');
  return hint
    .replaceAll(new RegExp(` --node ${name}(?=[ \`])`, 'g'), NODES)
    .replaceAll(new RegExp(`\\bon ${name}(?=[\\s,;:?]|$)`, 'g'), 'there');
}
