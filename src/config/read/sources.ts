import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { type Diagnostic, placedError } from '../../util/errors.ts';
import type { SourceFile, SourceTemplate } from '../cluster.ts';
import { asText, fromJson, type Tree } from '../tree.ts';
import { isOutside, OUTSIDE, TRUST_HINT, whyNotRead } from './allowed-paths.ts';
import { stateOfCopy } from './decrypted-copy.ts';
import { checkSize, decodeText, readBytes, readTextFile, textOf } from './read-file.ts';
import type { YamlSource } from './read-yaml.ts';
import { checkTagsInFile, isOwnTemplate, USE_TEMPLATE } from './template-tags.ts';

/**
 * Finds and reads the files that a cluster file names: next to it or in a template folder, as templates or encrypted.
 * A file with the extension `.hbs` is not always bootstrap's template: it may be meant for a program on the node. `isOwn` tests
 * its text for that, and `isFilled` means that bootstrap fills it. An encrypted file that was not decrypted is "locked".
 */

/** etcd's own limit for a value, and far more than fits into user-data. */
const MAX_FILE_BYTES = 1024 * 1024;

/** Contents of files that are not written to disk yet, by absolute path, each with its name for messages. */
export type GivenSources = ReadonlyMap<string, { readonly file: string; readonly text: string }>;

/** Searches the template folders. Both functions throw a BootstrapError if the file must not be read, or exists nowhere. */
export interface SourceFinder {
  /** Finds a template by its absolute path, or by its name in a template folder. */
  readonly template: (source: Tree, path: string) => SourceTemplate | undefined;
  /** Returns the path of a file that is not a template. */
  readonly plainFile: (source: Tree) => string;
  /** Like `plainFile`, if the file or template is encrypted; with `.age`. */
  readonly encryptedFile: (source: Tree) => string | undefined;
  /** The content of a file with `.age`. Without this function, nothing is decrypted, and decrypted copies are not used. */
  readonly decrypted?: ((path: string) => Buffer | undefined) | undefined;
}

/** Whether a YAML source is a template. A line that starts with `{{#` or `{{!` is enough, because YAML cannot have one. */
const isYamlTemplate = (text: string): boolean => isOwnTemplate(text) || /^\{\{[#!]/m.test(text);

/** Which files the cluster file may refer to. */
export interface Sources {
  /** The directory of the cluster file. Paths are relative to it, also those in profiles. */
  readonly base: string;
  /** The cluster directory, if it is a different one. */
  readonly dir?: string | undefined;
  /** Allow files outside of these directories, with any content (`--trust-cluster-file`). */
  readonly trusted?: boolean | undefined;
  /** Manifests of static pods that are not read from disk. */
  readonly given?: GivenSources | undefined;
  readonly finder?: SourceFinder | undefined;
}

/** One run of `readContents`. */
export interface Reading extends Sources {
  /** Filled while it runs. */
  readonly diagnostics: Diagnostic[];
  readonly sources: SourceFile[];
}

/**
 * The path of a file that the cluster file refers to.
 * @throws BootstrapError if reading it is not allowed
 */
export function referencedPath(name: Tree, { base, dir = base, trusted }: Sources): string {
  const text = asText(name) ?? '';
  const path = resolve(base, text);
  if (trusted) return path;

  const subject = JSON.stringify(text);
  if (text.startsWith('~/') || isOutside(path, dir, base))
    throw placedError(name, `${subject} ${OUTSIDE}`, `copy it to the directory of the cluster file, or ${TRUST_HINT}`);

  const problem = whyNotRead(path, dir, base);
  if (problem) throw placedError(name, `${subject} ${problem}`, TRUST_HINT);
  return path;
}

function findFile(name: Tree, sources: Sources): string {
  const path = referencedPath(name, sources);
  return sources.finder && !existsSync(path) ? sources.finder.plainFile(name) : path;
}

/** Reads a file that is not a template, and warns about template tags in it. Only fields that also accept templates pass `hint`. */
export function readPlain(name: Tree, reading: Reading, hint?: string): YamlSource {
  const file = asText(name) ?? '';
  const text = readTextFile(findFile(name, reading), file);
  // `fillSources` reports a .hbs source that is not filled
  if (!hint || !file.endsWith('.hbs')) reading.diagnostics.push(...checkTagsInFile(file, text, hint));
  return { file, text };
}

function readTemplate(
  name: Tree,
  source: string | undefined,
  sources: Sources,
  isOwn = isYamlTemplate,
): SourceTemplate | undefined {
  if (!source?.endsWith('.hbs')) return undefined;

  const path = referencedPath(name, sources);
  const found = sources.finder?.template(name, path);
  if (found) return found;

  // a file that bootstrap does not fill need not be valid UTF-8
  const lenient = decodeText(readBytes(path, source, MAX_FILE_BYTES));
  const isFilled = isOwn(lenient);
  return { file: source, text: isFilled ? readTextFile(path, source) : lenient, isFilled };
}

/** Reads a source in YAML or TOML, which may be encrypted. The text of one that cannot be decrypted is empty. */
export function readTextSource(name: Tree, reading: Reading, mayBeTemplate = true) {
  const file = asText(name) ?? '';
  const encrypted = readEncrypted(name, reading);
  if (encrypted) {
    const template = mayBeTemplate ? templateIn(encrypted, isYamlTemplate) : undefined;
    return { file, text: encrypted.state === 'locked' ? '' : textOf(encrypted.content, file), template, encrypted };
  }

  const given = reading.given?.get(referencedPath(name, reading));
  const template = mayBeTemplate && !given ? readTemplate(name, file, reading) : undefined;
  const read = given ?? template ?? readPlain(name, reading, mayBeTemplate ? USE_TEMPLATE : undefined);
  const path = given ? referencedPath(name, reading) : pathOfPlain(name, template, reading);
  notePlain(name, path, Buffer.from(read.text), reading);
  return { file: read.file, text: read.text, template, encrypted };
}

/**
 * Reads the source of a file for the nodes.
 * @param target its path there. With the extension `.hbs` or `.age`, a program on the node fills or decrypts it
 */
export function readFileSource(name: Tree, target: string, reading: Reading) {
  const source = asText(name) ?? '';
  const mayBeTemplate = !target.endsWith('.hbs');
  const encrypted = target.endsWith('.age') ? undefined : readEncrypted(name, reading);
  if (encrypted) {
    const template = mayBeTemplate ? templateIn(encrypted, isOwnTemplate) : undefined;
    return { content: template?.isFilled ? Buffer.from(template.text) : encrypted.content, template, encrypted };
  }

  const template = mayBeTemplate ? readTemplate(name, source, reading, isOwnTemplate) : undefined;
  const content = template?.isFilled
    ? Buffer.from(template.text)
    : readBytes(findFile(name, reading), source, MAX_FILE_BYTES);
  notePlain(name, pathOfPlain(name, template, reading), content, reading);
  return { content, template, encrypted };
}

const pathOfPlain = (name: Tree, template: SourceTemplate | undefined, sources: Sources): string =>
  template ? (template.path ?? referencedPath(name, sources)) : findFile(name, sources);

/** Records an unencrypted source. `isSecret` is preliminary: `markSecretContents` decides it later. */
function notePlain(name: Tree, path: string, content: Buffer, reading: Reading): void {
  reading.sources.push({ path, state: 'plain', isSecret: false, content, at: name });
}

/** Reads a source that exists with the extension `.age`, whether the cluster file names it with or without that. */
function readEncrypted(name: Tree, reading: Reading): SourceFile | undefined {
  const { finder } = reading;
  const source = asText(name) ?? '';
  const plainName = source.replace(/\.age$/, '');
  const named = referencedPath(name, reading);
  const encryptedPath = `${named.replace(/\.age$/, '')}.age`;
  // called only for its check: it throws if the encrypted file must not be read
  if (existsSync(encryptedPath)) referencedPath(fromJson(`${plainName}.age`, name.path, name.origin), reading);
  // if neither file exists next to the cluster file, search the template folders
  const isInFolder = !existsSync(encryptedPath) && !existsSync(named);
  const file = isInFolder ? finder?.encryptedFile(name) : encryptedPath;
  if (file === undefined || !existsSync(file)) return undefined;

  const path = file.replace(/\.age$/, '');
  const decrypted = finder?.decrypted?.(file);
  const copy = finder?.decrypted && stateOfCopy(path, decrypted);
  const read = (): Pick<SourceFile, 'state' | 'content'> => {
    if (copy === 'current') return { state: 'copy', content: readBytes(path, plainName, MAX_FILE_BYTES) };
    if (!decrypted) return { state: 'locked', content: readBytes(file, `${plainName}.age`, 2 * MAX_FILE_BYTES) };

    checkSize(decrypted.length, source, MAX_FILE_BYTES);
    return { state: 'decrypted', content: decrypted };
  };

  const found = { path, isSecret: true, copy, at: name, ...read() };
  reading.sources.push(found);
  return found;
}

function templateIn({ path, state, content, at: name }: SourceFile, isOwn: (text: string) => boolean) {
  if (!path.endsWith('.hbs') || state === 'locked') return undefined;
  const file = asText(name) ?? '';
  const isFilled = path.includes('/templates/') || isOwn(decodeText(content));
  return { file, text: isFilled ? textOf(content, file) : decodeText(content), isFilled };
}
