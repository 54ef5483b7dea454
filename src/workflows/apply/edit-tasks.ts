import type { AnyTask, Phase, PhaseListBuilder } from './task.ts';

/** Derives the tasks of a command from those of another one. */

/** @throws Error if the task that the edit refers to (its anchor) is missing, so that no safety check gets lost unnoticed */
type TaskEdit = (phases: readonly Phase[]) => readonly Phase[];

/** Applies the edits in their order. */
export function editTasks(list: PhaseListBuilder, ...edits: readonly TaskEdit[]): PhaseListBuilder {
  return (cluster) => edits.reduce((phases, edit) => edit(phases), list(cluster));
}

export const insertBefore = (anchor: AnyTask, added: AnyTask): TaskEdit => splice(anchor, [added, anchor]);

export const insertAfter = (anchor: AnyTask, added: AnyTask): TaskEdit => splice(anchor, [anchor, added]);

export const replaceTask = (anchor: AnyTask, replacement: AnyTask): TaskEdit => splice(anchor, [replacement]);

export const removeTask = (anchor: AnyTask): TaskEdit => splice(anchor, []);

function splice(anchor: AnyTask, replacements: readonly AnyTask[]): TaskEdit {
  return (phases) => {
    if (!phases.some(({ tasks }) => tasks.includes(anchor))) throw new Error('the list does not have the task to edit');
    return phases.map((phase) => ({
      ...phase,
      tasks: phase.tasks.flatMap((task) => (task === anchor ? replacements : [task])),
    }));
  };
}
