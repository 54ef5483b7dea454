import type { PhaseEffects } from '../../directory/phase-changes.ts';
import { describeManifests } from '../../rules/manifest-reasons.ts';
import { count, listed } from '../../util/text.ts';
import type { DeliveryStep, PlannedStep } from '../../workflows/rotation/manual/steps.ts';
import type { TextOptions } from '../io.ts';
import { wrap } from './format.ts';
import { manifestsData } from './render-text.ts';

/** Formats what a phase of a rotation changes, and the steps with which the user delivers it without SSH. */

/**
 * Which manifests a phase of a rotation changes and why, or why it changes none.
 * @param verb starts the first sentence
 */
export function regeneratedLines(
  { files, manifests }: PhaseEffects,
  { verb, directory }: { readonly verb: string; readonly directory: string },
  io: TextOptions,
): readonly string[] {
  const others = count(files.length - manifests.length, 'file');
  if (!manifests.length)
    return wrap(
      `${verb} ${others} in ${directory}/. No manifest changes, because the components reload these files.`,
      io,
    );

  return [
    ...wrap(
      `${verb} ${count(manifests.length, 'manifest')} and ${others} with certificates or keys in ${directory}/:`,
      io,
    ),
    ...describeManifests(manifests).flatMap((line) => wrap(line, io, '  ', 4)),
  ];
}

/** The keys `files` and `manifests` of `-o json`. */
export const effectsData = ({ files, manifests }: PhaseEffects) => ({
  files: files.map(({ node, path }) => ({ node, path })),
  manifests: manifestsData(manifests),
});

const numbered = (index: number): string => `${index + 1}. `.padStart(4);

/** Each step with its commands, numbered by its position in the JSON output. */
export function detailedStepLines(steps: readonly DeliveryStep[], io: TextOptions): readonly string[] {
  return steps.flatMap(({ text, nodes, commands }, i) => [
    ...wrap(nodes.length ? `${nodes.join(', ')}: ${text}` : text, io, numbered(i)),
    ...commands.flatMap((command) => command.split('\n')).map((line) => `      ${line}`),
  ]);
}

/** One line for each step, without its commands. Steps without a summary are left out. */
export const shortStepLines = (steps: readonly PlannedStep[], io: TextOptions): readonly string[] =>
  steps
    .filter(({ summary }) => summary)
    .flatMap(({ nodes, summary }) => wrap(nodes.length ? `On ${listed(nodes, 7)}: ${summary}` : summary, io, '  - '));
