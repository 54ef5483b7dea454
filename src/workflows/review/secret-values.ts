import { allNodes, type Cluster } from '../../config/cluster.ts';
import { isNamedLikeSecret } from '../../config/edit/hide-secrets.ts';
import { HIDDEN } from '../../config/read/read-yaml.ts';
import { at, entriesOf, itemsOf, type Tree } from '../../config/tree.ts';

/** Shorter texts, such as `true`, occur in many places, and hiding them there would reveal them. */
const MIN_LENGTH = 6;

/**
 * Returns a function that hides the values with names such as `dbPassword`. A template can write them anywhere, so they are found by
 * their text. Those that only `head` has become `[another secret]`.
 */
export function secretValueHider(base: Cluster, head: Cluster): (text: string) => string {
  const known = new Set(secretsOf(base));
  // a secret can be a part of a longer one
  const all = [...new Set([...known, ...secretsOf(head)])].sort((a, b) => b.length - a.length);
  if (!all.length) return (text) => text;

  const pattern = new RegExp(all.map((secret) => secret.replace(/[^\w\s]/g, '\\$&')).join('|'), 'g');
  return (text) => text.replace(pattern, (secret) => (known.has(secret) || !known.size ? HIDDEN : '[another secret]'));
}

function secretsOf(cluster: Cluster): readonly string[] {
  const groups = entriesOf(at(cluster.spec, ['nodeGroups'])).map(([, group]) => group);
  const shared = [cluster.spec, ...groups].flatMap((owner) => at(owner, ['values']) ?? []);
  const lines = [...shared, ...allNodes(cluster).flatMap(({ values }) => values)]
    .flatMap(secretsIn)
    .flatMap((text) => text.split('\n'));

  // YAML and JSON files have them in quotes
  return lines.filter((line) => line.length >= MIN_LENGTH).flatMap((line) => [line, JSON.stringify(line).slice(1, -1)]);
}

function secretsIn(tree: Tree): readonly string[] {
  if (tree.kind !== 'scalar') return itemsOf(tree).flatMap(secretsIn);
  return isNamedLikeSecret(tree.path.replace(/(?:\[\d+\]|"\])+$/, '')) ? [String(tree.value)] : [];
}
