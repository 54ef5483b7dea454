import { readKubernetesYaml, type YamlResult } from '../read/read-yaml.ts';
import { asList, asText, at, type Tree } from '../tree.ts';

/** The keys under which the ConfigMaps `kubeadm-config`, `kubelet-config` and `kube-proxy` store their configuration. */
const KEYS = ['ClusterConfiguration', 'kubelet', 'config.conf'];

/** A text with its file name for messages. */
export interface Source {
  readonly file: string;
  readonly text: string;
}

/**
 * The documents of a file. ConfigMaps, also in a List as kubectl prints it, are replaced by the documents that they contain. Positions
 * in these are relative to their beginning.
 */
export function readConfigMaps(source: Source): YamlResult {
  const read = readKubernetesYaml(source);
  const inner = read.documents.flatMap(items).flatMap((tree): readonly YamlResult[] => {
    const texts = configurationsIn(tree);
    if (!texts.length) return [{ documents: [tree], diagnostics: [] }];
    return texts.map((each) => readConfigMaps({ file: `${source.file} (${each.path})`, text: asText(each) ?? '' }));
  });

  return {
    documents: inner.flatMap(({ documents }) => documents),
    warnings: read.warnings ?? [],
    diagnostics: [...read.diagnostics, ...inner.flatMap(({ diagnostics }) => diagnostics)],
  };
}

function configurationsIn(tree: Tree): readonly Tree[] {
  if (asText(at(tree, ['kind'])) !== 'ConfigMap') return [];
  return KEYS.flatMap((key) => at(tree, ['data', key]) ?? []);
}

const items = (tree: Tree): readonly Tree[] =>
  asText(at(tree, ['kind'])) === 'List' ? asList(at(tree, ['items'])) : [tree];
