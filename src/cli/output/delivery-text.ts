import { count, groupByKey, listed } from '../../util/text.ts';
import type { DeliveryStep, PlannedStep } from '../../workflows/rotation/manual/steps.ts';
import type { PhaseChanges } from '../../workflows/rotation/phase-changes.ts';
import type { TextOptions } from '../io.ts';
import { wrap } from './format.ts';

/** Which manifests a phase of a rotation changes, or why it changes none. */
export function regeneratedText(changes: readonly PhaseChanges[], directory: string): string {
  const files = changes.flatMap(({ changed }) => changed);
  const pods = files.flatMap(({ effect }) => (effect.kind === 'manifest' ? effect.pod : []));
  if (!pods.length)
    return `Regenerated ${count(files.length, 'certificate file')} in ${directory}/. No manifest changes, because the components reload these files.`;
  return `Regenerated certificate files and ${count(pods.length, 'manifest')} in ${directory}/: ${listed([...new Set(pods)], 8)}.`;
}

const numbered = (index: number): string => `${index + 1}. `.padStart(4);

/** Each step with its files and commands, numbered by its position in the JSON output. */
export function detailedStepLines(steps: readonly DeliveryStep[], io: TextOptions): readonly string[] {
  return steps.flatMap(({ text, nodes, files, commands }, i) => [
    ...wrap(nodes.length ? `${nodes.join(', ')}: ${text}` : text, io, numbered(i)),
    ...[...files, ...commands.flatMap((command) => command.split('\n'))].map((line) => `      ${line}`),
  ]);
}

/** The summaries of the steps. Nodes with the same steps share one list. */
export function shortStepLines(steps: readonly PlannedStep[], io: TextOptions): readonly string[] {
  const lines: string[] = [];
  // consecutive steps on nodes are collected until the next general step
  let onNodes: PlannedStep[] = [];
  for (const step of steps.filter(({ summary }) => summary)) {
    if (step.nodes.length) {
      onNodes.push(step);
      continue;
    }
    lines.push(...nodeLines(onNodes, io), ...wrap(step.summary, io, '  - '));
    onNodes = [];
  }
  return [...lines, ...nodeLines(onNodes, io)];
}

function nodeLines(steps: readonly PlannedStep[], io: TextOptions): readonly string[] {
  const byNode = groupByKey(steps.flatMap(({ nodes, summary }) => nodes.map((node) => [node, summary] as const)));
  const bySteps = groupByKey([...byNode].map(([node, summaries]) => [summaries.join('\n'), node]));
  return [...bySteps].flatMap(([summaries, nodes]) => [
    ...wrap(`On ${listed(nodes, 7)}${nodes.length > 1 ? ', one node at a time' : ''}:`, io, '  - '),
    ...summaries.split('\n').flatMap((summary) => wrap(summary, io, '      ', 8)),
  ]);
}
