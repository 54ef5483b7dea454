import { isMap, type Json, type JsonMap, mapOf, withEntries } from '../../util/json.ts';
import type { FlagFacts, FlagTable } from '../flags/flag-table.ts';
import { checkFlagValues } from '../flags/flags.ts';
import { parseCsvRecord, parseGoBool, parseGoInt } from '../values/go-values.ts';
import type { KubeletField } from './kubelet-config.ts';

/**
 * The configuration with which the kubelet starts: its flags override the fields of the file (cmd/kubelet/app/server.go,
 * kubeletConfigFlagPrecedence). Invalid values are left out, because they have findings of their own.
 * @param flags name → values
 */
export function overrideFields(
  table: FlagTable,
  root: KubeletField,
  config: JsonMap,
  flags: ReadonlyMap<string, readonly string[]>,
): JsonMap {
  let merged = config;
  for (const [name, values] of flags) {
    const facts = table.flags.get(name);
    const path = facts?.replacedBy?.split('.') ?? [];
    if (!facts || !path.length) continue;

    const isInvalid = checkFlagValues(table, name, values).some(({ severity }) => severity === 'error');
    if (isInvalid) continue;

    const field = path.reduce<KubeletField | undefined>((at, step) => at?.children.get(step), root);
    const value = field && readValue(facts, field.type, values);
    if (value !== undefined) merged = withField(merged, path, value);
  }
  return merged;
}

function withField(map: JsonMap, [key = '', ...rest]: readonly string[], value: Json): JsonMap {
  const { [key]: old = null } = map;
  const inner = isMap(old) ? old : {};
  if (rest.length) return withEntries(map, { [key]: withField(inner, rest, value) });

  // gates of the file that the flag does not set are kept
  const merged = key === 'featureGates' && isMap(value) ? { ...inner, ...value } : value;
  return withEntries(map, { [key]: merged });
}

/** Converts the values of a flag to a value of its field, which has this `type`. Undefined for maps of other types. */
function readValue({ name, takes }: FlagFacts, type: string, values: readonly string[]): Json | undefined {
  const last = values.at(-1) ?? '';
  const parts = (separator: string) => values.flatMap((value) => value.split(separator)).filter((part) => part.trim());
  // this flag takes one pair each time, which can contain commas (NewMapStringStringNoSplit)
  const pairTexts = name === 'cpu-manager-policy-options' ? values : parts(',');
  const pairs = (separator: string) => pairTexts.map((text) => splitOnce(text, separator));

  switch (type) {
    case 'boolean':
      return parseGoBool(last);
    case 'integer':
      return Number(parseGoInt(last));
    case 'array<string>':
      return values.flatMap((value) => parseCsvRecord(value) ?? []);
    case 'map<string,boolean>':
      return mapOf(pairs('=').map(([key, value]) => [key, parseGoBool(value) ?? value] as const));
    case 'map<string,string>':
      return mapOf(pairs(takes === 'thresholds' ? '<' : '='));
    case 'array<object>':
      if (takes === '[]v1.Taint') return parts(',').map(taintOf);
      if (takes === 'reserved-memory') return parts(';').map(reservationOf);
      // --vmodule
      return pairs('=').map(([filePattern, verbosity]) => ({ filePattern, verbosity: Number(verbosity) }));
    default:
      return type.startsWith('map') ? undefined : last;
  }
}

function taintOf(text: string): Json {
  const [keyAndValue, effect] = splitOnce(text, ':');
  const [key, value] = splitOnce(keyAndValue, '=');
  return { key, value, effect };
}

function reservationOf(text: string): Json {
  const [numaNode, limits] = splitOnce(text, ':');
  return { numaNode: Number(numaNode), limits: mapOf(limits.split(',').map((limit) => splitOnce(limit, '='))) };
}

function splitOnce(text: string, separator: string): readonly [string, string] {
  const at = text.indexOf(separator);
  return at < 0 ? [text.trim(), ''] : [text.slice(0, at).trim(), text.slice(at + separator.length).trim()];
}
