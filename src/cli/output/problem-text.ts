import type { ClusterProblem } from '../../health/causes/problem.ts';
import { count, listed } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { severityLines, wrap } from './format.ts';

interface ShownProblem extends Omit<ClusterProblem, 'severity'> {
  /** Undefined if all problems are equally severe. */
  readonly severity?: ClusterProblem['severity'];
  /** Its subject; a problem of a node has neither. */
  readonly component?: string | undefined;
  readonly pod?: string | undefined;
  /** Set for a consequence. */
  readonly causedBy?: ShownProblem | undefined;
}

/** The same problem on several nodes. */
type ProblemGroup = ShownProblem & { readonly nodes: readonly string[]; readonly members: readonly ShownProblem[] };

/** Maximum number of different problems in the text; -o json has all. */
const MAX_PROBLEMS = 20;

/** The same for the consequences of one cause. */
const MAX_CONSEQUENCES = 6;

const NODES = '\0';

/** The causes, each with its consequences and what to do. The same problem on several nodes is shown once. */
export function problemLines(problems: readonly ShownProblem[], io: TextOptions): readonly string[] {
  const causes = problems.filter(({ causedBy }) => !causedBy);
  const all = grouped(causes, true);
  const width = Math.max(...all.map(({ severity = '  ' }) => severity.length)) + 2;
  const indent = ' '.repeat(width);
  const hidden = all.slice(MAX_PROBLEMS).reduce((sum, { members }) => sum + members.length, 0);

  return [
    io.color.bold(count(causes.length, 'problem')),
    ...all.slice(0, MAX_PROBLEMS).flatMap((group) => {
      const { severity, nodes, members } = group;
      const hint = `what to do: ${group.hint.replaceAll(NODES, nodeOptions(nodes))}`;
      const effects = grouped(
        problems.filter(({ causedBy }) => causedBy && members.includes(causedBy)),
        false,
      ).map(textOf);
      const most = io.verbose || effects.length <= MAX_CONSEQUENCES ? effects.length : MAX_CONSEQUENCES - 1;
      const more =
        effects.length > most ? [`and ${effects.length - most} more consequences (--verbose lists them)`] : [];
      return [
        ...(severity
          ? severityLines(severity, textOf(group), io, width)
          : wrap(textOf(group), io.columns, '  ', width)),
        ...[...effects.slice(0, most), ...more]
          .flatMap((text) => wrap(text, io.columns, `${indent}- `))
          .map(io.color.dim),
        ...wrap(hint, io, indent),
      ];
    }),
    ...(hidden ? [`and ${hidden} more (-o json lists all)`] : []),
  ];
}

/** @param byHint problems with different hints stay separate */
function grouped(problems: readonly ShownProblem[], byHint: boolean): readonly ProblemGroup[] {
  const groups = new Map<string, ProblemGroup>();
  for (const problem of problems) {
    const { severity, node, component, pod, what } = problem;
    const general = node === undefined ? problem.hint : withoutNode(problem.hint, node);
    const key = [severity, node === undefined, component ?? pod, what, byHint && general].join('\n');
    const before = groups.get(key);
    const nodes = [...(before?.nodes ?? []), ...(node === undefined ? [] : [node])];
    groups.set(key, {
      ...problem,
      hint: before ? general : problem.hint,
      nodes,
      members: [...(before?.members ?? []), problem],
    });
  }
  return [...groups.values()];
}

const textOf = (group: ProblemGroup): string => `${subjectText(group)}${group.what}`;

/** `cp3 etcd: `, `etcd on cp1 and cp2: `, `cp1, cp2 and cp3: `, `etcd: `, ''. */
function subjectText({ severity, component, pod, nodes }: ProblemGroup): string {
  const names = listed(nodes, 4);
  const subject = component ?? pod;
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

/** For the last line of `plan` and `apply`; '' if there are none. */
export function remainingProblems(problems: readonly ShownProblem[] = []): string {
  const { length } = problems.filter(({ causedBy }) => !causedBy);
  return length ? `; but the cluster has ${count(length, 'problem')} that \`apply\` does not repair` : '';
}
