import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { isList, isMap, type Json, type JsonMap, mapOf } from '../../util/json.ts';
import { didYouMean, oneOf, quote } from '../../util/text.ts';
import { CIPHER_SUITES } from '../flags/flag-types.ts';
import { checkGates, type GateData } from '../flags/gates.ts';
import { type Problem, prefixed, type ValueProblem, withHint } from '../problem.ts';
import { isAddress } from '../values/addresses.ts';
import { canonicalDuration, parseDuration } from '../values/duration.ts';
import { parseGoFloat } from '../values/go-values.ts';
import { canonicalQuantity, compareQuantities, isQuantity, thousandthsOf } from '../values/quantity.ts';
import { availabilityIn, type Histories, type Program } from '../versions/history.ts';

/**
 * Checks the names, types, limits and feature gates of fields against the tables in `data/`. It is written for KubeletConfiguration; `rules/documents.ts` also
 * uses it for the configuration files of other components.
 */

/** A finding about a field, with its path in the configuration: `['evictionHard', 'memory.available']`. */
export interface FieldDiagnostic extends Diagnostic {
  readonly path: readonly (string | number)[];
  /** The field does not exist: programs that do not check names ignore it. */
  readonly isUnknown?: boolean;
}

type Path = readonly (string | number)[];

/**
 * Checks a KubeletConfiguration. The kubelet only logs unknown fields and ignores them (pkg/kubelet/kubeletconfig/util/codec), so
 * they are errors here. Fields of later Kubernetes versions cause only a warning.
 */
export function checkKubeletConfig(
  kubelet: Program,
  root: KubeletField,
  gates: GateData,
  config: Json,
): readonly FieldDiagnostic[] {
  if (!isMap(config)) return isNot('a map', [], config);

  const { featureGates = null } = config;
  const given = new Map<string, boolean>();
  for (const [gate, on] of Object.entries(isMap(featureGates) ? featureGates : {})) {
    if (typeof on === 'boolean') given.set(gate, on);
  }

  return [
    ...checkKubeletFields(root, kubelet.minor, [], config),
    ...checkGates(kubelet, gates, given).map(({ gate, ...finding }) => at(['featureGates', gate], finding)),
  ];
}

/** Checks the names, types and allowed values of all fields of a document, and whether the required ones are set. */
export function checkKubeletFields(parent: KubeletField, minor: number, path: Path, value: JsonMap): FieldDiagnostic[] {
  const missing = [...parent.children]
    .filter(([name, { isRequired }]) => isRequired && isUnset(value[name]))
    .map(([name]) => at([...path, name], error('is missing')));

  const found = Object.entries(value).flatMap(([name, inner]) => {
    const here = [...path, name];
    const field = parent.children.get(name);
    // `addedIn` is only set for a field that this version does not have yet.
    if (!field || field.addedIn)
      return [{ ...at(here, reportUnknownField(parent, minor, name, field)), isUnknown: true }];
    // null means the default, as for all Go fields
    if (inner === null || (field.isRequired && isUnset(inner))) return [];

    // `0s` gets no warning, because kubeadm writes it for every duration that is not set.
    const hasNoEffect = (NO_EFFECT_SINCE.get(field.path) ?? Infinity) <= minor && inner !== '0s';
    const warnings = hasNoEffect ? [at(here, warning(`"${name}" is deprecated and does nothing in 1.${minor}`))] : [];
    return [...warnings, ...checkField(field, minor, here, inner)];
  });

  return [...missing, ...found];
}

const isUnset = (value: Json | undefined) =>
  value === undefined || value === null || value === '' || (typeof value === 'object' && !Object.keys(value).length);

function reportUnknownField(
  parent: KubeletField,
  minor: number,
  name: string,
  field: KubeletField | undefined,
): Diagnostic {
  const message = `${parent.kind} of 1.${minor} has no field ${JSON.stringify(name)}`;
  // a field of a later version is only a warning: it is not misspelled, and this kubelet ignores it
  if (field) return warning(`${message} yet: it was added in ${field.addedIn}`);
  return error(message, didYouMean(name, parent.children.keys()));
}

/** @param type of the field, or of its items */
function checkField(field: KubeletField, minor: number, path: Path, value: Json, type = field.type): FieldDiagnostic[] {
  // the `timeAdded` of a taint has the type `object` in the data, but is written as a text
  if (type === 'any' || field.path.endsWith('.timeAdded')) return [];
  if (type === 'object')
    return isMap(value) ? checkKubeletFields(field, minor, path, value) : isNot('a map', path, value);

  const itemType = /^array<(.*)>$/.exec(type)?.[1];
  if (itemType !== undefined) {
    if (!isList(value)) return isNot('a list', path, value);
    return value.flatMap((inner, i) => checkField(field, minor, [...path, i], inner, itemType));
  }

  const entryType = /^map<string,(.*)>$/.exec(type)?.[1];
  if (entryType !== undefined) {
    if (!isMap(value)) return isNot('a map', path, value);
    return Object.entries(value).flatMap(([key, inner]) => checkEntry(entryType, field.limits, path, key, inner));
  }

  const problem = SCALARS[type]?.(value) || checkLimits(field.limits, value);
  return problem ? [invalidValue(path, value, problem)] : [];
}

const isNot = (what: string, path: Path, value: Json) => [at(path, error(`${showJson(value)} is not ${what}`))];

function checkEntry(
  type: string,
  limits: string,
  mapPath: Path,
  key: string,
  value: Json | undefined,
): FieldDiagnostic[] {
  const path = [...mapPath, key];
  if (type === 'array<string>') {
    // not shown, because a header in staticPodURLHeader can contain a token
    const strings = isList(value) && value.every((inner) => typeof inner === 'string');
    return strings ? [] : [at(path, error('the value is not a list of strings'))];
  }

  // the limits of a map are its allowed keys and the form of its values: `cpu|memory: amount`
  const [names = '', form = ''] = limits.split(': ');
  const keys = names.split('|');
  const pageSize = keys.includes('hugepages-SIZE') ? /^hugepages-(.*)/.exec(key)?.[1] : undefined;
  if (form && pageSize === undefined && !keys.includes(key)) {
    const hint = didYouMean(key, keys) ?? `use ${oneOf(keys)}`;
    return [at(path, error(`${quote(key)} is not allowed in ${mapPath.join('.')}`, hint))];
  }

  const problem =
    SCALARS[type]?.(value) ||
    (typeof value === 'string' && checkForm(form, value)) ||
    (pageSize !== undefined && checkPages(pageSize, value));
  return problem ? [invalidValue(path, value, problem)] : [];
}

/** cmd/kubelet/app/server.go, parseResourceList */
function checkPages(pageSize: string, amount: Json | undefined): ValueProblem {
  if (sign(pageSize) <= 0) return withHint('has no valid page size', 'write the key like hugepages-2Mi');
  return thousandthsOf(amount) % thousandthsOf(pageSize) !== 0 && `is not a multiple of the page size ${pageSize}`;
}

const at = (path: Path, finding: Diagnostic): FieldDiagnostic => ({ ...finding, path });

function invalidValue(path: Path, value: Json | undefined, problem: Problem | string): FieldDiagnostic {
  const isSecret = SECRET.test(path.join('.'));
  const { message, hint } = prefixed(isSecret ? 'the value' : showJson(value), problem);
  return at(path, error(message, isSecret ? undefined : hint));
}

/** Fields whose values are not shown. */
const SECRET = /(?:secret|token|password|data)$/i;

/** Fields without effect, by the first minor version in which they have none. */
const NO_EFFECT_SINCE: ReadonlyMap<string, number> = new Map([
  ['iptablesDropBit', 28],
  ['iptablesMasqueradeBit', 28],
  ['streamingConnectionIdleTimeout', 34],
]);

/** A field of KubeletConfiguration, or of another document, with its subfields. */
export interface KubeletField {
  readonly kind: string;
  /** `a.b[].c`; '' for the root. */
  readonly path: string;
  readonly type: string;
  /**
   * Values that the kubelet accepts: `=a|b` for words, `0..100`, `1s..5m` or `2..` for a range, `ip` or `cipherSuite`; '' = any of
   * the type. For a map, the keys and the form of the values: `cpu|memory: amount`.
   */
  readonly limits: string;
  /** Written as `!` before the limits. */
  readonly isRequired: boolean;
  /** The first minor version with this field, if it is newer than the current one. */
  readonly addedIn?: string;
  readonly children: Map<string, KubeletField>;
}

/**
 * The tree of all fields. For a list of objects, it contains the fields of the items.
 * @param limits `data/takes.json`, by path
 */
export function fieldTree(
  version: Pick<Program, 'major' | 'minor'>,
  histories: Histories,
  limits: Histories,
  kind = 'KubeletConfiguration',
): KubeletField {
  const root: KubeletField = { kind, path: '', type: 'object', limits: '', isRequired: false, children: new Map() };
  for (const path of Object.keys(histories)) {
    const steps = path.split('.').map((step) => step.replace(/\[\]$/, ''));
    const name = steps.pop() ?? '';
    const parent = steps.reduce<KubeletField | undefined>((at, step) => at?.children.get(step), root);
    const availability = availabilityIn(version, histories, path);
    if (availability.kind === 'removed') continue;

    const limitInVersion = availabilityIn(version, limits, path);
    const limit = limitInVersion.kind === 'there' ? limitInVersion.is : '';
    parent?.children.set(name, {
      kind,
      path,
      type: availability.kind === 'there' ? availability.is : '',
      limits: limit.replace(/^!/, ''),
      isRequired: availability.kind === 'there' && limit.startsWith('!'),
      ...(availability.kind === 'later' && { addedIn: availability.from }),
      children: new Map(),
    });
  }
  return root;
}

const isDuration = (value: Json | undefined) => typeof value === 'string' && parseDuration(value) !== undefined;

/** Types of scalars, and why a value does not have them. Other types are not checked. */
const SCALARS: Readonly<Record<string, (value: Json | undefined) => ValueProblem>> = {
  boolean: (value) => {
    const hint = /^(true|false)$/.test(String(value)) ? `write ${value} without quotes` : undefined;
    return typeof value !== 'boolean' && withHint('is not true or false', hint);
  },
  integer: (value) => !Number.isInteger(value) && withHint('is not a whole number', hintForQuotedNumber(value)),
  number: (value) => typeof value !== 'number' && withHint('is not a number', hintForQuotedNumber(value)),
  'duration-string': (value) => !isDuration(value) && withHint('is not a duration', 'write it like "1m30s" or "45s"'),
  'duration|int': (value) =>
    !isDuration(value) && !Number.isInteger(value) && withHint('is not a duration', 'write it like "5s"'),
  quantity: (value) => !isQuantity(value) && withHint('is not a quantity', 'write it like 100Mi'),
  string: (value) => {
    const hint = ['number', 'boolean'].includes(typeof value) ? `write "${value}" in quotes` : undefined;
    return typeof value !== 'string' && withHint('is not a string', hint);
  },
  bytes: (value) => !(typeof value === 'string' && isBase64(value)) && 'is not base64-encoded',
};

const hintForQuotedNumber = (value: Json | undefined) =>
  typeof value === 'string' && /^-?\d+(\.\d+)?$/.test(value) ? `write ${value} without quotes` : undefined;

/** In the form that Go accepts (encoding/base64, StdEncoding). */
export const isBase64 = (text: string) =>
  /^(?:[\w+/]{4})*(?:[\w+/]{2}==|[\w+/]{3}=)?$/.test(text.replace(/[\r\n]/g, '')) && !text.includes('_');

/** Checks the limits of the kubelet beyond the type (validation.ValidateKubeletConfiguration). */
function checkLimits(limits: string, value: Json | undefined): ValueProblem {
  if (limits === 'cipherSuite') return checkWord(CIPHER_SUITES, String(value));
  if (limits.startsWith('=')) return checkWord(limits.slice(1).split('|'), String(value));
  if (limits === 'ip') return typeof value === 'string' && value !== '' && !isAddress(value) && 'is not an IP address';
  return checkRange(limits, value);
}

function checkWord(allowed: readonly string[], word: string): ValueProblem {
  if (allowed.includes(word)) return false;

  const named = allowed.filter(Boolean);
  const hint = didYouMean(word, named) ?? `write ${oneOf(named)}`;
  return withHint('is not allowed', hint);
}

function checkRange(limits: string, value: Json | undefined): ValueProblem {
  const [low, high] = limits.split('..');
  const size = typeof value === 'string' ? parseDuration(value) : value;
  if (high === undefined || typeof size !== 'number') return false;

  const isOutside = size < boundOf(low) || size > boundOf(high || 'Infinity');
  const range = high ? `${low} to ${high}` : `at least ${low}`;
  return isOutside && `is out of range (${range})`;
}

const boundOf = (text = '') => parseDuration(text) ?? Number(text);

/** Forms of strings in maps: what they are, an example, and whether the kubelet accepts one. */
const FORMS: Readonly<Record<string, readonly [is: string, like: string, accepts: (value: string) => boolean]>> = {
  // pkg/kubelet/eviction/helpers.go, ParseThresholdConfig
  threshold: [
    'a positive quantity or a percentage',
    '100Mi or 10%',
    (value) => percentOf(value) <= 100 || sign(value) > 0,
  ],
  reclaim: ['a positive quantity or percentage', '100Mi or 10%', (value) => percentOf(value) > 0 || sign(value) >= 0],
  delay: ['a positive duration', '"1m30s" or "45s"', (value) => (parseDuration(value) ?? -1) >= 0],
  // cmd/kubelet/app/server.go, parseResourceList
  amount: ['a positive quantity', '100Mi', (value) => sign(value) >= 0],
  // pkg/kubelet/cm/container_manager.go, ParseQOSReserved
  share: ['a whole percentage', '50%', (value) => /^\+?\d+%/.test(value) && percentOf(value) <= 100],
};

function checkForm(form: string, value: string): ValueProblem {
  const [is, like, accepts] = FORMS[form] ?? [];
  return accepts && !accepts(value) && withHint(`is not ${is}`, `write it like ${like}`);
}

/** The number in a percentage; NaN for negative values and values without `%`. */
const percentOf = (value: string) => {
  const percent = value.endsWith('%') ? (parseGoFloat(value.replace(/%+$/, '')) ?? -1) : -1;
  return percent < 0 ? Number.NaN : percent;
};
/** Positive, zero or negative, like the quantity. An invalid quantity counts as negative. */
const sign = (value: string) => compareQuantities(value, 0) ?? -1;

/** Formats a value for messages. */
function showJson(value: Json | undefined): string {
  if (isList(value)) return 'a list';
  if (isMap(value)) return 'a map';
  return typeof value === 'string' ? quote(value) : String(value);
}

/** Formats all durations and quantities in a value like Go; invalid ones are unchanged. */
export function canonicalKubeletConfig(field: KubeletField, value: Json): Json {
  const entryType = /^map<string,(.*)>$/.exec(field.type)?.[1];
  if (isList(value)) {
    const itemType = /^array<(.*)>$/.exec(field.type)?.[1] ?? '';
    return value.map((inner) =>
      itemType === 'object' ? canonicalFields(field, inner) : canonicalScalar(itemType, inner),
    );
  }
  if (entryType !== undefined) return mapValues(value, (inner) => canonicalScalar(entryType, inner));
  return isMap(value) ? canonicalFields(field, value) : canonicalScalar(field.type, value);
}

function canonicalFields(field: KubeletField, value: Json): Json {
  return mapValues(value, (inner, name) => {
    const child = field.children.get(name);
    return child ? canonicalKubeletConfig(child, inner) : inner;
  });
}

function canonicalScalar(type: string, value: Json): Json {
  if (type === 'quantity') return canonicalQuantity(value) ?? value;
  return type.startsWith('duration') && typeof value === 'string' ? (canonicalDuration(value) ?? value) : value;
}

function mapValues(value: Json, change: (inner: Json, name: string) => Json): Json {
  if (!isMap(value)) return value;
  return mapOf(Object.entries(value).map(([name, inner]) => [name, change(inner, name)] as const));
}
