import { isUtf8 } from 'node:buffer';
import { existsSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { BootstrapError, type Diagnostic, errorAt, type Located, placedError } from '../../util/errors.ts';
import type { Patch, PatchTarget, StaticPodSource } from '../cluster.ts';
import { groupOf } from '../merge/node-groups.ts';
import { controlPlaneTrees } from '../node-entries.ts';
import { secrecyOf } from '../secrecy/secrecy.ts';
import { readCaFile, readContainerdConfig } from '../sections/registries.ts';
import { mergeFields } from '../sections/user-data.ts';
import { asBoolean, asList, asStrings, asText, at, entriesOf, type Tree, toJson } from '../tree.ts';
import { TRUST_HINT } from './allowed-paths.ts';
import { checkNumbers, withFileModes } from './numbers.ts';
import { readTextFile, textOf } from './read-file.ts';
import { readYaml, type YamlSource } from './read-yaml.ts';
import { markSecretContents, statedSensitive } from './secret-contents.ts';
import { type Reading, readFileSource, readPlain, readTextSource, referencedPath, type Sources } from './sources.ts';
import type { SpecContents } from './spec-contents.ts';
import { sshLineProblem } from './ssh-config.ts';
import { checkTagsInFile, hasOwnTags, USE_TEMPLATE, unfilledTags } from './template-tags.ts';

/** Reads the other files that the cluster file refers to, so that rendering needs no file access. Used by `load.ts`. */

/** Policies and configuration files of Kubernetes, which are converted to UTF-8. All other files keep their encoding. */
const POLICY = /^\/etc\/kubernetes\/.*\.(?:ya?ml|json|conf)$/;

const EMPTY_FILE = '/dev/null';

/** An entry of `patches`, `files` or `staticPods`. */
interface ListEntry {
  readonly entry: Tree;
  /** The content itself, or the field `source`. */
  readonly content: Tree;
  /** The name of the file; undefined if the entry has the content itself. */
  readonly source: string | undefined;
}

/** Reads the files that `patches`, `files`, `staticPods` and `packages` refer to, and the ssh configuration. */
export function readContents(
  spec: Tree,
  sources: Sources,
): SpecContents & { readonly diagnostics: readonly Diagnostic[] } {
  const diagnostics: Diagnostic[] = [];
  const reading: Reading = { ...sources, diagnostics, sources: [] };

  const patches = readPatches(spec, reading);
  const files = readFiles(spec, reading);
  const staticPods = readStaticPods(spec, reading);
  const sshConfigs = readSshConfigs(spec, reading);
  diagnostics.push(...checkValuesFiles(spec, sources));
  const bundle = findBundle(spec, reading);
  const packages = readPackages(spec, reading);
  const cas = readNamed(caFileFields(spec), (field) => readCaFile(readPlain(field, reading).text, field), reading);
  const containerdConfigs = readNamed(containerdConfigFields(spec), (field) => readContainerd(field, reading), reading);

  const merged = readMergedFiles(spec, reading);

  const ofUser = { merged, patches, staticPods, ...markSecretContents(spec, { files, sources: reading.sources }) };
  return { ...ofUser, diagnostics, sshConfigs, packages, cas, containerdConfigs, bundle };
}

function readPatches(spec: Tree, reading: Reading): SpecContents['patches'] {
  const controlPlane = namesOf(controlPlaneTrees(spec));
  return readEntries(at(spec, ['patches']), 'patch', reading, (entry) => {
    const target = asText(at(entry.entry, ['target'])) as PatchTarget;
    // by default, a patch for the kubelet applies to all nodes (undefined), and any other patch to the control-plane nodes
    const nodes = nodesOf(entry.entry) ?? (target === 'kubeletconfiguration' ? undefined : controlPlane);
    return { target, nodes, at: entry.content, ...readPatchContent(entry, reading) };
  });
}

function readPatchContent(
  { entry, content, source }: ListEntry,
  reading: Reading,
): Pick<Patch, 'type' | 'patch' | 'template'> {
  const type = asText(at(entry, ['type'])) === 'json' ? 'json' : 'merge';
  const read = source === undefined ? undefined : readTextSource(content, reading);
  const empty = { type, patch: type === 'json' ? [] : {} } as const;
  // "locked": the source is encrypted, and was not decrypted in this run
  if (read?.encrypted?.state === 'locked') return empty;
  // `fillSources` fills the template for each node
  if (read?.template?.isFilled) return { ...empty, template: read.template };

  const tree = read ? readPatch({ file: read.file, text: read.text }) : content;
  if (read) reading.diagnostics.push(...checkNumbers(tree, true));
  checkPatchType(tree, type, content);
  return { type, patch: toJson(tree) };
}

function readFiles(spec: Tree, reading: Reading): SpecContents['files'] {
  const controlPlane = namesOf(controlPlaneTrees(spec));
  const membersOf = (group: Tree) =>
    namesOf(asList(at(spec, ['nodes'])).filter((node) => groupOf(spec, node) === group));
  const filesOf = (owner: Tree, defaultNodes: readonly string[] | undefined) =>
    readEntries(at(owner, ['files']), 'content', reading, (file) => readNodeFile(file, defaultNodes, reading));

  return [
    // files for control-plane nodes can contain their secrets, so workers get only files that list them by name
    ...filesOf(spec, controlPlane.length ? controlPlane : undefined),
    ...groupsOf(spec).flatMap((group) => filesOf(group, membersOf(group))),
  ];
}

function readNodeFile(
  { entry: file, content, source }: ListEntry,
  defaultNodes: readonly string[] | undefined,
  reading: Reading,
): SpecContents['files'][number] {
  const path = asText(at(file, ['path'])) ?? '';
  const {
    content: read,
    template,
    encrypted,
  } = source === undefined
    ? { content: Buffer.from(asText(content) ?? ''), template: undefined, encrypted: undefined }
    : readFileSource(content, path, reading);
  if (!template && !path.endsWith('.hbs') && hasOwnTags(read.toString()))
    reading.diagnostics.push(unfilledTags(content, USE_TEMPLATE));

  const isLocked = encrypted?.state === 'locked';
  const isConverted = source !== undefined && POLICY.test(path) && !isLocked && !isUtf8(read);
  const bytes = isConverted ? Buffer.from(textOf(read, source)) : read;
  const isMarked = secrecyOf({ kind: 'file', path, content: bytes, sensitive: statedSensitive(file) }) === 'certain';
  const mode = asText(at(file, ['mode']));
  return {
    path,
    content: bytes,
    mode: Number.parseInt(mode ?? (isMarked ? '0600' : '0644'), 8),
    hasDefaultMode: mode === undefined,
    owner: asText(at(file, ['owner'])) ?? 'root:root',
    sensitive: isMarked || encrypted !== undefined,
    ...(isLocked && { isLocked }),
    ...(template && { template }),
    nodes: nodesOf(file) ?? defaultNodes,
    at: file,
  };
}

function readStaticPods(spec: Tree, reading: Reading): SpecContents['staticPods'] {
  return readEntries(at(spec, ['staticPods']), 'manifest', reading, ({ entry, content, source }) => {
    const stopped = at(entry, ['stopped']);
    return {
      source: {
        ...(source === undefined ? { from: { kind: 'manifest', tree: content } } : readManifests(content, reading)),
        name: at(entry, ['name']),
        via: asText(at(entry, ['via'])) === 'http' ? 'http' : 'file',
        at: entry,
      },
      nodes: nodesOf(entry),
      stopped: stopped?.kind === 'list' ? asStrings(stopped) : asBoolean(stopped),
    };
  });
}

function readManifests(name: Tree, reading: Reading): Pick<StaticPodSource, 'from' | 'template' | 'encrypted'> {
  const { file, text, template, encrypted } = readTextSource(name, reading);
  return { from: { kind: 'file', file, text }, ...(template && { template }), ...(encrypted && { encrypted }) };
}

/**
 * The placeholder for containerd settings that were not decrypted. The digests that detect outdated pools of workers treat it as
 * secret, as they do the real settings.
 */
const LOCKED_SETTINGS = '# secret settings that were not decrypted\n';

function readContainerd(field: Tree, reading: Reading): string {
  const { text, encrypted } = readTextSource(field, reading, false);
  return encrypted?.state === 'locked' ? LOCKED_SETTINGS : readContainerdConfig(text, field);
}

/** Reads the files of `userData.merge`. Their errors are returned with them, and do not make the cluster file invalid. */
function readMergedFiles(spec: Tree, reading: Reading): SpecContents['merged'] {
  return mergeFields(spec).map((field) => {
    const errors: Diagnostic[] = [];
    // these files are never templates; a target that ends with `.hbs` makes `readFileSource` leave them unfilled
    const [file] = readOrReport(field, { ...reading, diagnostics: errors }, () =>
      readFileSource(field, '.hbs', reading),
    );
    const content = file?.encrypted?.state === 'locked' ? undefined : file?.content;
    return { name: asText(field) ?? '', content, errors };
  });
}

/**
 * Reads and checks the ssh configuration files, which could run commands. With `--trust-cluster-file`, ssh reads them unchecked.
 */
function readSshConfigs(spec: Tree, reading: Reading): SpecContents['sshConfigs'] {
  if (reading.trusted) return new Map();

  const configs = [spec, ...asList(at(spec, ['nodes']))].flatMap((each) => {
    const name = at(each, ['ssh', 'configFile']);
    const text = asText(name);
    if (!name || text === undefined) return [];

    return readOrReport(name, reading, () => {
      // /dev/null is always allowed: it is how users keep ssh from reading their own configuration
      if (text === EMPTY_FILE) return [text, ''] as const;

      const path = referencedPath(name, reading);
      const config = readTextFile(path, text);
      reading.diagnostics.push(...sshConfigProblems(config, text, name.path));
      return [path, config] as const;
    });
  });
  return new Map(configs);
}

/**
 * Finds settings in an ssh_config(5) that could do more on this machine than connect to a host.
 * @param file its name in messages
 * @param path the field of the cluster file that refers to it
 */
function sshConfigProblems(text: string, file: string, path: string): readonly Diagnostic[] {
  return text.split('\n').flatMap((line, i) => {
    const problem = sshLineProblem(line);
    if (problem === undefined) return [];

    const place = { file, line: i + 1, column: line.length - line.trimStart().length + 1 };
    return [errorAt({ path, origin: { kind: 'file', place } }, problem, `remove it, or ${TRUST_HINT}`)];
  });
}

function findBundle(spec: Tree, reading: Reading): string | undefined {
  const bundle = at(spec, ['bundle', 'file']);
  if (!bundle) return undefined;
  // a path from the command line is the user's own choice, so it may be anywhere
  if (bundle.origin.kind === 'option') return resolve(reading.base, asText(bundle) ?? '');

  const [path] = readOrReport(bundle, reading, () => referencedPath(bundle, reading));
  return path;
}

function readPackages(spec: Tree, reading: Reading): SpecContents['packages'] {
  const keyFile = at(spec, ['packages', 'key']);
  const [key = ''] = keyFile ? readOrReport(keyFile, reading, () => readPlain(keyFile, reading).text) : [];

  const files = ['kubelet', 'containerd'].flatMap((program) => {
    const source = at(spec, ['packages', program, 'source']);
    const text = asText(source) ?? '';
    if (!source || /^https?:\/\//.test(text)) return [];

    return readOrReport(source, reading, () => {
      const path = referencedPath(source, reading);
      const message = `file ${JSON.stringify(text)} not found in the directory of the cluster file`;
      // packages are too large to read on every run
      if (!existsSync(path) || !statSync(path).isFile()) throw placedError(source, message);
      return [text, path] as const;
    });
  });
  return { key, files: new Map(files) };
}

function caFileFields(spec: Tree): readonly Tree[] {
  const servers = [
    ...entriesOf(at(spec, ['registries'])).map(([, entry]) => entry),
    at(spec, ['etcd', 'backup', 's3']),
    at(spec, ['userData', 's3']),
    ...asList(at(spec, ['access', 'oidc'])),
  ];
  return servers.flatMap((entry) => at(entry, ['caFile']) ?? []);
}

const containerdConfigFields = (spec: Tree) =>
  [spec, ...groupsOf(spec)].flatMap((owner) => at(owner, ['containerd', 'config']) ?? []);

const groupsOf = (spec: Tree) => entriesOf(at(spec, ['nodeGroups'])).map(([, group]) => group);

const namesOf = (nodes: readonly Tree[]) => nodes.flatMap((node) => asText(at(node, ['name'])) ?? []);

/** Returns the result of `read` as a list of one value. If it fails, records the problem and returns an empty list. */
function readOrReport<T>(tree: Tree, { diagnostics }: Reading, read: () => T): T[] {
  try {
    return [read()];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    diagnostics.push(...(error.diagnostics.length ? error.diagnostics : [errorAt(tree, error.message, error.hint)]));
    return [];
  }
}

/** Reads the entries of a list. Each has either its content in the given field, or the name of a file as `source`. */
function readEntries<T>(
  list: Tree | undefined,
  inlineField: string,
  reading: Reading,
  read: (entry: ListEntry) => T,
): readonly T[] {
  return asList(list).flatMap((entry) =>
    readOrReport(entry, reading, () => {
      const own = at(entry, [inlineField]);
      const source = at(entry, ['source']);
      const content = own ?? source;
      if (own && source) throw placedError(entry, `has both "${inlineField}" and "source"`, 'remove one of them');
      if (!content) throw placedError(entry, `"${inlineField}" or "source" is missing`);

      return read({ entry, content, source: asText(source) });
    }),
  );
}

/** Reads the text files that these fields name. */
function readNamed(fields: readonly Tree[], read: (field: Tree) => string, reading: Reading) {
  const contents = new Map<string, string>();
  for (const field of fields) {
    const [content] = readOrReport(field, reading, () => read(field));
    if (content !== undefined) contents.set(asText(field) ?? '', content);
  }
  return contents;
}

/**
 * Reports template tags in the values files of charts. A file that cannot be read is skipped here: commands that need the chart
 * report that.
 */
function checkValuesFiles(spec: Tree, sources: Sources): readonly Diagnostic[] {
  const names = asList(at(spec, ['charts'])).flatMap((chart) => asList(at(chart, ['valuesFiles'])));
  return names.flatMap((name) => {
    const file = asText(name) ?? '';
    try {
      return checkTagsInFile(file, readTextFile(referencedPath(name, sources), file));
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      return [];
    }
  });
}

function nodesOf(tree: Tree): readonly string[] | undefined {
  const nodes = at(tree, ['nodes']);
  return nodes && asStrings(nodes);
}

/** @throws BootstrapError if the patch does not have the form of its type */
export function checkPatchType(patch: Tree, type: Patch['type'], place: Located): void {
  const expected = type === 'json' ? 'a JSON patch is a list of operations' : 'a merge patch is a map';
  if ((type === 'json') !== (patch.kind === 'list')) throw placedError(place, expected, 'see "type"');
}

/**
 * Parses a patch.
 * @throws BootstrapError unless it is one YAML document
 */
export function readPatch(source: YamlSource): Tree {
  const read = readYaml(source);
  const shown = source.file;
  if (read.diagnostics.length)
    throw new BootstrapError('cluster-file', `${shown} is invalid`, { diagnostics: read.diagnostics });

  const [tree, second] = read.documents;
  if (second) throw placedError(second, 'contains more than one document');
  if (!tree) throw placedError({ path: '', origin: { kind: 'option', text: shown } }, 'is empty');
  return withFileModes(tree);
}
