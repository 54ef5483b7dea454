import { jsonText } from '../../util/json.ts';
import type { SourceFile } from '../cluster.ts';
import { credentialPaths } from '../secrecy/credential-paths.ts';
import { looksRandom } from '../secrecy/formats.ts';
import { isSecret } from '../secrecy/secrecy.ts';
import { asBoolean, at, type Tree, toJson } from '../tree.ts';
import { decodeText } from './read-file.ts';
import type { SpecContents } from './spec-contents.ts';

/**
 * Decides which entries of `spec.files`, and which source files in the cluster directory, are secret. This needs all of them
 * together: a file is also secret if the spec or another file refers to it as a credential, such as a token file.
 */

type File = SpecContents['files'][number];

/** The field `sensitive` of an entry of `files`; undefined if it is not set. */
export function statedSensitive(entry: Tree): boolean | undefined {
  const field = at(entry, ['sensitive']);
  return field?.kind === 'scalar' && field.value !== null ? asBoolean(field) : undefined;
}

export function markSecretContents(spec: Tree, read: Pick<SpecContents, 'files' | 'sources'>) {
  const credentials = read.files.length ? credentialPaths(textsOf(spec, read)) : new Set();
  const files = read.files.map((file): File => {
    const { path, content, template } = file;
    const sensitive = statedSensitive(file.at as Tree);
    const isCredential = credentials.has(path);
    // the content of a template is not known yet, so only `sensitive` or a use as a credential can decide here
    if (template?.isFilled && sensitive === undefined && !isCredential) return file;
    return { ...file, looksSecret: isSecret({ kind: 'file', path, content, sensitive, isCredential }) };
  });

  const bySource = new Map(files.map((file) => [at(file.at as Tree, ['source']), file]));
  const sources = read.sources.map((source): SourceFile => {
    if (source.state !== 'plain') return source;
    const file = bySource.get(source.at);
    const isStatedPublic = file !== undefined && statedSensitive(file.at as Tree) === false;
    return { ...source, isSecret: isSecretSource(source, file), ...(isStatedPublic && { isStatedPublic }) };
  });
  return { files, sources };
}

/** @param file undefined for the source of a pod, a patch or containerd's settings */
function isSecretSource({ path, content }: SourceFile, file: File | undefined): boolean {
  if (!file) return isSecret({ kind: 'file', path, content, isForApi: true });
  if (!file.template?.isFilled) return file.looksSecret === true;

  // A template can produce a secret file without containing a secret itself, if it only inserts values. So `sensitive: true` does
  // not carry over to the template, and it counts as a credential only if its own text looks random.
  const sensitive = statedSensitive(file.at as Tree) === false ? false : undefined;
  const isCredential = file.looksSecret && looksRandom(content.toString());
  return isSecret({ kind: 'file', path, content, sensitive, isCredential });
}

/** All texts that could refer to a credential file. Files that were not decrypted ("locked") are left out. */
function textsOf(spec: Tree, { files, sources }: Pick<SpecContents, 'files' | 'sources'>): readonly string[] {
  const readable = [...sources.filter(({ state }) => state !== 'locked'), ...files.filter(({ isLocked }) => !isLocked)];
  const contents = new Set(readable.map(({ content }) => content));
  return [jsonText(toJson(spec)), ...[...contents].map((content) => decodeText(content))];
}
