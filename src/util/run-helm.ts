/** Runs the `helm` program. `clients/helm.ts` adds access to a cluster. */

import { join } from 'node:path';
import { BootstrapError } from './errors.ts';
import type { JsonMap } from './json.ts';
import { disposableRunDir, MEBIBYTE, PROGRAM_STATUS, runProgram } from './run-program.ts';
import { withoutSecrets } from './secret.ts';
import { oneLine } from './text.ts';
import { flowValue } from './yaml-emit.ts';

export interface HelmOptions {
  /** What is done, for messages. */
  readonly what: string;
  /** The URL of the proxy to the API. Without it, Helm has no cluster. */
  readonly proxyUrl?: string;
  /** Passed on stdin, because they may contain secrets. */
  readonly values?: JsonMap;
  /** Texts that must not appear in an error. */
  readonly secrets?: readonly string[];
  readonly signal?: AbortSignal | undefined;
}

/**
 * Runs the user's `helm`, without plugins and without the user's kubeconfig.
 * @returns its output
 * @throws BootstrapError `failed` with Helm's error, or if it is not installed
 */
export async function runHelm(
  args: readonly string[],
  { what, proxyUrl, values, secrets = [], signal }: HelmOptions,
): Promise<string> {
  using dir = disposableRunDir(process.env['XDG_RUNTIME_DIR']);
  const variablesToUnset = Object.keys(process.env).filter((name) =>
    /^HELM_(?:KUBE|DRIVER|DEBUG|MAX_HISTORY)/.test(name),
  );
  const env = {
    ...Object.fromEntries(variablesToUnset.map((name) => [name, undefined])),
    HELM_KUBEAPISERVER: proxyUrl,
    HELM_PLUGINS: join(dir.path, 'plugins'),
    KUBECACHEDIR: dir.path,
    KUBECONFIG: join(dir.path, 'none'),
  };

  // without the line break, Helm 4 drops values whose length is a multiple of 4096 (helm/helm#32506)
  const input = values && Buffer.from(`${flowValue(values)}\n`);
  const command = ['helm', ...args, ...(input ? ['--values=-'] : [])];
  const options = { env, maxBytes: 256 * MEBIBYTE, ...(input && { input }), ...(signal && { signal }) };
  const { status, stdout, stderr } = await runProgram(command, options);
  if (status === 0) return await stdout.toString();

  if (signal?.aborted) throw new BootstrapError('failed', 'interrupted');
  if (status === PROGRAM_STATUS.notFound) throw new HelmMissing();
  throw new BootstrapError('failed', `${what}: ${errorIn(stderr.toString(), proxyUrl, secrets)}`);
}

export const INSTALL_HELM = 'install Helm 3.17 or later on this machine, and run the command again';

export class HelmMissing extends BootstrapError {
  constructor() {
    super('failed', 'helm is not installed, which the charts of the cluster file need', { hint: INSTALL_HELM });
  }
}

let version: Promise<string> | undefined;

export function helmVersion(): Promise<string> {
  version ??= runHelm(['version', '--short'], { what: 'helm version' });
  return version;
}

export const hasHelm = (): Promise<boolean> =>
  helmVersion().then(
    () => true,
    (error: unknown) => !(error instanceof HelmMissing),
  );

/** Everything up to the first `Error: ` or `Error: UPGRADE FAILED: `, and Helm's advice to use --debug. */
const TEXT_AROUND_ERROR = /^(?:.*?\n)??Error: (?:[A-Z]+ FAILED: )?|Use --debug flag[^\n]*/gs;

const QUOTED_OBJECT = /Invalid value: "(?:\{|map\[)(?:[^"\\]|\\.)*"/g;

/** Helm's error without its warnings, and without the objects that the API server quotes if it rejects a patch. */
function errorIn(stderr: string, proxyUrl: string | undefined, secrets: readonly string[]): string {
  const text = (proxyUrl ? stderr.replaceAll(proxyUrl, '') : stderr)
    .replace(TEXT_AROUND_ERROR, '')
    .replace(QUOTED_OBJECT, 'Invalid value');
  return oneLine(withoutSecrets(text, secrets), 1000);
}
