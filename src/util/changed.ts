import { BootstrapError } from './errors.ts';

/*
 * A check that stops a command says "nothing was changed", but knows only its own step. Commands such as `recover`, `upgrade` and
 * rotations run the same checks again after earlier steps. So the command records its first change here, and its error is corrected.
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

/** Corrects the claim that nothing was changed, if the command has changed something. The script on the nodes makes it too. */
export function withoutFalseClaim(text: string): string {
  return hasChanged ? text.replace(/\b(n)o(?:thing| node) was changed/gi, '$1o further changes were made') : text;
}

/** The error that ends a command, with `withoutFalseClaim` applied to its texts. */
export function correctClaims(error: unknown): unknown {
  if (!hasChanged || !(error instanceof BootstrapError)) return error;
  const { code, text, hint = '' } = error;
  return new BootstrapError(code, withoutFalseClaim(text), { ...error, hint: withoutFalseClaim(hint) });
}
