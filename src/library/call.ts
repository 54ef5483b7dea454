import { forgetUnlocked, givenIdentity } from '../directory/keys/unlock.ts';
import type { Workspace } from '../directory/workspace.ts';
import { openWorkspace, type WorkspaceOptions } from '../directory/workspace.ts';
import { describeOutdatedUserData } from '../output/user-data/workflow/outdated-warning.ts';
import type { IdentityCache } from '../pki/age/identities.ts';
import { readReplaced, undeliveredByNode } from '../pki/records/undelivered.ts';
import { openPlainStore } from '../pki/store.ts';
import type { Caller } from '../session/caller.ts';
import { type Run, runWorkflow } from '../session/run.ts';
import { plainText } from '../util/advice.ts';
import { forgetChanges } from '../util/changed.ts';
import {
  BootstrapError,
  type Diagnostic,
  errorText,
  firstError,
  placedMessage,
  uniqueDiagnostics,
  warning,
} from '../util/errors.ts';
import { convertFileError } from '../util/file-error.ts';
import { forgetSecrets, hideSecrets, withoutSecrets } from '../util/known-secrets.ts';
import { describeUrgent } from '../workflows/certs/undelivered.ts';
import type { WithWarnings } from './api.ts';

/** Runs the functions of the library: opens the workspace, collects warnings, and removes secrets from errors. */

/** Secrets and decrypted files are known to the whole process, so calls run one at a time, as separate commands would. */
let lastCall: Promise<unknown> = Promise.resolve();

type Work<T> = (caller: Caller, workspace: Workspace) => Promise<T>;

/**
 * Runs one function of the library, and adds its warnings to the result.
 * @throws BootstrapError only, and without secrets
 */
export function call<T extends object>(options: WorkspaceOptions, work: Work<T>): Promise<T & WithWarnings> {
  const result = lastCall.then(() => callAlone(options, work));
  // The queue must not keep the result, which can contain keys.
  lastCall = Promise.allSettled([result]).then(() => {});
  return result;
}

async function callAlone<T extends object>(options: WorkspaceOptions, work: Work<T>): Promise<T & WithWarnings> {
  const warnings: Diagnostic[] = [];
  const caller = silentCaller(warnings);
  // The paths that the call has changed in nodes/; undefined if it has not written nodes/ at all.
  let changed: readonly string[] | undefined;
  const onNodesWritten = (_: Workspace, paths: readonly string[]) => {
    changed = [...(changed ?? []), ...paths];
  };

  try {
    const workspace = openWorkspace(caller, { ...options, onNodesWritten });
    const result = await work(caller, workspace);
    if (changed) caller.report(await warnAfterRendering(workspace, changed));
    return { ...result, warnings: publicDiagnostics(warnings) };
  } catch (error) {
    throw publicError(convertFileError(firstError(error)), warnings);
  } finally {
    forgetChanges();
    forgetSecrets();
    forgetUnlocked();
  }
}

/** It never prompts, and collects what a command would print as warnings. */
function silentCaller(warnings: Diagnostic[]): Caller {
  const cache: IdentityCache = new Map();
  const onEvent: Run['onEvent'] = (event) => {
    if (event.kind === 'warning') warnings.push(warning(event.message, event.hint));
    if (event.kind === 'diagnostics') warnings.push(...event.diagnostics);
  };

  return {
    canPrompt: () => false,
    unlocking: ({ show }) => ({ show, cache, identity: givenIdentity(), askPassphrase }),
    report: (diagnostics) => void warnings.push(...diagnostics),
    holding: (lock, _, work) => work().finally(() => lock.release()),
    withRun: (options, work) => runWorkflow(options, { signal: new AbortController().signal, onEvent }, work),
  };
}

async function askPassphrase(file: string): Promise<never> {
  throw new BootstrapError('usage', `${file} needs a passphrase, and the library does not prompt`, {
    hint: 'set BOOTSTRAP_AGE_IDENTITY to an identity without one: `age -d pki/identity.age` prints it',
  });
}

async function warnAfterRendering(workspace: Workspace, changed: readonly string[]): Promise<readonly Diagnostic[]> {
  const undelivered = describeUrgent(undeliveredByNode(readReplaced(openPlainStore(workspace.dir)), new Date()));
  const outdated = await describeOutdatedUserData(workspace, {}, changed);
  return [undelivered, outdated].flatMap((text) => (text ? warning(text) : []));
}

const publicText = (text: string): string => hideSecrets(plainText(text));

/** Hides the secret values in the texts of a result, as `-o json` does. Not for results that deliver secrets. */
export const withHiddenSecrets = <T>(data: T): T =>
  JSON.parse(JSON.stringify(data), (_, value) => (typeof value === 'string' ? publicText(value) : value));

function publicDiagnostics(diagnostics: readonly Diagnostic[]): readonly Diagnostic[] {
  return uniqueDiagnostics(diagnostics).map((each) => ({
    severity: each.severity,
    message: publicText(placedMessage(withoutSecrets(each))),
    ...(each.hint && { hint: publicText(each.hint) }),
  }));
}

/** The cause is left out, because it can quote secrets. The warnings are kept: some explain the error, or are not repeated. */
function publicError(error: unknown, warnings: readonly Diagnostic[]): BootstrapError {
  if (!(error instanceof BootstrapError)) {
    const stack = error instanceof Error ? (error.stack ?? '') : '';
    return new BootstrapError('internal', publicText(errorText(error)), {
      hint: `this is a bug in bootstrap; please report it with this stack trace: ${publicText(stack)}`,
    });
  }

  const { code, messageWithoutPlace, node, file, hint, timedOut } = error;
  const diagnostics = publicDiagnostics([...error.diagnostics, ...warnings]);
  return new BootstrapError(code, publicText(messageWithoutPlace), {
    node,
    file: file && publicText(file),
    timedOut,
    diagnostics,
    ...(hint && { hint: publicText(hint) }),
  });
}
