import type { Cluster } from '../../../src/config/cluster.ts';
import { readYaml } from '../../../src/config/read/read-yaml.ts';
import { child, type MapTree, mergeTrees } from '../../../src/config/tree.ts';
import { compileTemplate } from '../../../src/render/template/compile.ts';
import { fillTemplate } from '../../../src/render/template/fill.ts';
import type { TemplateKind } from '../../../src/render/template/template.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';

const THREE_NODES = clusterOf(specOf(3));

const KINDS: Readonly<Record<string, TemplateKind>> = { yaml: 'yaml', json: 'json', service: 'systemd' };

export interface Setup {
  /** The texts of partials by name. */
  readonly partials?: Readonly<Record<string, string>>;
  readonly cluster?: Cluster;
}

/**
 * Compiles the template of a file on the first node.
 * @returns a function that fills it with the YAML of `spec.values`
 */
export function templateFor(path: string, text: string, { partials = {}, cluster = THREE_NODES }: Setup = {}) {
  const kind = KINDS[path.replace(/.*\./, '')] ?? 'words';
  const files = Object.entries(partials).map(
    ([name, own]) => [name, { file: `${name}.hbs`, read: () => own }] as const,
  );
  const compiled = compileTemplate('t.hbs', text, kind, new Map(files));
  const template = { ...compiled, name: path, file: 't.hbs', kind, builtin: false, isStrict: true };

  return (values: string) => {
    const [tree] = readYaml({ file: 'cluster.yaml', text: `spec:\n values: ${values}` }).documents;
    const spec = mergeTrees(cluster.spec, child(tree, 'spec')) as MapTree;
    const [node] = cluster.controlPlaneNodes;
    const filled = fillTemplate(template, {}, { cluster: { ...cluster, spec }, ...(node && { node }) });
    return { ...filled, warnings: filled.warnings.map(describeDiagnostic) };
  };
}

/** The result of `run`, or its errors after `error `. */
export function orError(run: () => string): string {
  try {
    return run();
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'cluster-file') throw error;
    return `error ${error.diagnostics.map(describeDiagnostic).join('\n')}`;
  }
}

export const fill = (path: string, text: string, values = '{}', setup: Setup = {}): string =>
  orError(() => templateFor(path, text, setup)(values).text);
