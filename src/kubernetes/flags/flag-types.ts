import { isIP } from 'node:net';
import { didYouMean, oneOf, quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { asProblem, type Problem, withHint } from '../problem.ts';
import { isAddress, parseCidr, parseEtcdUrl } from '../values/addresses.ts';
import { parseDuration } from '../values/duration.ts';
import { parseCsvRecord, parseGoBool, parseGoFloat, parseGoInt, parseStringMap } from '../values/go-values.ts';
import { isQuantity } from '../values/quantity.ts';

/** Checks the value of a flag against its type, as the program does when it parses its command line. Used by `flags.ts`. */

/** Why a program rejects a value. The message follows the quoted value: `is not an integer`. */
export interface TypeProblem extends Problem {
  /** The invalid item of a list, which is then quoted instead of the entire value. */
  readonly item?: string;
  /** The program accepts the value, but it is probably a mistake. */
  readonly isHarmless?: boolean;
}

/** Returns the problem of a value, as text or as an object. Both `false` and undefined mean that the value is valid. */
type Check = (value: string) => ValueProblem | TypeProblem;

const inItem = (item: string, problem: Problem | string): TypeProblem => ({ ...asProblem(problem), item });

const integer =
  (low: bigint, high: bigint): Check =>
  (value) => {
    const number = parseGoInt(value);
    if (number === undefined) return 'is not an integer';
    if (low === 0n && /^[+-]/.test(value)) return 'is not an unsigned integer';
    return (number < low || number > high) && `is out of range (${low} to ${high})`;
  };
const signed = (bits: bigint) => integer(-(2n ** (bits - 1n)), 2n ** (bits - 1n) - 1n);
const unsigned = (bits: bigint) => integer(0n, 2n ** bits - 1n);

const bool: Check = (value) => {
  if (parseGoBool(value) !== undefined) return undefined;
  if (/^(yes|on|y)$/i.test(value)) return withHint('is not a boolean', 'write true');
  if (/^(no|off|n)$/i.test(value)) return withHint('is not a boolean', 'write false');
  return withHint('is not a boolean', 'write true or false');
};

const duration: Check = (value) => {
  const milliseconds = parseDuration(value);
  if (milliseconds !== undefined) return milliseconds < 0 && { message: 'is negative', isHarmless: true };
  if (/^\d+$/.test(value))
    return withHint('is not a duration: the unit is missing', `write ${value}s, ${value}m or ${value}h`);

  const days = /^(\d{1,5})d$/.exec(value)?.[1];
  if (days) return withHint('is not a duration: Go does not support days', `write ${Number(days) * 24}h`);
  return withHint('is not a duration', 'write it like 1h30m, 45s or 500ms');
};

const float: Check = (value) => parseGoFloat(value) === undefined && 'is not a number';
const goawayChance: Check = (value) => {
  const chance = parseGoFloat(value);
  if (chance === undefined) return float(value);
  return (chance < 0 || chance > 0.02) && 'is not between 0 and 0.02';
};
const csv: Check = (value) => !parseCsvRecord(value) && 'is not a comma-separated list: check its quotes';

/** A comma-separated list in which each item has this form. Blanks around items do not matter. */
const pairs =
  (pattern: RegExp, form: string): Check =>
  (value) => {
    const wrong = value.split(',').find((pair) => pair.trim() && !pattern.test(pair.trim()));
    return wrong !== undefined && `contains ${quote(wrong.trim())}, which is not ${form}`;
  };

/** `Name=true` or `component:Name=true`, with any value that strconv.ParseBool accepts. */
const GATE = /^(?:[^:=]*:)?[^=]+=\s*(?:1|t|T|TRUE|true|True|0|f|F|FALSE|false|False)$/;

const portRange: Check = (value) => {
  if (value.trim() === '') return undefined;

  const [, first, sign, second] = /^\s*(\d{1,5})(?:([-+])(\d{1,5}))?\s*$/.exec(value) ?? [];
  if (first === undefined) return withHint('is not a port range', 'write it like 30000-32767');

  const low = Number(first);
  const high = sign === '+' ? low + Number(second) : Number(second ?? first);
  if (Math.max(low, high) > 65535) return 'contains a port above 65535';
  return low > high && 'is a port range with the end before the start';
};

/** cliflag.NamedCertKey: `certificate,key` or `certificate,key:name,name`. */
const namedCertKey: Check = (value) =>
  !/^\s*[^,:\s][^,:]*,\s*[^,:\s][^,:]*(?::|$)/.test(value) &&
  withHint('is not a certificate and a key', 'write it like /path/tls.crt,/path/tls.key:name.example.com');

const version: Check = (value) =>
  parseGoBool(value) !== false &&
  !/^v\d+\.\d+\.\d+/.test(value) &&
  withHint('makes the program print its version and exit', 'remove the flag');

const reservedMemory: Check = (value) => {
  const isValid = value.split(';').every((node) => {
    const [, limits = ''] = /^\d+:(.*)$/.exec(node) ?? [];
    return limits.split(',').every((limit) => isQuantity(/=(.*)$/.exec(limit)?.[1]));
  });
  return !isValid && withHint('is not a list of reserved memory', 'write it like 0:memory=1Gi;1:memory=2Gi');
};

/** etcd's types.NewURLs, which also allows '' and `*`. */
const urls: Check = (value) => {
  if (value === '' || value === '*') return undefined;

  return value.split(',').map(urlProblem).find(Boolean);
};

function urlProblem(text: string): ValueProblem {
  const url = text.trim();
  if (/^unixs?:\/\//i.test(url)) return undefined;

  const [, host = '', port, rest = ''] =
    /^https?:\/\/(?:[^@/]*@)?(\[[^\]]*\]|[^:/?#[\]]*):(\d{1,5})(.*)$/i.exec(url) ?? [];
  if (port === undefined)
    return withHint(
      `contains ${quote(url)}, which is not a URL with scheme, host and port`,
      'write it like https://10.0.0.11:2379',
    );
  if (Number(port) > 65535) return `contains ${quote(url)}, whose port is above 65535`;
  if (rest.startsWith('/')) return `contains ${quote(url)}, which has a path`;
  return (
    host.startsWith('[') && !isIP(host.slice(1, -1)) && `contains ${quote(url)}, whose host is not an IPv6 address`
  );
}

/** etcd listens only on addresses, not on host names (embed.checkBindURLs). */
const bindUrls: Check = (value) => {
  const withHostName = value.split(',').find((url) => {
    const host = parseEtcdUrl(url)?.host;
    return host !== undefined && host !== 'localhost' && !isAddress(host);
  });
  if (withHostName === undefined) return urls(value);
  return (
    urls(value) ||
    inItem(withHostName, withHint('has no IP address', 'etcd listens only on IP addresses, not on host names'))
  );
};

/** A comma-separated list, or '', in which the first invalid item is reported. */
const items =
  (isValid: (item: string) => boolean, problem: Problem | string): Check =>
  (value) => {
    const part = value === '' ? undefined : value.split(',').find((item) => !isValid(item));
    return part !== undefined && inItem(part, problem);
  };

/** The cipher suites of Go's crypto/tls, and two short names that Kubernetes and etcd still accept. */
export const CIPHER_SUITES: readonly string[] =
  `TLS_AES_128_GCM_SHA256 TLS_AES_256_GCM_SHA384 TLS_CHACHA20_POLY1305_SHA256 TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA
  TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA
  TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
  TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
  TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
  TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305 TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305 TLS_ECDHE_ECDSA_WITH_RC4_128_SHA
  TLS_ECDHE_RSA_WITH_RC4_128_SHA TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256 TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256
  TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA TLS_RSA_WITH_RC4_128_SHA TLS_RSA_WITH_3DES_EDE_CBC_SHA
  TLS_RSA_WITH_AES_128_CBC_SHA TLS_RSA_WITH_AES_256_CBC_SHA TLS_RSA_WITH_AES_128_CBC_SHA256
  TLS_RSA_WITH_AES_128_GCM_SHA256 TLS_RSA_WITH_AES_256_GCM_SHA384`.split(/\s+/);

/** A list of these words. Blanks are part of an item, as in the programs. */
const listOf =
  (words: readonly string[], split: (value: string) => readonly string[] | undefined = parseCsvRecord): Check =>
  (value) => {
    const part = value === '' ? undefined : split(value)?.find((item) => !words.includes(item));
    if (part === undefined) return csv(value);
    if (words.includes(part.trim())) return inItem(part, withHint('has blanks', 'remove them'));

    const hint = didYouMean(part.trim(), words) ?? `use ${oneOf(words)}`;
    return inItem(part, withHint('is unknown', hint));
  };

const anything: Check = () => undefined;

/** The check for every flag type in `data`, except `enum(a,b)` and `enums(a,b)`. */
const CHECKS: Readonly<Record<string, Check>> = {
  bool,
  duration,
  configurationMap: anything,
  'cipherSuites(comma)': listOf(CIPHER_SUITES, (value) => value.split(',')),
  cipherSuites: listOf(CIPHER_SUITES),
  float32: float,
  float64: float,
  goawayChance,
  int: signed(64n),
  int32: signed(32n),
  int64: signed(64n),
  uint: unsigned(64n),
  uint32: unsigned(32n),
  uint64: unsigned(64n),
  ip: (value) => value !== '' && !isAddress(value.trim()) && 'is not an IP address',
  ips: items(isAddress, 'is not an IP address'),
  subnets: items(
    (subnet) => !('error' in parseCidr(subnet.trim())),
    withHint('is not a subnet', 'write it like 10.96.0.0/12, or two of them for dual stack'),
  ),
  quantity: (value) => !isQuantity(value) && withHint('is not a quantity', 'write it like 512Ki, 100Mi or 1500'),
  string: anything,
  stringArray: anything,
  stringSlice: csv,
  'strings(comma)': anything,
  stringToString: (value) => !parseStringMap(value) && 'is not a list of key=value',
  mapStringString: pairs(/=/, 'key=value'),
  // cliflag.NewMapStringStringNoSplit: the value can contain commas
  pair: (value) => !/^\s*[^\s=][^=]*=/.test(value) && 'is not key=value',
  mapStringBool: pairs(GATE, 'Name=true or Name=false'),
  colonSeparatedMultimapStringString: pairs(/:/, 'name:value'),
  featureGates: pairs(GATE, 'Name=true or Name=false'),
  // cliflag.LangleSeparatedMapStringString
  thresholds: pairs(/</, 'signal<threshold'),
  portRange,
  int32Slice: (value) => value.split(',').some((part) => signed(32n)(part.trim())) && 'is not a list of integers',
  namedCertKey,
  Level: (value) => !/^\d{1,9}$/.test(value) && withHint('is not a log level', 'write a number from 0 to 10'),
  'pattern=N,...': (value) =>
    value.split(',').some((text) => text && !/^[^=]+=\d{1,9}$/.test(text)) && 'is not a list of pattern=level',
  version,
  '[]v1.Taint': pairs(/^[^=:]+(=[^=:]*)?:(NoSchedule|PreferNoSchedule|NoExecute)$/, 'key=value:effect'),
  'reserved-memory': reservedMemory,
  'urls(comma)': urls,
  'bindUrls(comma)': bindUrls,
};

/** Types of flags that can be repeated to add values (pflag slices and maps). */
export const REPEATABLE: ReadonlySet<string> = new Set([
  'stringArray',
  'stringSlice',
  'stringToString',
  'mapStringString',
  'mapStringBool',
  'colonSeparatedMultimapStringString',
  'int32Slice',
  'namedCertKey',
  'pattern=N,...',
  '[]v1.Taint',
  'reserved-memory',
]);

/** Whether the type has a check. A test uses this to detect new types in the data. */
export function isKnownType(type: string): boolean {
  return Object.hasOwn(CHECKS, type) || /^enums?\(/.test(type);
}

/** Checks a value like the program does when it starts. */
export function checkType(type: string, value: string): ReturnType<Check> {
  const [, isList, all] = /^enum(s?)\((.*)\)$/.exec(type) ?? [];
  const words = all?.split(',');
  if (!words) return CHECKS[type]?.(value);
  if (isList) return listOf(words)(value);
  return !words.includes(value) && withHint('is not allowed', `write ${oneOf(words.filter(Boolean))}`);
}
