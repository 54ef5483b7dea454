import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { oneOf, quote } from '../../util/text.ts';
import { asText, at, isNull, type MapTree, type Tree } from '../tree.ts';
import { type Kind, KUBEADM_FIELDS, UNSUPPORTED_KINDS } from './fields.ts';
import type { NotCarried } from './sort-fields.ts';

/** The first step of converting a kubeadm configuration: finds out what each of its YAML documents is. */

export interface KubeadmDocument {
  readonly kind: Kind;
  readonly tree: MapTree;
  /** The entire document, for messages. */
  readonly at: Located;
}

export type KubeadmDocuments = ReturnType<typeof sortDocuments>;

/** The supported API versions of each kind. */
const VERSIONS: ReadonlyMap<string, readonly string[]> = new Map([
  ...[...Object.keys(KUBEADM_FIELDS), ...UNSUPPORTED_KINDS.keys()].map(
    (kind) => [kind, ['v1beta2', 'v1beta3', 'v1beta4'].map((version) => `kubeadm.k8s.io/${version}`)] as const,
  ),
  ['KubeletConfiguration', ['kubelet.config.k8s.io/v1beta1']],
  ['KubeProxyConfiguration', ['kubeproxy.config.k8s.io/v1alpha1']],
]);

/** Sorts the documents of a kubeadm configuration by kind. */
export function sortDocuments(trees: readonly Tree[]) {
  const diagnostics: Diagnostic[] = [];
  const notCarried: NotCarried[] = [];
  const documents = new Map<string, MapTree>();
  const joins: KubeadmDocument[] = [];

  for (const tree of trees.filter((each) => !isNull(each))) {
    if (tree.kind !== 'map') {
      diagnostics.push(errorAt(tree, 'is not a map with apiVersion and kind'));
      continue;
    }

    const kind = asText(at(tree, ['kind'])) ?? '';
    const place = { path: kind, origin: tree.origin };
    const message = UNSUPPORTED_KINDS.get(kind);
    const problem = findKindOrVersionProblem(tree);
    if (problem) diagnostics.push(problem);
    else if (documents.has(kind)) diagnostics.push(errorAt(place, `is a second ${kind}`));
    else if (message !== undefined) notCarried.push({ at: place, message });
    else if (kind === 'JoinConfiguration') joins.push({ kind, tree, at: place });
    else documents.set(kind, tree);
  }

  const documentOf = (kind: Kind): KubeadmDocument | undefined => {
    const tree = documents.get(kind);
    return tree && { kind, tree, at: { path: kind, origin: tree.origin } };
  };
  return {
    cluster: documentOf('ClusterConfiguration'),
    init: documentOf('InitConfiguration'),
    /** In file order. kubeadm accepts one at a time; here each one is an additional node. */
    joins,
    kubelet: documents.get('KubeletConfiguration'),
    proxy: documents.get('KubeProxyConfiguration'),
    notCarried,
    diagnostics,
  };
}

function findKindOrVersionProblem(tree: MapTree): Diagnostic | undefined {
  const versionTree = at(tree, ['apiVersion']);
  const kindTree = at(tree, ['kind']);
  const version = asText(versionTree);
  const kind = asText(kindTree);
  if (version === undefined) return errorAt(versionTree ?? tree, '"apiVersion" is missing');
  if (kind === undefined) return errorAt(kindTree ?? tree, '"kind" is missing');

  const supported = VERSIONS.get(kind);
  if (!supported)
    return errorAt(kindTree, `${quote(kind)} is not a kubeadm kind`, `supported: ${[...VERSIONS.keys()].join(', ')}`);
  if (supported.includes(version)) return undefined;

  const hint = 'older versions: convert the file with `kubeadm config migrate` of a kubeadm that supports them';
  return errorAt(
    versionTree,
    `${quote(version)} is not ${oneOf(supported)}`,
    kind in KUBEADM_FIELDS ? hint : undefined,
  );
}
