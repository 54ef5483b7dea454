import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { decodeBase64, PATHS, type Secret } from '../kubernetes/api/objects.ts';
import { MEBIBYTE, makeRunDir, PROGRAM_STATUS, removeRunDir, runProgram } from '../machines/run-program.ts';
import { BootstrapError } from '../util/errors.ts';
import type { JsonMap } from '../util/json.ts';
import { withoutSecrets } from '../util/secret.ts';
import { oneLine } from '../util/text.ts';
import { flowValue } from '../util/yaml-emit.ts';
import type { ApiClient } from './api-client.ts';
import { type HelmGuard, startProxy } from './helm-proxy.ts';

interface HelmOptions {
  /** What is done, for messages. */
  readonly what: string;
  /** Without it, Helm has no cluster. */
  readonly api?: ApiClient;
  /** Without it, Helm can only read the cluster. */
  readonly guard?: HelmGuard | undefined;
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
  { what, api, guard, values, secrets = [], signal }: HelmOptions,
): Promise<string> {
  const dir = makeRunDir(process.env['XDG_RUNTIME_DIR']);
  const proxy = api && (await startProxy(api, guard));
  const variablesToUnset = Object.keys(process.env).filter((name) => /^HELM_(?:KUBE|DRIVER|DEBUG)/.test(name));
  const env = {
    ...Object.fromEntries(variablesToUnset.map((name) => [name, undefined])),
    HELM_KUBEAPISERVER: proxy?.url,
    HELM_PLUGINS: join(dir, 'plugins'),
    KUBECACHEDIR: dir,
    KUBECONFIG: join(dir, 'none'),
  };

  try {
    // without the line break, Helm 4 drops values whose length is a multiple of 4096 (helm/helm#32506)
    const input = values && Buffer.from(`${flowValue(values)}\n`);
    const command = ['helm', ...args, ...(input ? ['--values=-'] : [])];
    const options = { env, maxBytes: 256 * MEBIBYTE, ...(input && { input }), ...(signal && { signal }) };
    const { status, stdout, stderr } = await runProgram(command, options);
    if (status === 0) return stdout.toString();

    if (signal?.aborted) throw new BootstrapError('failed', 'interrupted');
    if (status === PROGRAM_STATUS.notFound) throw new HelmMissing();
    throw new BootstrapError('failed', `${what}: ${errorIn(stderr.toString(), proxy?.url, secrets)}`);
  } finally {
    proxy?.close();
    removeRunDir(dir);
  }
}

export const INSTALL_HELM = 'install Helm 3.17 or later on this machine, and run the command again';

export class HelmMissing extends BootstrapError {
  constructor() {
    super('failed', 'helm is not installed, which the charts of the cluster file need', { hint: INSTALL_HELM });
  }
}

let version: Promise<string> | undefined;

function helmVersion(): Promise<string> {
  version ??= runHelm(['version', '--short'], { what: 'helm version' });
  return version;
}

export const hasHelm = (): Promise<boolean> =>
  helmVersion().then(
    () => true,
    (error: unknown) => !(error instanceof HelmMissing),
  );

/** Options that make Helm 4 update objects like Helm 3, so that fields of operators cause no conflicts. */
export async function clientSide(): Promise<readonly string[]> {
  return /^v?3\./.test(await helmVersion()) ? [] : ['--server-side=false'];
}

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

/** A revision of a release, as Helm 3 and 4 store and print it. */
export interface HelmRelease {
  /** The number of the revision. */
  readonly version: number;
  readonly manifest?: string;
  /** The values that were given to Helm. */
  readonly config?: JsonMap;
  readonly hooks?: readonly { readonly manifest: string; readonly events?: readonly string[] }[];
  readonly info: { readonly status: string; readonly description?: string };
  readonly chart: { readonly metadata: { readonly version: string } };
}

export type ReleaseRef = { readonly namespace: string; readonly release: string };

export interface StoredRevision {
  readonly number: number;
  /** Such as `deployed`, `failed` or `pending-upgrade`. */
  readonly status: string;
  /** The API path of the Secret that stores the revision. */
  readonly path: string;
}

/** The revisions of a release, newest first. They are read from the API, which is much faster than starting Helm. */
export async function listRevisions(api: ApiClient, { namespace, release }: ReleaseRef): Promise<StoredRevision[]> {
  const query = { labelSelector: `owner=helm,name=${release}` };
  const secrets = await api.list(PATHS.secrets.in(namespace), { query, metadataOnly: true });
  return secrets
    .map(({ metadata: { name = '', labels = {} } = {} }) => ({
      number: Number(labels['version']),
      status: labels['status'] ?? '',
      path: PATHS.secrets.named(namespace, name),
    }))
    .sort((a, b) => b.number - a.number);
}

/** @throws BootstrapError `failed` if its Secret is damaged */
export async function readRelease(
  api: ApiClient,
  revision: StoredRevision | undefined,
): Promise<HelmRelease | undefined> {
  if (!revision) return undefined;

  const { data, metadata } = (await api.get<Secret>(revision.path)) ?? {};
  if (!data?.['release']) return undefined;

  try {
    // the release has two layers of base64: one from Helm, and one from the Secret
    const compressed = Buffer.from(decodeBase64(data['release']), 'base64');
    return JSON.parse(gunzipSync(compressed).toString()) as HelmRelease;
  } catch (cause) {
    const { namespace, name } = metadata ?? {};
    throw new BootstrapError('failed', `Secret ${namespace}/${name}, in which Helm stores a revision, is damaged`, {
      hint: `run \`kubectl delete secret ${name} --namespace ${namespace}\`, which deletes no object of the release, and then this command again`,
      cause,
    });
  }
}
