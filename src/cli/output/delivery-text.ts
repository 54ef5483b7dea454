import { count, listed } from '../../util/text.ts';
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

/** Each step with its commands, numbered by its position in the JSON output. */
export function detailedStepLines(steps: readonly DeliveryStep[], io: TextOptions): readonly string[] {
  return steps.flatMap(({ text, nodes, commands }, i) => [
    ...wrap(nodes.length ? `${nodes.join(', ')}: ${text}` : text, io, numbered(i)),
    ...commands.flatMap((command) => command.split('\n')).map((line) => `      ${line}`),
  ]);
}

export const shortStepLines = (steps: readonly PlannedStep[], io: TextOptions): readonly string[] =>
  steps
    .filter(({ summary }) => summary)
    .flatMap(({ nodes, summary }) => wrap(nodes.length ? `On ${listed(nodes, 7)}: ${summary}` : summary, io, '  - '));
