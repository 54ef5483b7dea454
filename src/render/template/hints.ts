import { describeOrigin } from '../../util/errors.ts';
import { didYouMean, listed, nearest } from '../../util/text.ts';
import { suggestInsertion } from './advice.ts';
import { type Argument, type FillError, isValueMap } from './helpers.ts';
import { contextsOf, keyName, readName } from './names.ts';
import { type EarlyScope, NODE_NAMES, placeOfValue, type Scope } from './scope.ts';

/**
 * Hints for a value that a template cannot use, such as the right prefix or a similar name. `advice.ts` has those for syntax
 * errors.
 */

/**
 * What to do about a value that cannot be used.
 * @param root the variables of the template
 */
export function hintFor({ argument, reason }: FillError, root: object, scope: Scope | EarlyScope) {
  if (reason === 'misplaced') return suggestInsertion('yaml', argument.of || 'values.NAME');
  if (reason === 'missing') return hintForPrefix(argument, root) ?? hintForName(argument, root, scope);

  const place = placeOfValue(scope, readName(argument.of).name);
  return place && `it is set at ${describeOrigin(place.origin)}`;
}

const keysOf = (value: unknown): readonly string[] => (isValueMap(value) ? Object.keys(value) : []);

const below = (value: unknown, keys: readonly string[]): unknown =>
  keys.reduce((map, key) => (isValueMap(map) && Object.hasOwn(map, key) ? map[key] : undefined), value);

/** For a name that exists, but not where the tag looks for it. */
function hintForPrefix({ of, context }: Argument, root: object): string | undefined {
  const { isRoot, depth, name, keys } = readName(of);
  if (name.startsWith('@')) return 'it exists only inside {{#each}}';

  const items = contextsOf(context).map(({ item }) => item);
  const hasName = (item: unknown) => keysOf(item).includes(keys[0] ?? '');
  if (hasName(isRoot ? root : items[depth])) return undefined;

  const level = items.findIndex(hasName);
  if (level > 0 && !depth) return `inside {{#each}} and {{#with}}, write ${'../'.repeat(level)}${name}`;
  if (level >= 0) return `write ${'../'.repeat(level)}${name}`;
  if (hasName(root)) return `write @root.${name}`;

  const prefix = items[0] === root ? '' : '@root.';
  // inside a block whose item is a map, the user more likely meant a field of that item than an entry of `values`
  const mayBeField = prefix && isValueMap(items[0]);
  if (!mayBeField && below(root, ['values', ...keys]) !== undefined) return `write ${prefix}values.${name}`;
  return undefined;
}

/** For a name that no prefix would find: suggests a similar name, or says where to set the value. */
function hintForName({ of, context }: Argument, root: object, scope: Scope | EarlyScope): string {
  const { isRoot, depth, name, keys } = readName(of);
  if (NODE_NAMES.includes(name)) return 'this template belongs to the cluster, not to a node';

  const start = isRoot ? root : (contextsOf(context)[depth]?.item ?? root);
  const parent = below(start, keys.slice(0, -1));
  const place = placeOfValue(scope, name);
  if (place) {
    const siblings = keysOf(parent).filter((key) => key !== keys.at(-1));
    const similar = nearest(keys.at(-1) ?? '', siblings);
    const other = similar && `did you mean "${[...keys.slice(0, -1), similar].map(keyName).join('.')}"?`;
    return `set ${place.path} in the cluster file or in a profile, or ${other ?? `write (default ${of} …)`}`;
  }

  // after a name from `as |…|`, the last key is most likely a field of the current item
  const names = keysOf(parent ?? start);
  const similar = didYouMean(keys.at(-1) ?? '', names) ?? didYouMean(keys[0] ?? '', names);
  if (similar) return similar;
  if ((parent ?? start) === root) return `names in this template: ${listed(names, 100)}`;

  const known = names.length ? `the fields here are ${listed(names, 20)}` : 'write this for the item itself';
  return `${known}. If it is optional, write (default ${of} …)`;
}
