import { existsSync, readdirSync, statSync } from 'node:fs';
import { basename, dirname, join, relative, resolve, sep } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { commonDir, pathBelow, TRUST_HINT, whyNotInProfile, whyNotRead } from '../../config/read/allowed-paths.ts';
import { readTextFile } from '../../config/read/read-file.ts';
import type { SourceFinder } from '../../config/read/sources.ts';
import { asText, type Tree } from '../../config/tree.ts';
import { openedUserFile } from '../../pki/age/user-files.ts';
import { AGE_SUFFIX } from '../../pki/store.ts';
import { checkOrigin, digestOf, type Version } from '../../render/template/origin.ts';
import { TEMPLATE_NAMES } from '../../render/template/template.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warningAt } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { filesIn, referencesIn, rejectOutsidePaths } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';

/**
 * Finds the user's template files in the folders of the cluster, of `common/` and of its profiles, and warns about files there
 * that have no effect. A "source" is a file that an entry of `spec.files`, `spec.staticPods` or `spec.patches` refers to. The
 * field `source` of a `TemplateFile` is something else: the owner of its folder.
 */

/** A folder with templates of the user. */
interface TemplateFolder {
  /** The cluster directory, `common/`, or the folder of a profile that is loaded by path. Links must not lead out of it. */
  readonly dir: string;
  /** Relative to `dir`. */
  readonly path: string;
  readonly source: 'profile' | 'common' | 'cluster';
  readonly profile?: string;
  /** Links must not even lead out of `path`. */
  readonly isConfined?: boolean;
}

export interface TemplateFile {
  /** Its path in the folder, without `.hbs`. */
  readonly name: string;
  /** For messages. */
  readonly file: string;
  readonly path: string;
  /** `profile NAME`, `common` or `cluster`. */
  readonly source: string;
  /** @throws BootstrapError if it must not be read */
  readonly check: () => void;
  /** @throws BootstrapError if it cannot or must not be read */
  readonly read: () => string;
}

/**
 * The folders with templates; later ones take precedence. `common/` comes after the profiles, because a backup stores the common
 * templates as the cluster's own, and that must not change their precedence.
 */
export function templateFolders({ dir }: Workspace, profiles: Cluster['layers']): readonly TemplateFolder[] {
  const common = commonDir(dir);
  const folders: TemplateFolder[] = [];
  for (const { name: profile, folder, isByPath, home } of profiles) {
    const source = 'profile';
    if (!isByPath)
      folders.push({ dir: dirname(folder.path), path: join('profiles', profile, 'templates'), source, profile });
    else if (home) folders.push({ dir: home, path: 'templates', source, profile, isConfined: true });
  }
  if (common) folders.push({ dir: common, path: 'templates', source: 'common' });
  folders.push({ dir, path: 'templates', source: 'cluster' });
  return folders;
}

/**
 * The templates in a folder.
 * @throws BootstrapError if it cannot or must not be read
 */
export function templateFiles(
  workspace: Workspace,
  folder: TemplateFolder,
  pattern = /\.hbs$/,
): readonly TemplateFile[] {
  const { dir, source, profile } = folder;
  const root = join(dir, folder.path);
  if (source === 'profile' && existsSync(root)) {
    if (folder.isConfined) rejectForbidden(workspace, folder, root);
    else rejectOutsidePaths({ ...workspace, dir }, root, 'cluster-file');
  }

  return filesIn({ ...workspace, dir }, folder.path, pattern).map(({ name, path, file }) => ({
    name: name.replace(/\.hbs$/, ''),
    file,
    path,
    source: profile === undefined ? source : `profile ${profile}`,
    check: () => rejectForbidden(workspace, folder, path),
    read() {
      rejectForbidden(workspace, folder, path);
      return readTextFile(path, file);
    },
  }));
}

/** Whether the cluster file may read this file of a template folder. */
export const mayRead = (workspace: Workspace, folder: TemplateFolder, path: string): boolean =>
  whyForbidden(workspace, folder, path) === undefined;

function whyForbidden({ trusted }: Workspace, folder: TemplateFolder, path: string): string | undefined {
  if (trusted) return undefined;
  return folder.isConfined ? whyNotInProfile(path, join(folder.dir, folder.path)) : whyNotRead(path, folder.dir);
}

function rejectForbidden(workspace: Workspace, folder: TemplateFolder, path: string): void {
  const problem = whyForbidden(workspace, folder, path);
  if (problem) throw new BootstrapError('cluster-file', `${workspace.show(path)} ${problem}`, { hint: TRUST_HINT });
}

/** The template folder of the profile that has this field, or else of the cluster; for messages. */
function folderFor(workspace: Workspace, profiles: Cluster['layers'], { origin }: Tree): string {
  const owner = profiles.findLast(({ name }) => origin.kind === 'profile' && name === origin.profile);
  if (!owner) return 'templates/';
  return owner.isByPath
    ? `${workspace.show(join(owner.folder.path, owner.name, 'templates'))}/`
    : `profiles/${owner.name}/templates/`;
}

/** The template name for a `source`: `./templates/pods/web.yaml.hbs` gives `pods/web.yaml`. */
const nameOfSource = (source: string): string => source.replace(/^(?:\.\/)?(?:templates\/)?|\.hbs$/g, '');

/** Looks up sources in the template folders. A file with the path of the source takes precedence. */
export function templateFinder(workspace: Workspace, profiles: Cluster['layers']): SourceFinder {
  let files: readonly TemplateFile[] | undefined;
  const template: SourceFinder['template'] = (field, path) => {
    const source = asText(field) ?? '';
    files ??= templateFolders(workspace, profiles).flatMap((folder) => templateFiles(workspace, folder));

    const exists = existsSync(path);
    const found = files.findLast((each) => (exists ? each.path === path : each.name === nameOfSource(source)));
    if (found && !exists) rejectSharedName(field, found.name, files, profiles);
    if (found) return { file: found.file, path: found.path, text: found.read(), isFilled: true };
    if (exists) return undefined;

    const known = files.map(({ name }) => `${name}.hbs`);
    const missing = `${folderFor(workspace, profiles, field)}${nameOfSource(source)}.hbs`;
    const place =
      field.origin.kind === 'profile' ? missing : `${missing} in the cluster directory, or below profiles/NAME/`;
    throw new BootstrapError('cluster-file', `template ${JSON.stringify(source)} does not exist`, {
      hint: didYouMean(source, known) ?? `create ${place}`,
    });
  };

  return {
    template,
    plainFile: (field) => findPlainFile(workspace, profiles, field),
    encryptedFile: (field) => findEncryptedFile(workspace, profiles, field),
    decrypted: workspace.decryptsSources?.() ? openedUserFile : undefined,
  };
}

function findEncryptedFile(workspace: Workspace, profiles: Cluster['layers'], field: Tree): string | undefined {
  const name = (asText(field) ?? '').replace(/^(?:\.\/)?(?:templates\/)?|\.age$/g, '');
  const pathIn = ({ dir, path }: TemplateFolder) => join(dir, path, name);
  const folder = templateFolders(workspace, profiles).findLast((each) =>
    [pathIn(each), pathIn(each) + AGE_SUFFIX].some(existsSync),
  );
  if (!folder || !existsSync(pathIn(folder) + AGE_SUFFIX)) return undefined;

  rejectForbidden(workspace, folder, pathIn(folder) + AGE_SUFFIX);
  return pathIn(folder) + AGE_SUFFIX;
}

function findPlainFile(workspace: Workspace, profiles: Cluster['layers'], field: Tree): string {
  const source = asText(field) ?? '';
  const pattern = source.endsWith('.hbs') ? /\.hbs$/ : /(?<!\.hbs)$/;
  const files = templateFolders(workspace, profiles).flatMap((folder) => templateFiles(workspace, folder, pattern));
  const found = files.findLast(({ name }) => name === nameOfSource(source));
  if (!found) {
    throw new BootstrapError('cluster-file', `${source}: cannot be read: no such file or directory`, {
      hint: `the path is relative to the cluster file, or to ${folderFor(workspace, profiles, field)}`,
    });
  }

  rejectSharedName(field, found.name, files, profiles);
  found.check();
  return found.path;
}

/**
 * Rejects two profiles that each contain and refer to a template with this name. A profile may replace the template of an earlier one,
 * but if it also has its own entry with that `source`, the equal names are more likely an accident.
 */
function rejectSharedName(
  field: Tree,
  name: string,
  files: readonly TemplateFile[],
  profiles: Cluster['layers'],
): void {
  const { origin } = field;
  if (origin.kind !== 'profile') return;

  const owners = profiles.filter(
    (profile) =>
      files.some((file) => file.name === name && file.source === `profile ${profile.name}`) &&
      [...referencesIn(profile.spec)].some(([, text]) => nameOfSource(text) === name),
  );
  const last = owners.at(-1)?.name;
  if (last === origin.profile || !owners.some((owner) => owner.name === origin.profile)) return;

  const what = asText(field)?.endsWith('.hbs') ? `template ${name}.hbs` : `file ${name}`;
  const message = `the profiles "${origin.profile}" and "${last}" each use their own ${what}`;
  throw new BootstrapError('cluster-file', message, { hint: 'rename one of the templates, and its "source"' });
}

/** Returns a test for the templates that the cluster or one of its profiles has as a `source`, also in a list that was replaced. */
export function sourceMatcher({ clusterFile }: Workspace, { spec, layers }: Cluster): (file: TemplateFile) => boolean {
  const sources = [spec, ...layers.map((layer) => layer.spec)].flatMap((each) =>
    [...referencesIn(each)].map(([, text]) => text),
  );

  const known = new Set(
    sources
      .filter((text) => text.endsWith('.hbs'))
      .flatMap((text) => [nameOfSource(text), resolve(dirname(clusterFile), text)]),
  );
  return ({ name, path }) => known.has(name) || known.has(path);
}

/**
 * Warns about templates for files, static pods and patches that no entry uses, or whose original has changed.
 * @param files in the order of {@link templateFolders}
 */
export function checkSourceFiles(
  { clusterFile, show }: Workspace,
  files: readonly TemplateFile[],
  cluster: Cluster,
  isSource: (file: TemplateFile) => boolean,
) {
  const filled = new Set(cluster.sourceTemplates.map(({ template }) => template.file));
  const versions = new Map<string, Version>();

  const warnings = files.flatMap((each) => {
    const { name, file, source } = each;
    const hint = `add \`source: ${name}.hbs\` to an entry of spec.staticPods, spec.files or spec.patches`;
    if (!isSource(each)) return source === 'common' ? [] : warningAt(undefined, `${file} is not used`, hint);

    const other = resolve(dirname(clusterFile), `${name}.hbs`);
    if (!filled.has(file) && existsSync(other)) {
      const message = `${file} is not used, because ${show(other)} takes precedence`;
      return warningAt(undefined, message, `rename that file, or move it to templates/${name}.hbs`);
    }

    try {
      const text = each.read();
      const version = { name, file, source, text, digest: digestOf(text), replaces: versions.get(name) };
      versions.set(name, version);
      return filled.has(file) ? checkOrigin(version) : [];
    } catch (error) {
      // the entry reports this, if the cluster needs the file
      if (error instanceof BootstrapError) return [];
      throw error;
    }
  });

  return {
    warnings,
    // a profile has a template for a source that this cluster does not fill
    hasIdleSources: files.some(({ source, file }) => source.startsWith('profile') && !filled.has(file)),
  };
}

/**
 * Warns about files in `templates/` and `profiles/` that are not read: a user who edits them would not see any effect. `common/` also
 * serves other clusters and programs, so only wrong names are reported there.
 * @param omitted the invalid parts of the cluster file
 */
export function unusedFiles(
  workspace: Workspace,
  { layers, spec, sources }: Cluster,
  omitted: readonly string[],
): readonly Diagnostic[] {
  if (omitted.includes('spec.profiles')) return [];

  const referencedPaths = new Set(
    [...referencesIn(spec)].map(([, path]) => resolve(dirname(workspace.clusterFile), path)),
  );
  // a plain source that is not next to the cluster file may be in any template folder
  for (const [, source] of referencesIn(spec)) {
    if (source.endsWith('.hbs') || existsSync(resolve(dirname(workspace.clusterFile), source))) continue;
    for (const { dir, path } of templateFolders(workspace, layers))
      referencedPaths.add(join(dir, path, nameOfSource(source)));
  }

  for (const { path } of sources) referencedPaths.add(path).add(path + AGE_SUFFIX);

  const byPath = layers.filter(({ isByPath }) => isByPath);
  const isOfProfileByPath = (path: string) =>
    byPath.some((layer) => pathBelow(layer.path, path) === '' || (layer.home && pathBelow(layer.home, path)));

  const common = commonDir(workspace.dir);
  const dirs = common === undefined ? [workspace.dir] : [common, workspace.dir];
  return dirs.flatMap((dir) => {
    const chosen = layers.filter(({ folder }) => folder.path === join(dir, 'profiles')).map(({ name }) => name);
    const paths = ['profiles', 'templates'].flatMap((folder) => filesBelow(dir, join(dir, folder)));
    return paths.flatMap((path) => {
      if (referencedPaths.has(path) || isOfProfileByPath(path)) return [];
      const hint = hintIfUnused(dir, relative(dir, path).split(sep), chosen, dir === workspace.dir);
      return hint ? [warningAt(undefined, `${workspace.show(path)} is not used`, hint)] : [];
    });
  });
}

/** Likely mistakes in the folder of a profile, with what to do. */
const MISNAMED: Readonly<Record<string, string>> = {
  'cluster.yaml': 'its folder counts as a cluster directory, and is not read; rename a template to cluster.yaml.hbs',
  'cluster.yml.hbs': 'rename it to cluster.yaml.hbs',
  'values.yaml': 'set defaults in spec.values of the profile, or in values.schema.json',
  'values.schema.yaml': 'convert it to values.schema.json',
};

/** The folder of a profile that is loaded by path can serve other purposes too, so only some names are reported there. */
export function misnamedFiles({ dir, show }: Workspace, { layers }: Cluster): readonly Diagnostic[] {
  const homes = layers.filter(({ isByPath }) => isByPath).map(({ folder, name }) => join(folder.path, name));
  return homes
    .filter((home) => pathBelow(dir, home) !== '')
    .flatMap((home) => Object.entries(MISNAMED).map(([name, hint]) => ({ path: join(home, name), hint })))
    .filter(({ path }) => existsSync(path))
    .map(({ path, hint }) => warningAt(undefined, `${show(path)} is not used`, hint));
}

/** Without hidden files and documentation. It follows no link below `path`, and none that leads out of `dir`. */
function filesBelow(dir: string, path: string): readonly string[] {
  try {
    if (!existsSync(path) || pathBelow(dir, path) === undefined) return [];
    return readdirSync(path, { withFileTypes: true }).flatMap((entry) => {
      const child = join(path, entry.name);
      if (/^\.|\.md$|^README$/.test(entry.name)) return [];
      if (entry.isDirectory()) return filesBelow(dir, child);
      return statSync(child, { throwIfNoEntry: false })?.isDirectory() ? [] : [child];
    });
  } catch {
    // reading the profiles and templates reports this, if the cluster needs them
    return [];
  }
}

/**
 * What to do with a file that is not read; undefined if it is read.
 * @param chosen the profiles of the cluster that are in `dir`
 */
function hintIfUnused(
  dir: string,
  pathSegments: readonly string[],
  chosen: readonly string[],
  isInClusterDir: boolean,
): string | undefined {
  const [top, profile = '', folder, ...below] = pathSegments;
  if (top === 'templates') return hintIfUnusedTemplate(pathSegments.slice(1).join('/'), isInClusterDir);
  if (folder === undefined) return hintIfUnusedProfile(profile, chosen, isInClusterDir);

  if (chosen.includes(profile)) {
    if (folder === 'templates') return hintIfUnusedTemplate(below.join('/'), true);
    if (folder === 'cluster.yaml.hbs' || folder === 'values.schema.json') return undefined;
    return `the templates of this profile belong in profiles/${profile}/templates/`;
  }

  const hasProfile = existsSync(join(dir, 'profiles', `${profile}.yaml`));
  return isInClusterDir && !hasProfile ? `it needs the profile profiles/${profile}.yaml next to its folder` : undefined;
}

/** @param file directly in `profiles/` */
function hintIfUnusedProfile(file: string, chosen: readonly string[], isInClusterDir: boolean): string | undefined {
  const name = file.replace(/\.[^.]*$/, '');
  if (!file.endsWith('.yaml'))
    return isInClusterDir || file.endsWith('.yml') ? `if it is a profile, rename it to ${name}.yaml` : undefined;
  return isInClusterDir && !chosen.includes(name) ? `add ${name} to spec.profiles, or remove the file` : undefined;
}

function hintIfUnusedTemplate(name: string, reportsAnyFile: boolean): string | undefined {
  // an unknown name is reported when the template is loaded
  if (name.endsWith('.hbs')) return undefined;

  const meant = TEMPLATE_NAMES.find((each) => each === name.replace(/\.yml$/, '.yaml'));
  if (meant) return `rename it to ${basename(meant)}.hbs`;
  return reportsAnyFile ? `templates have the names that ${suggest('bootstrap templates list')} shows` : undefined;
}
