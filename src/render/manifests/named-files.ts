import { readManifest } from '../../kubernetes/api/manifest.ts';
import { isList, isMap, type Json, listAt, textAt } from '../../util/json.ts';

/** Finds the files that a configuration file refers to, such as the certificates in a kubeconfig. A process reads those too. */

/** Returns the parsed content of a file of the node; undefined if it is missing, or is a user's file that names no other file. */
export type ReadData = (path: string) => Json | undefined;

/** Reads the documents that are rendered for the node, and the user's files. */
export function dataReader(
  rendered: ReadonlyMap<string, Json>,
  files: readonly { readonly path: string; readonly content: Buffer }[],
): ReadData {
  return (path) => {
    const data = rendered.get(path);
    if (data !== undefined) return data;

    const file = files.find((candidate) => candidate.path === path);
    // parsing is slow, so a file is parsed only if it mentions a field that can refer to another file
    return file && NAMES_FILES.test(file.content.toString()) ? readManifest(file.content) : undefined;
  };
}

/** The field of a kubeconfig with the path of its CA file. */
export const AUTHORITY = 'certificate-authority';

/** The fields of a kubeconfig whose files clients always reload automatically (client-go, transport/cert_rotation.go). */
export const RELOADED: readonly string[] = ['client-certificate', 'client-key'];

/**
 * Fields with the path of a file that is read together with their document: in the configurations of the scheduler, of admission
 * webhooks, of ImagePolicyWebhook and of the egress selector.
 */
const FILE_FIELDS = [...RELOADED, AUTHORITY, 'kubeconfig', 'kubeConfigFile', 'caBundle', 'clientCert', 'clientKey'];
const NAMES_FILES = new RegExp(`\\b(?:plugins|${FILE_FIELDS.join('|')})\\b`);

/**
 * The files that a document refers to, with their paths as written there.
 * @param except fields to ignore
 */
export function filesNamedIn(data: Json | undefined, except: readonly string[] = []): readonly string[] {
  const pathsIn = (value: Json | undefined, key = ''): readonly string[] => {
    if (isList(value)) return value.flatMap((item) => pathsIn(item));
    if (isMap(value)) return Object.entries(value).flatMap(([inner, item]) => pathsIn(item, inner));
    const isFile = FILE_FIELDS.includes(key) && !except.includes(key);
    return isFile && typeof value === 'string' && value ? [value] : [];
  };

  // each plugin of an AdmissionConfiguration can have the path of its own configuration
  const plugins = listAt(data, 'plugins').map((plugin) => textAt(plugin, 'path'));
  return [...plugins.filter(Boolean), ...pathsIn(data)];
}
