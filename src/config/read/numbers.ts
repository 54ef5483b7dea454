import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { isTemplateValue } from '../merge/layers.ts';
import { asText, at, itemsOf, mapValues, type Tree, toJson } from '../tree.ts';

/** Numbers in the cluster file whose meaning depends on their spelling, such as `0644` or `1.10`. */

/** `0400`: decimal in YAML 1.2, but octal for Kubernetes and the kernel. */
const isOctal = (tree: Tree): boolean =>
  tree.kind === 'scalar' && typeof tree.value === 'number' && /^0[0-7]+$/.test(tree.source);

/** An integer with more digits than a JavaScript number keeps. */
export const isRounded = (tree: Tree): boolean =>
  tree.kind === 'scalar' && Number.isInteger(tree.value) && !Number.isSafeInteger(tree.value);

/** The value of a kernel parameter: with all its digits, and with the leading zero that makes it octal. */
export const sysctlText = (tree: Tree): string =>
  tree.kind === 'scalar' && (isOctal(tree) || isRounded(tree)) ? tree.source : `${toJson(tree)}`;

/** Reads the file modes of volumes in patches as octal numbers, like Kubernetes. */
export function withFileModes(tree: Tree): Tree {
  return mapValues(tree, (value, key) => {
    if (value.kind !== 'scalar' || !isOctal(value)) return withFileModes(value);

    // a JSON patch has the name of the field in `path`
    const field = key === 'value' ? asText(at(tree, ['path'])) : String(key);
    const mode = Number.parseInt(value.source, 8);
    return /(?:^|\/)(?:mode|defaultMode)$/.test(field ?? '') ? { ...value, value: mode } : value;
  });
}

/**
 * Reports numbers in configurations, patches and template values that would be rounded, lose their spelling, or not be read as
 * octal.
 * @param isForKubernetes whether `tree` is inside such a field, which is passed on unchanged; numbers elsewhere are not checked
 */
export function* checkNumbers(tree: Tree, isForKubernetes = false): Generator<Diagnostic> {
  const isForTemplates = isTemplateValue(tree.path);
  // Helm reads the values of charts
  if (tree.path.endsWith('.values') && !isForTemplates) return;

  for (const item of itemsOf(tree))
    yield* checkNumbers(item, isForKubernetes || /\.(?:config|patch|values)$/.test(tree.path));
  if (!isForKubernetes || tree.kind !== 'scalar') return;

  if (isRounded(tree))
    yield errorAt(tree, 'is too large, and would be rounded', `use at most ${Number.MAX_SAFE_INTEGER}`);

  const { value, inYaml11 = value } = tree;
  // Kubernetes reads YAML 1.1, where `0644` is octal; bootstrap reads YAML 1.2, where it is decimal
  const isMisreadOctal = isOctal(tree) && inYaml11 !== value;
  const losesSpelling = typeof value === 'number' && String(value) !== tree.source;
  if (isForTemplates && losesSpelling && !isRounded(tree) && !isMisreadOctal)
    yield warningAt(tree, `is a number, so templates insert ${value}`, 'if it is a text, write it in quotes');

  if (!isMisreadOctal) return;
  const message = 'is read as a decimal number, but Kubernetes would read it as an octal one';
  yield warningAt(tree, message, 'write the decimal number without a leading zero');
}
