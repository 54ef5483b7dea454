/*
 * Errors tell the user whether anything was changed. A failing check cannot know that: commands such as `recover`, `upgrade` and
 * rotations run the same checks again after earlier steps. So a command records its first change here, and errors look it up.
 */

let hasChanged = false;

/** Call it before the running command changes a machine, the API or the cluster file. */
export function markChanged(): void {
  hasChanged = true;
}

/** For the start of a command. */
export function forgetChanges(): void {
  hasChanged = false;
}

/** The outcome of an error that stops a step before it changes anything. */
export function nothingChanged(subject: 'nothing' | 'no node' = 'nothing'): string {
  return hasChanged ? 'no further changes were made' : `${subject} was changed`;
}
