import { type Diagnostic, type Located, warningAt } from '../../util/errors.ts';
import { asText, at, itemsOf, type Tree } from '../tree.ts';

/**
 * Warns about `{{…}}` tags in places where nothing fills them, and distinguishes bootstrap's templates from those for other
 * programs. "Own" and "our" mean bootstrap's: the variables and helpers that it offers to templates.
 */

/** The variables of our templates. */
const OWN_VARIABLES = String.raw`values\.|node(?:Name|Address)|isControlPlane|clusterName|imageRepository|(?:kubernetes|emulated)Version`;

/** Other programs may have these names too, so they count only together with one of our helpers. */
const CLUSTER_VARIABLES = String.raw`(?:nodes|controlPlane(?:Nodes|Endpoint)|endpoint(?:Host|Port)|(?:pod|service)Subnets|dnsDomain)\b`;

const OWN_HELPER = /\{\{~?\s{0,9}(?:(?:yaml|word|text|flag) |#(?:if|unless) isControlPlane|#each controlPlaneNodes)/;
const OWN_NAME = new RegExp(String.raw`\{\{[^{}]{0,200}\b(?:${OWN_VARIABLES}|${CLUSTER_VARIABLES})`);

/** Whether a `.hbs` file is for bootstrap. It needs both a helper and a variable of ours: templates for other programs can match one. */
export const isOwnTemplate = (text: string): boolean => OWN_HELPER.test(text) && OWN_NAME.test(text);

/** A tag with one of our variables. Helm and Prometheus start theirs with `.` or `$`. */
const OWN_TAG = new RegExp(
  String.raw`(?<![$\\])\{\{~?\s{0,9}(?:(?:yaml|word|flag|#if|#unless|#each) (?:[^{}]{0,200} )?)?(?:${OWN_VARIABLES})\b[^{}]{0,200}\}\}`,
);

/** Grafana's dashboards and Argo CD's ApplicationSets fill tags that look like ours. */
const FOR_OTHER_PROGRAM = /legendFormat|\bApplicationSets?\b/i;

/** Any template tag, including those of Ansible and cloud-init. No component fills tags in its flags. */
const ANY_TAG = /\{\{\s{0,9}[A-Za-z][^{}]{0,200}\}\}/;

export const USE_TEMPLATE = 'to fill them, use a "source" whose name ends in .hbs';
const WRITE_VALUE = 'write the value itself';

export const hasOwnTags = (text: string): boolean => findTag(text) >= 0;

const findTag = (text: string): number =>
  text.includes('{{') && !FOR_OTHER_PROGRAM.test(text) ? text.search(OWN_TAG) : -1;

/** The warning does not quote the text, because it can be a secret. */
export const unfilledTags = (place: Located, hint: string): Diagnostic =>
  warningAt(place, 'has template tags, but is installed unchanged', hint);

/** Reports the first tag in a file that is not a template. */
export function checkTagsInFile(file: string, text: string, hint = WRITE_VALUE): readonly Diagnostic[] {
  const offset = findTag(text);
  if (offset < 0) return [];

  const lines = text.slice(0, offset).split('\n');
  const place = { file, line: lines.length, column: (lines.at(-1)?.length ?? 0) + 1 };
  return [unfilledTags({ path: '', origin: { kind: 'file', place } }, hint)];
}

/** Reports tags in the cluster file and its profiles, which are not templates. */
export function* checkTags(tree: Tree): Generator<Diagnostic> {
  if (tree.kind !== 'scalar') {
    if (FOR_OTHER_PROGRAM.test(asText(at(tree, ['kind'])) ?? '')) return;
    for (const item of itemsOf(tree)) yield* checkTags(item);
    return;
  }

  const { path, source, origin } = tree;
  if (!source.includes('{{') || origin.kind === 'default' || FOR_OTHER_PROGRAM.test(path)) return;
  // `readContents` checks these, together with files from a source
  if (/\.files\[\d+\]\.content$/.test(path)) return;

  const isFlag = COMPONENT.test(path) && path.includes('.extraArgs');
  if (!hasOwnTags(source) && !(isFlag && ANY_TAG.test(source))) return;

  yield unfilledTags(tree, /^spec\.(?:patches|staticPods)\[/.test(path) ? USE_TEMPLATE : WRITE_VALUE);
}

/** The path of a setting of a Kubernetes component, for the whole cluster, a node or a group. */
const COMPONENT =
  /^spec(?:\.nodes\[\d+\]|\.nodeGroups\.[^.]+)?\.(?:apiServer|controllerManager|scheduler|etcd|kubelet)\./;
