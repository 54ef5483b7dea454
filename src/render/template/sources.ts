import type { Cluster, ClusterNode, NodeFile, Patch, SourceTemplate, StaticPodSource } from '../../config/cluster.ts';
import { checkPatchType, readPatch } from '../../config/read/contents.ts';
import { checkNumbers } from '../../config/read/numbers.ts';
import { readKubernetesYaml } from '../../config/read/read-yaml.ts';
import { secrecyOf } from '../../config/secrecy/secrecy.ts';
import { toJson } from '../../config/tree.ts';
import {
  BootstrapError,
  type Diagnostic,
  diagnosticsOf,
  placedError,
  uniqueDiagnostics,
  warningAt,
} from '../../util/errors.ts';
import { type Fillable, fillTemplate, originIn, placeInResult } from './fill.ts';
import { checkImages } from './images.ts';
import { NODE_NAMES } from './scope.ts';
import { type Filled, type Partials, placeOfResultLine, type TemplateKind, templatePlace } from './template.ts';

/**
 * Entries of `spec.files`, `spec.staticPods` and `spec.patches` can have a `source` that is a template. This file fills them before the
 * nodes are rendered.
 */

const UNIT = /\/systemd\/.*\.(?:service|socket|timer|(?:auto)?mount|path|slice|scope|swap|target|conf)$/;

/** @param path of a file on the node; undefined for pods and patches */
function kindOf({ file }: SourceTemplate, path: string | undefined): TemplateKind {
  if (path === undefined) return 'yaml';
  if (/\.(?:json|conflist)$/.test(path) || file.endsWith('.json.hbs')) return 'json';
  if (/\.ya?ml$/.test(path) || /\.ya?ml\.hbs$/.test(file)) return 'yaml';
  return UNIT.test(path) ? 'systemd' : 'words';
}

interface FilledSources {
  readonly cluster: Cluster;
  /** The names that the templates use. */
  readonly names: readonly string[];
  readonly diagnostics: readonly Diagnostic[];
}

/** Fills the templates of `files`, `staticPods` and `patches` for each node. Entries with errors or an empty result are left out. */
export async function fillSources(cluster: Cluster, partials?: Partials): Promise<FilledSources> {
  if (!cluster.sourceTemplates.length) return { cluster, names: [], diagnostics: [] };

  const { compiled, diagnostics } = await compileSources(cluster, partials);
  // by entry of the cluster file, and then by `cacheKey`
  const resultCache = new Map<object, Map<string, readonly unknown[]>>();

  /** Records the problems of the template. Returns no entry after an error, or if the result is empty. */
  const tryFill = <T>(template: Fillable, node: ClusterNode, toEntry: (filled: Filled) => T): readonly T[] => {
    try {
      const filled = fillTemplate(template, {}, { cluster, node });
      diagnostics.push(filled.warnings);
      if (template.kind === 'yaml') diagnostics.push(checkImages(filled, cluster));
      return hasContent(filled, template.kind) ? [toEntry(filled)] : [];
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(diagnosticsOf(error));
      return [];
    }
  };

  const fillEntry = <T extends { readonly template?: SourceTemplate | undefined }>(
    entry: T,
    node: ClusterNode,
    convert: (entry: T, filled: Filled, kind: TemplateKind) => T,
  ): readonly T[] => {
    // an entry without a template to fill is kept unchanged; an entry with an invalid template is left out
    if (!entry.template || !compiled.has(entry.template)) return [entry];
    const template = compiled.get(entry.template);
    if (!template) return [];

    const known = resultCache.get(entry) ?? new Map<string, readonly T[]>();
    resultCache.set(entry, known);
    const key = cacheKey(template, node);
    if (!known.has(key))
      known.set(
        key,
        tryFill(template, node, (filled) => convert(entry, filled, template.kind)),
      );
    return known.get(key) as readonly T[];
  };

  const toPatch = (patch: Patch, filled: Filled): Patch => {
    const tree = readPatch({ ...filled, origin: originIn(filled) });
    diagnostics.push([...checkNumbers(tree, true)]);
    checkPatchType(tree, patch.type, patch.at);
    return {
      ...patch,
      patch: toJson(tree),
      at: { path: '', origin: tree.origin },
      placeOf: (path) => placeInResult(filled, path),
    };
  };

  const fillNode = (node: ClusterNode): ClusterNode => ({
    ...node,
    files: node.files.flatMap((file) => fillEntry(file, node, toFile)),
    patches: node.patches.flatMap((patch) => fillEntry(patch, node, toPatch)),
    staticPods: node.staticPods.flatMap((pod) =>
      fillEntry(pod.source, node, toPods).map((source) => ({ ...pod, source })),
    ),
  });

  return {
    cluster: {
      ...cluster,
      controlPlaneNodes: cluster.controlPlaneNodes.map(fillNode),
      workers: cluster.workers.map(fillNode),
    },
    names: [...compiled.values()].flatMap((template) => template?.names ?? []),
    diagnostics: uniqueDiagnostics(diagnostics.flat()),
  };
}

/** Nodes with the same values share the result, unless the template uses the names of a node. */
function cacheKey(template: Fillable, node: ClusterNode): string {
  // `isControlPlane` depends only on the role, which is part of the shared key
  const ofOneNode = ['this', ...NODE_NAMES].filter((name) => name !== 'isControlPlane');
  const isPerNode = template.names?.some((name) => ofOneNode.includes(name.replace(/\..*/, '')));
  if (isPerNode) return node.name;
  return [node.role, ...node.values.map(({ path, origin }) => path + JSON.stringify(origin))].join();
}

/** In YAML, comments and `---` do not count. */
function hasContent({ text }: Filled, kind: TemplateKind): boolean {
  const content = kind === 'yaml' ? /^(?:---[ \t]|(?!---))[ \t]*[^\s#]/m : /\S/;
  return content.test(text);
}

/**
 * Compiles each source. A source without `isFilled` is installed unchanged; it is compiled only to explain that in a warning.
 * @returns `compiled`: undefined for an invalid template, and no entry for a source that is installed unchanged
 */
async function compileSources({ sourceTemplates }: Cluster, partials: Partials | undefined) {
  const { compileTemplate } = await import('./compile.ts');
  const compiled = new Map<SourceTemplate, Fillable | undefined>();
  const diagnostics: (readonly Diagnostic[])[] = [];

  for (const { template, path } of sourceTemplates) {
    const { file, text } = template;
    const kind = kindOf(template, path);
    let errors: readonly Diagnostic[] = [];
    try {
      // `templates show NAME > FILE` leaves an empty file if it fails
      if (!text)
        throw placedError(
          templatePlace(file, 1, 1),
          'is empty',
          'remove it; to install nothing, write {{! nothing }} in it',
        );
      const result = compileTemplate(file, text, kind, partials);
      compiled.set(template, { ...result, name: path ?? file, file, kind, builtin: false, isStrict: true });
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      compiled.set(template, undefined);
      errors = error.diagnostics;
    }

    if (!template.isFilled) compiled.delete(template);
    diagnostics.push(template.isFilled ? errors : reportUnfilled(template, errors));
  }
  return { compiled, diagnostics };
}

/** Warns about a `.hbs` file that has tags but is installed unchanged, with its first compile error as the likely reason. */
function reportUnfilled({ file, text }: SourceTemplate, [first]: readonly Diagnostic[]): readonly Diagnostic[] {
  if (!text.includes('{{')) return [];

  const reason = first ? `: ${first.message}` : '';
  const message = `is installed unchanged, because it inserts no variable of bootstrap with {{yaml}}, {{flag}} or {{word}}${reason}`;
  const hint = 'to fill it, move it to templates/; otherwise remove .hbs from its name';
  return [warningAt(first?.at ?? templatePlace(file, 1, 1), message, hint)];
}

function checkJson(filled: Filled): void {
  const { text } = filled;
  try {
    JSON.parse(text);
  } catch (error) {
    // only the position is taken from the parser's message, because the rest can quote secrets
    const offset = Number(/at position (\d+)/.exec(String(error))?.[1] ?? 0);
    const place = placeOfResultLine(filled, text.slice(0, offset).split('\n').length);
    throw placedError(
      place,
      'the result is not valid JSON',
      'check its commas and quotes; in a loop, write {{#unless @last}},{{/unless}}. {{yaml values.NAME}} inserts a complete list or map',
    );
  }
}

function checkYaml(filled: Filled): void {
  const { diagnostics } = readKubernetesYaml({ ...filled, origin: originIn(filled) });
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', `the template ${filled.file} is invalid`, { diagnostics });
}

function toFile(file: NodeFile, filled: Filled, kind: TemplateKind): NodeFile {
  if (kind === 'json') checkJson(filled);
  if (kind === 'yaml') checkYaml(filled);

  // a private key that came from a value makes the file secret, and readable only by its owner
  const hasNewKey = !file.sensitive && secrecyOf({ kind: 'file', path: file.path, content: filled.text }) === 'certain';
  return {
    ...file,
    ...(hasNewKey && { sensitive: true, mode: file.mode & 0o700 }),
    content: Buffer.from(filled.text),
    placeOf: (path) => placeInResult(filled, path),
  };
}

function toPods(source: StaticPodSource, filled: Filled): StaticPodSource {
  return { ...source, from: { kind: 'file', file: filled.file, text: filled.text, origin: originIn(filled) } };
}
