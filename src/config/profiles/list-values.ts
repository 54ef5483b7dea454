import type { Json } from '../../util/json.ts';
import type { Profile } from '../merge/profiles.ts';
import {
  asList,
  asStrings,
  asText,
  child,
  childPath,
  entriesOf,
  fromJson,
  isNull,
  type Tree,
  toJson,
} from '../tree.ts';
import {
  type Declaration,
  declarationIn,
  declarationOf,
  keywordOf,
  propertiesOf,
  requiredOf,
} from './values-schema.ts';
import { fillProfiles } from './with-values.ts';

/** Lists the variables in `spec.values` that profiles offer to the user. */

export type DeclaredValue = {
  /** Below `spec.values`: `audit.maxAge`, `servers[].name`. */
  readonly name: string;
  /** Empty if the schema allows any. */
  readonly types: readonly string[];
  readonly allowed?: readonly Json[];
  /** It has no default, and the map that contains it needs it. */
  readonly required: boolean;
  readonly default?: Json;
  readonly description: string;
};

/** The values that these profiles declare or have a default for. */
export function listValues(profiles: readonly Profile[]): readonly DeclaredValue[] {
  const noCluster = fromJson({}, '', { kind: 'default', rule: '' });
  const declarations = profiles.flatMap(({ schema }) => (schema ? declarationOf(schema) : [])).reverse();
  return valuesBelow('', declarations, fillProfiles(noCluster, profiles).values);
}

/**
 * Lists the values inside one map, recursively.
 * @param parent the name of the map; empty for `spec.values` itself
 * @param parents the map's declaration in each schema, starting with the last profile, which takes precedence
 */
function valuesBelow(parent: string, parents: readonly Declaration[], defaults: Tree | undefined): DeclaredValue[] {
  const declared = parents.toReversed().flatMap(propertiesOf);
  // the keys of a map without declared fields, such as labels, are part of its default
  const undeclared = !parent || declared.length ? entriesOf(defaults).map(([key]) => key) : [];
  const required = new Set(parents.flatMap(requiredOf));

  return [...new Set([...declared, ...undeclared])].flatMap((key) => {
    const name = childPath(parent, key);
    const declarations = parents.map((each) => declarationIn(each, key));
    const keyword = (word: string) => declarations.map((each) => keywordOf(each, word)).find(Boolean);
    const fields = valuesBelow(name, declarations, child(defaults, key));
    const ofItems = declarations.map((each) => declarationIn(each, 0));

    const given = child(defaults, key) ?? keyword('default');
    const fallback = given && !isNull(given) ? given : undefined;
    const allowed = keyword('enum');
    const value: DeclaredValue = {
      name,
      types: [asText(keyword('type')) ?? asStrings(keyword('type'))].flat(),
      ...(allowed && { allowed: asList(allowed).map(toJson) }),
      required: required.has(key) && !fallback,
      ...(fallback && !fields.length && { default: toJson(fallback) }),
      description: asText(keyword('description') ?? keyword('title')) ?? '',
    };
    return [value, ...fields, ...valuesBelow(`${name}[]`, ofItems, undefined)];
  });
}
