/** `BootstrapError`, which ends a command with an exit status, and `Diagnostic`, which points to a place in the user's files. */

import type { Problem, Severity } from './problem.ts';
import type { UnsafeSetting } from './unsafe-setting.ts';

/** Error codes and their process exit statuses (as in sysexits, if there is an equivalent). */
export const EXIT_STATUS = {
  failed: 1,
  difference: 2,
  usage: 64,
  'cluster-file': 65,
  unreachable: 69,
  internal: 70,
  locked: 75,
  refused: 76,
} as const;

export type ErrorCode = keyof typeof EXIT_STATUS;

interface ErrorDetails {
  /** What the user can do about it; printed on a separate line. */
  readonly hint?: string;
  /** The node on which it happened. The message then starts with its name. */
  readonly node?: string | undefined;
  /** The file or URL that it is about. The message then starts with it, after the node. */
  readonly file?: string | undefined;
  /** A request, a login or a command on a node timed out. Default: whether `cause` did. */
  readonly timedOut?: boolean;
  /** The individual diagnostics, if the error summarizes several. */
  readonly diagnostics?: readonly Diagnostic[];
  /** The file that does not exist, as messages show it. */
  readonly missingFile?: string | undefined;
  /** The command failed only because `--node` limits it to some nodes. */
  readonly needsAllNodes?: boolean;
  readonly cause?: unknown;
}

/**
 * An error for the user. Any other error that reaches `src/cli` is a bug.
 * Unlike that of other problems, its `message` starts with its place, because callers of the library and stack traces show nothing else.
 */
export class BootstrapError extends Error implements Problem {
  override readonly name = 'BootstrapError';
  readonly code: ErrorCode;
  readonly hint: string | undefined;
  readonly node: string | undefined;
  readonly file: string | undefined;
  readonly messageWithoutPlace: string;
  readonly timedOut: boolean;
  readonly diagnostics: readonly Diagnostic[];
  readonly missingFile: string | undefined;
  readonly needsAllNodes: boolean;

  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(afterPlaces([details.node, details.file], message), { cause: details.cause });
    this.code = code;
    this.hint = details.hint;
    this.node = details.node;
    this.file = details.file;
    this.messageWithoutPlace = message;
    this.timedOut = details.timedOut ?? isTimeout(details.cause);
    this.diagnostics = details.diagnostics ?? [];
    this.missingFile = details.missingFile;
    this.needsAllNodes = details.needsAllNodes ?? false;
  }
}

const afterPlaces = (places: readonly (string | undefined)[], message: string): string =>
  [...places.filter(Boolean), message].join(': ');

/** A position in a text file; line and column start at 1. */
export interface Place {
  readonly file: string;
  readonly line: number;
  readonly column: number;
}

/** Where a value comes from. */
export type Origin =
  | { readonly kind: 'file'; readonly place: Place }
  /** `uses`: in the template of a profile, the settings on which this line depends. */
  | { readonly kind: 'profile'; readonly profile: string; readonly place: Place; readonly uses?: readonly Located[] }
  /** An option of the command line, as the user would write it: `--set spec.x=1`. */
  | { readonly kind: 'option'; readonly text: string }
  /** A default; `rule` explains it to the user. */
  | { readonly kind: 'default'; readonly rule: string };

/** The path of a value in its document (`spec.nodes[1].addresses[0]`) and its origin. */
export interface Located {
  readonly path: string;
  readonly origin: Origin;
}

/** An error or warning about the user's files or options. */
export interface Diagnostic extends Problem {
  readonly severity: Severity;
  readonly at?: Located;
  readonly hint?: string;
  /**
   * Something that a setting refers to, such as a file or an address, is not in the cluster file, but may exist on the node.
   * Only `config validate` treats this as an error.
   */
  readonly dependsOnNode?: true;
  /** The cluster cannot work with this setting, although its programs start. */
  readonly unsafe?: UnsafeSetting;
}

/** If `using` fails to close a resource after an error, it throws both as one. The first error is the one that the user needs. */
export const firstError = (error: unknown): unknown =>
  error instanceof SuppressedError ? firstError(error.suppressed) : error;

/** The message of anything that was thrown. */
export const errorText = (error: unknown): string => (error instanceof Error ? error.message : String(error));

/** The message of an error, for a sentence that already names this node. */
export function errorTextOn(node: string, error: unknown): string {
  if (!(error instanceof BootstrapError) || error.node !== node) return errorText(error);
  return afterPlaces([error.file], error.messageWithoutPlace);
}

/** Whether anything that was thrown is a timeout, or was caused by one. */
export const isTimeout = (error: unknown): boolean => error instanceof BootstrapError && error.timedOut;

/** A copy of an error with a different hint. */
export function replaceHint(cause: BootstrapError, hint: string): BootstrapError {
  const { code, messageWithoutPlace, node, file, diagnostics } = cause;
  return new BootstrapError(code, messageWithoutPlace, { hint, node, file, diagnostics, cause });
}

/** The diagnostics that an error consists of. */
export function diagnosticsOf(error: unknown): readonly Diagnostic[] {
  if (!(error instanceof BootstrapError)) return [errorAt(undefined, errorText(error))];
  return error.diagnostics.length ? error.diagnostics : [errorAt(undefined, error.message, error.hint)];
}

export function errorAt(at: Located | undefined, message: string, hint?: string): Diagnostic {
  return { severity: 'error', message, ...(at && { at }), ...(hint && { hint }) };
}

export function warningAt(at: Located | undefined, message: string, hint?: string): Diagnostic {
  return { ...errorAt(at, message, hint), severity: 'warning' };
}

/** An error of the cluster file, or a file that belongs to it, with a single place. */
export function placedError(at: Located | undefined, message: string, hint?: string, code?: string): BootstrapError {
  const diagnostic = errorAt(at, message, hint);
  return new BootstrapError('cluster-file', message, { diagnostics: [code ? { ...diagnostic, code } : diagnostic] });
}

/** A diagnostic without a place, which the caller adds. */
export function error(message: string, hint?: string): Diagnostic {
  return errorAt(undefined, message, hint);
}

export function warning(message: string, hint?: string): Diagnostic {
  return warningAt(undefined, message, hint);
}

/** `cluster.yaml:12:9`, `--set spec.x=1`, or `default`. */
export function describeOrigin(origin: Origin): string {
  if (origin.kind === 'default') return 'default';
  if (origin.kind === 'option') return origin.text;
  return `${origin.place.file}:${origin.place.line}:${origin.place.column}`;
}

/** A problem in one line: its place, its message and its hint. */
export function describeDiagnostic(problem: Problem): string {
  const text = placedMessage(problem);
  return problem.hint ? `${text}; ${problem.hint}` : text;
}

/**
 * The message after its place: `cluster.yaml:12:9: spec.nodes[1].addresses[0]: "10.0.0.999" is not an IP address`, or
 * `cp3 etcd: its member is unhealthy`.
 */
export function placedMessage({ at, node, component, message }: Problem): string {
  const inFile = at ? [describeOrigin(at.origin), at.path] : [];
  const inCluster = [node, component].filter(Boolean).join(' ');
  return afterPlaces([...inFile, inCluster], message);
}

/** Removes duplicates (a cluster-wide value is checked once for every node) and sorts by position. */
export function uniqueDiagnostics(diagnostics: readonly Diagnostic[]): readonly Diagnostic[] {
  const seen = new Map<string, Diagnostic>();
  for (const diagnostic of diagnostics) {
    const key = `${diagnostic.severity} ${describeDiagnostic(diagnostic)}`;
    if (!seen.has(key)) seen.set(key, diagnostic);
  }

  return [...seen.values()].sort((a, b) => comparePlaces(placeOf(a), placeOf(b)));
}

const placeOf = ({ at }: Diagnostic): Place | undefined => (at && 'place' in at.origin ? at.origin.place : undefined);

/** Diagnostics without a place come last. */
function comparePlaces(a: Place | undefined, b: Place | undefined): number {
  if (!a || !b) return Number(!a) - Number(!b);

  // the first call of localeCompare takes 5 ms
  const byFile = a.file === b.file ? 0 : a.file.localeCompare(b.file);
  return byFile || a.line - b.line || a.column - b.column;
}

/** The code of a failed system call (`ENOENT`); undefined for other errors. */
export function systemErrorCode(error: unknown): string | undefined {
  if (!(error instanceof Error) || !('code' in error) || !('syscall' in error)) return undefined;
  return typeof error.code === 'string' ? error.code : undefined;
}

/** The message of a system error without code, call and path: `permission denied`. */
export function systemErrorReason(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return /^[A-Z0-9_]+: (.+?), \w+(?: '|$)/.exec(error.message)?.[1] ?? error.message;
}

/**
 * For `catch`: turns every BootstrapError into undefined, and rethrows bugs. That includes timeouts, lost connections and interruptions,
 * so undefined means "unknown", not "does not exist".
 */
export function ignoreBootstrapError(error: unknown): undefined {
  if (!(error instanceof BootstrapError)) throw error;
}

/** Like `ignoreBootstrapError`, for a synchronous function whose error is reported elsewhere. */
export function unlessInvalid<T>(make: () => T): T | undefined {
  try {
    return make();
  } catch (error) {
    return ignoreBootstrapError(error);
  }
}
