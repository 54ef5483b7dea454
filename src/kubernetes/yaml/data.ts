import { isMap, isScalar, isSeq, LineCounter, Scalar, type YAMLMap, YAMLParseError } from 'yaml';
import { type Json, mapOf } from '../../util/json.ts';
import { bytesInWords, quote } from '../../util/text.ts';
import { type Problem, prefixed, withHint } from '../problem.ts';
import { parseGoInt } from '../values/go-values.ts';
import { MAX_NESTING, parseKubernetesYaml, TOO_DEEP, type YamlNode } from './parser.ts';
import { YamlSyntaxError } from './scanner.ts';

/** Converts the nodes of `parser.ts` to JSON, with the same result as a Kubernetes component that reads the file. */

/** What aliases can add to a file. Go allows about as many values in a document (decode.go, allowedAliasRatio). */
const MAX_ALIASED_VALUES = 1_200_000;
const MAX_ALIASED_TEXT = 32 << 20;

export interface DataDocument {
  readonly data: Json;
  /** Where it starts in the text. */
  readonly offset: number;
  /** Keys that replace an earlier value. Programs that decode strictly reject them. */
  readonly duplicates: readonly { readonly key: string; readonly offset: number }[];
  /** The offset of text after the data, which Kubernetes ignores. */
  readonly ignored: number | undefined;
}

/**
 * Converts the documents of a text to JSON like Kubernetes (sigs.k8s.io/yaml), each when it is requested.
 * @throws YAMLParseError
 */
export function* dataDocuments(text: string): Generator<DataDocument, undefined> {
  let valuesLeft = text.length + MAX_ALIASED_VALUES;
  let textLeft = text.length + MAX_ALIASED_TEXT;
  /** Duplicate keys by their node, so that each is reported once even if aliases repeat its map. */
  const duplicates = new Map<YamlNode, string>();

  /** Counts a value against the limits. */
  function spend(node: YamlNode, depth: number): void {
    valuesLeft--;
    if (isScalar(node)) textLeft -= node.source?.length ?? 0;
    if (depth > MAX_NESTING) throw overLimit(node, TOO_DEEP);
    if (valuesLeft < 0) throw overLimit(node, `its aliases add more than ${MAX_ALIASED_VALUES} values`);
    if (textLeft < 0) throw overLimit(node, `its aliases add more than ${bytesInWords(MAX_ALIASED_TEXT)} of text`);
  }

  function dataOf(node: YamlNode, depth: number): Json {
    spend(node, depth);
    if (isScalar(node)) return isNonFinite(node) ? String(node.source) : (node.value as Json);
    if (isSeq(node)) return node.items.map((item) => dataOf(item, depth + 1));

    const entries = new Map<string, Json>();
    addEntries(entries, node, depth);
    return mapOf(entries);
  }

  function addEntries(entries: Map<string, Json>, map: YAMLMap<YamlNode, YamlNode>, depth: number): void {
    for (const { key, value } of map.items) {
      if (!isScalar(key)) throw invalid(key, 'a key must be a plain value, not a map or a list');
      spend(key, depth);
      if (value && isMergeKey(key)) addMerged(entries, key, value, depth + 1);
      else entries.set(keyText(key), value && dataOf(value, depth + 1));
    }
    if (map.items.length > 1) findDuplicates(map, duplicates);
  }

  /** Unlike in the specification, a merge key (`<<`) replaces the keys before it (decode.go, merge). */
  function addMerged(entries: Map<string, Json>, key: Scalar, value: YamlNode, depth: number): void {
    const maps = isSeq(value) ? value.items.toReversed() : [value];
    for (const merged of maps) {
      if (!isMap(merged)) throw invalid(key, 'a merge key (<<) needs a map or a list of maps');
      spend(merged, depth);
      addEntries(entries, merged, depth);
    }
  }

  for (const { contents, ignored } of parseKubernetesYaml(text)) {
    duplicates.clear();
    const data = dataOf(contents, 0);
    const found = [...duplicates].map(([node, key]) => ({ key, offset: offsetOf(node) }));
    yield { data, offset: offsetOf(contents), duplicates: found, ignored };
  }
}

/** `.inf` and `.nan`, which JSON cannot contain as numbers. */
const isNonFinite = ({ value }: Scalar): boolean => typeof value === 'number' && !Number.isFinite(value);

const isMergeKey = (key: Scalar): boolean => key.value === '<<' && key.type === Scalar.PLAIN;

/**
 * Records the keys that replace an earlier key of the same map. A merge key (`<<`) counts if it brings in an earlier key again.
 * A key that overrides a merged one does not count.
 */
function findDuplicates(map: YAMLMap<YamlNode, YamlNode>, duplicates: Map<YamlNode, string>): void {
  const seen = new Set<string>();
  for (const { key, value } of map.items) {
    if (!isScalar(key)) continue;
    const names = isMergeKey(key) ? mergedKeys(value) : [keyText(key)];
    const repeated = names.find((name) => seen.has(name));
    if (repeated !== undefined) duplicates.set(key, repeated);
    if (!isMergeKey(key)) seen.add(keyText(key));
  }
}

function mergedKeys(value: YamlNode | null): readonly string[] {
  if (isSeq(value)) return value.items.flatMap(mergedKeys);
  if (!isMap(value)) return [];
  return value.items.flatMap(({ key }) => (isScalar(key) && !isMergeKey(key) ? keyText(key) : []));
}

/** Keys are converted like values, and then to text: `on` is "true", and `1.10` is "1.1". */
function keyText(key: Scalar): string {
  const { value, source = '' } = key;
  if (isNonFinite(key)) return source.toLowerCase().replace('+', '');
  const isFloat = typeof value === 'number' && parseGoInt(source.replaceAll('_', '')) === undefined;
  return isFloat ? float32Text(value) : String(value);
}

/** strconv.FormatFloat(value, 'g', -1, 32). */
function float32Text(value: number): string {
  const single = Math.fround(value);
  const candidates = Array.from({ length: 9 }, (_, digits) => single.toExponential(digits));
  const shortest = candidates.find((text) => Math.fround(Number(text)) === single) ?? '';
  const exponent = Number(shortest.split('e')[1]);
  return exponent < -4 || exponent >= 6 ? shortest.replace(/(?<=e.)\d$/, '0$&') : String(Number(shortest));
}

const offsetOf = (node: YamlNode): number => node.range?.[0] ?? 0;

const invalid = (node: YamlNode, message: string) =>
  new YAMLParseError([offsetOf(node), offsetOf(node)], 'UNEXPECTED_TOKEN', message);

const overLimit = (node: YamlNode, message: string) =>
  new YAMLParseError([offsetOf(node), offsetOf(node)], 'RESOURCE_EXHAUSTION', message);

/** Converts offsets in a text to lines and columns. */
export function lineCounterOf(text: string): LineCounter {
  const lines = new LineCounter();
  let start = 0;
  do {
    lines.addNewLine(start);
    start = text.indexOf('\n', start) + 1;
  } while (start > 0);
  return lines;
}

export type Parsed = { readonly data: Json } | { readonly problem: Problem };

/**
 * Reads the first document of a file, like the components of Kubernetes.
 * @param isLenient the last of duplicate keys applies
 * @returns the data, or the problem as a continuation of `the file `
 */
export function firstDocument(content: string, isLenient: boolean): Parsed {
  const text = content.replace(/\r\n?/g, '\n').replace(/^\ufeff/, '');
  const invalid = ({ message, hint }: Problem, offset: number): Parsed => {
    const { line, col } = lineCounterOf(text).linePos(offset);
    const position = `at line ${line}, column ${col}`;
    // the position ends the printed line
    const problem = hint ? withHint(message, `${hint} ${position}`) : `${message} ${position}`;
    return { problem: prefixed('is not valid YAML:', problem) };
  };

  try {
    const document = dataDocuments(text).next().value;
    if (!document) return { problem: { message: 'is empty' } };

    const [duplicate] = isLenient ? [] : document.duplicates;
    if (duplicate) return invalid({ message: `the key ${quote(duplicate.key)} is not unique` }, duplicate.offset);
    return { data: document.data };
  } catch (error) {
    if (!(error instanceof YAMLParseError)) throw error;
    return invalid(error instanceof YamlSyntaxError ? error.problem : { message: error.message }, error.pos[0]);
  }
}
