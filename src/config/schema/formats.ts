import { isAddress, parseCidr, parseCidrList, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { isImageReference, splitReference } from '../../kubernetes/values/image-references.ts';
import {
  isDnsLabel,
  isDnsName,
  isHostname,
  isLabelValue,
  isObjectName,
  isQualifiedName,
} from '../../kubernetes/values/names.ts';
import { isQuantity } from '../../kubernetes/values/quantity.ts';
import { parseVersion } from '../../kubernetes/versions/version.ts';
import { suggest } from '../../util/advice.ts';
import { quote } from '../../util/text.ts';

/**
 * The checks behind the keyword `format` in `cluster.schema.json`, such as paths, addresses and durations. Each returns the message for
 * an invalid text.
 */

/** Checks a value; returns what is wrong with `text`, or undefined. */
type FormatCheck = (text: string) => string | undefined;

/** A check from a test. `what` describes a valid value, and completes the message `"x" is not …`. */
const satisfying =
  (fits: (text: string) => boolean, what: string): FormatCheck =>
  (text) =>
    fits(text) ? undefined : `${quote(text)} is not ${what}`;
const matching = (pattern: RegExp, what: string): FormatCheck => satisfying((text) => pattern.test(text), what);

/** @param checked the text to search for forbidden characters; a caller that allows a colon removes it here */
function checkPath(text: string, checked = text): string | undefined {
  if (!text.startsWith('/')) return `${quote(text)} is not an absolute path`;
  if (text.split('/').some((part) => part === '..' || part === '.'))
    return `${quote(text)} must not contain "." or ".." segments`;
  if (/[\p{Cc}:]/u.test(checked)) return `${quote(text)} contains a colon or a control character`;
  if (text.length > 4096) return 'is longer than 4096 characters';
  return undefined;
}

function checkNodeName(text: string): string | undefined {
  if (isHostname(text)) return undefined;
  const lower = text.toLowerCase();
  const hint = lower !== text && isHostname(lower) ? `; write ${quote(lower)}` : '';
  return `${quote(text)} is not a node name (lowercase letters, digits, "-" and ".")${hint}`;
}

function checkSan(text: string): string | undefined {
  const name = text.toLowerCase();
  if (isAddress(text) || isDnsName(name)) return undefined;
  if (name.startsWith('*.') && isDnsName(name.slice(2))) return undefined;
  return `${quote(text)} is neither an IP address nor a DNS name`;
}

/** Parses `[user@]host[:port]`, with brackets around an IPv6 address that has a port. Undefined if it is invalid. */
export function parseJumpHost(text: string) {
  const [, user, place = ''] = /^(?:(.*)@)?(.*)$/s.exec(text) ?? [];
  const [, host = place, port] = /^\[(.+)\](?::(\d+))?$/.exec(place) ?? /^([^:]+):(\d+)$/.exec(place) ?? [];

  const isHost = isAddress(host) || /^\w[\w.-]*$/.test(host);
  const isUser = FORMATS['ssh-user']?.(user ?? 'root') === undefined;
  const isPort = port === undefined || (Number(port) >= 1 && Number(port) <= 65_535);
  if (!isHost || !isUser || !isPort) return undefined;

  return { host, user, port: port === undefined ? undefined : Number(port) };
}

function checkEtcdUrl(text: string): string | undefined {
  const rest = /^https?:\/\/([^/?#@]+)\/?$/.exec(text)?.[1];
  const endpoint = rest === undefined ? undefined : parseEndpoint(rest.toLowerCase(), 2379);
  return endpoint && 'host' in endpoint ? undefined : `${quote(text)} is not a URL of the form https://host:2379`;
}

function checkFirewallSource(text: string): string | undefined {
  if (isAddress(text)) return undefined;
  const parsed = parseCidr(text);
  if ('error' in parsed) return parsed.error;
  return parsed.bits ? undefined : `${quote(text)} admits all sources; for that, remove the field`;
}

function checkVersion(text: string): string | undefined {
  const parsed = parseVersion(text);
  if (!('error' in parsed)) return undefined;
  return parsed.hint ? `${parsed.error}; ${parsed.hint}` : parsed.error;
}

/** The stored resources without a group. The list is fixed (kubernetes, pkg/registry/core/rest). */
const CORE_RESOURCES: ReadonlySet<string> = new Set([
  ...['configmaps', 'endpoints', 'events', 'limitranges', 'namespaces', 'nodes', 'persistentvolumeclaims'],
  ...['persistentvolumes', 'pods', 'podtemplates', 'replicationcontrollers', 'resourcequotas', 'secrets'],
  ...['serviceaccounts', 'services'],
]);

/** `*`, or comma-separated numbers, ranges and steps. */
const numbers = (number: string): string => {
  const item = `${number}(?:\\.\\.${number})?(?:/\\d+)?`;
  return `(?:\\*|${item}(?:,${item})*)`;
};
const WEEKDAY = '(?:mon(?:day)?|tue(?:sday)?|wed(?:nesday)?|thu(?:rsday)?|fri(?:day)?|sat(?:urday)?|sun(?:day)?)';
const MINUTE_OR_SECOND = numbers('[0-5]?\\d');
/** systemd.time(7), "Calendar events": optional weekdays, date and time. */
const MOMENT = [
  `${WEEKDAY}(?:(?:,|\\.\\.)${WEEKDAY})*`,
  `(?:${numbers('\\d{4}')}-)?${numbers('(?:0?[1-9]|1[0-2])')}[-~]${numbers('(?:0?[1-9]|[12]\\d|3[01])')}`,
  `${numbers('(?:[01]?\\d|2[0-3])')}:${MINUTE_OR_SECOND}(?::${MINUTE_OR_SECOND})?`,
].map((part) => `(?:${part}(?: |$))?`);
const CALENDAR = new RegExp(
  `^(?=.*\\S$)(?:(?:minute|hour|dai|week|month|quarter|semiannual|annual|year)ly(?: |$)|${MOMENT.join('')})(?:UTC|[a-z_]+/[\\w/+-]+)?$`,
  'i',
);

export const FORMATS: Readonly<Record<string, FormatCheck>> = {
  'kubernetes-version': checkVersion,
  'cidr-list': (text) => {
    const parsed = parseCidrList(text);
    return 'error' in parsed ? parsed.error : undefined;
  },
  'firewall-sources': satisfying((text) => text === 'interface', '"interface", or a list such as [10.0.0.0/16]'),
  'firewall-source': checkFirewallSource,
  calendar: matching(CALENDAR, 'a systemd calendar event such as daily, Mon..Fri 03:00 or *-*-* 00/6:00'),
  'cri-socket': matching(/^(unix:\/\/)?\/[^\p{Cc}\s"]+$/u, 'a socket such as unix:///run/containerd/containerd.sock'),
  'dns-name': satisfying(isDnsName, 'a DNS name'),
  'env-name': (text) =>
    text.includes('=')
      ? 'contains "="; write {name: NAME, value: VALUE}'
      : matching(/^[A-Za-z_.-][A-Za-z0-9_.-]*$/, 'the name of an environment variable')(text),
  'etcd-url': checkEtcdUrl,
  'image-repository': matching(
    /^[a-z0-9]([a-z0-9.-]*[a-z0-9])?(:[0-9]{1,5})?(\/[a-z0-9]+([._-]+[a-z0-9]+)*)*$/,
    'an image repository such as registry.k8s.io or registry.example.com:5000/mirror',
  ),
  image: satisfying(isImageReference, 'an image such as quay.io/calico/node:v3.30.0'),
  'image-tag': (text) =>
    text.includes('sha256:')
      ? `contains a digest; set only the tag here, and pin the digest in spec.images, with ${suggest('bootstrap images pin')}`
      : matching(/^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$/, 'an image tag')(text),
  'image-pin': satisfying(
    (text) => isImageReference(text) && text.includes('/') && splitReference(text).tag !== '',
    'a full reference with a tag: REGISTRY/NAME:TAG@sha256:DIGEST, where DIGEST has 64 hexadecimal digits',
  ),
  registry: matching(/^[a-z0-9][a-z0-9.-]*(?::[0-9]{1,5})?$/, 'a registry such as docker.io'),
  // the messages for `mirror` and `proxy-url` omit the value, because it may contain a password
  mirror: (text) =>
    /^(?:https?:\/\/)?[a-z0-9][a-z0-9.-]*(?::\d{1,5})?(?:\/[\w.-]+)*\/?$/.test(text)
      ? undefined
      : 'is not a mirror such as https://harbor.example.com/hub; a login belongs in "credentials"',
  'proxy-url': (text) =>
    /^https?:\/\/(?:[\w.-]+|\[[\da-f:]+\])(?::\d{1,5})?\/?$/i.test(text)
      ? undefined
      : 'is not a URL such as http://proxy.example.com:3128; a proxy with a login is not supported',
  'no-proxy': satisfying(
    (text) => !('error' in parseCidr(text)) || /^(?:\*\.)?[\w.:-]+$/.test(text),
    'a host, a domain such as .example.com, or a subnet such as 10.0.0.0/8',
  ),
  // the messages for `login-name` and `login-user` omit the value, because users often write user:password by mistake
  'login-name': (text) =>
    /^[a-z0-9][a-z0-9.-]{0,99}$/.test(text)
      ? undefined
      : `is not the name of a login (lowercase letters, digits, "-" and "."); ${suggest('bootstrap images login NAME --username USER')} stores one`,
  'login-user': (text) => (/^[^\s:]+$/.test(text) ? undefined : 'is not a user name without spaces and colons'),
  's3-endpoint': (text) =>
    /^https?:\/\/(?:(?:\{bucket\}\.)?[\w.-]+|\[[\da-f:]+\])(?::\d{1,5})?\/?$/i.test(text)
      ? undefined
      : 'is not a URL such as https://s3.example.com, without a login or a path',
  's3-region': matching(/^[A-Za-z0-9][\w.-]{0,62}$/, 'a region such as eu-west-1 or RegionOne'),
  bucket: matching(/^[A-Za-z0-9][\w.-]{1,254}$/, 'the name of a bucket'),
  'bucket-prefix': matching(/^\/?\w[\w.-]*(?:\/\w[\w.-]*)*\/?$/, 'a prefix such as clusters/prod'),
  'age-recipient': (text) => (/^age1[0-9a-z]{58}$/.test(text) ? undefined : 'is not an age recipient: age1…'),
  'issuer-url': (text) =>
    /^https:\/\/[^\s/?#@]+(?:\/[^\s?#]*)?$/.test(text) && URL.canParse(text)
      ? undefined
      : 'is not an https URL without a login or a query',
  'name-prefix': matching(/^[a-z0-9][a-z0-9.-]*:$/, 'a prefix such as "oidc:"'),
  'group-name': satisfying(isDnsLabel, 'a group name (lowercase letters, digits and "-")'),
  chart: matching(
    /^(?:oci:\/\/[\w.:-]+(?:\/[\w.-]+)+|\w[\w.-]*|[^:\p{Cc}]+\.tgz)$/u,
    'the name of a chart, an oci:// URL or the path of a .tgz file',
  ),
  'chart-repository': (text) =>
    /^https?:\/\/[\w.:[\]~%/+-]+$/.test(text)
      ? undefined
      : 'is not an http(s) URL without a login; write an oci:// URL in "chart"',
  'chart-version': matching(/^v?\d+\.\d+\.\d+(?:[-+][\w.+-]+)?$/, 'an exact version such as 1.2.3'),
  'dns-label': satisfying(isDnsLabel, 'a name of lowercase letters, digits and "-"'),
  'provider-id': matching(/^[\w.-]+:\/\/\S+$/, 'a provider ID such as hcloud://4711'),
  'kernel-module': matching(/^\w[\w-]*$/, 'the name of a kernel module'),
  'sysctl-name': matching(/^[a-z]+(?:\.[\w-]+(?:\/[\w-]+)*)+$/, 'a kernel parameter such as vm.max_map_count'),
  'sysctl-value': matching(/^[!-~](?:[\t -~]*[!-~])?$/, 'one line of text'),
  interface: matching(/^[A-Za-z0-9][A-Za-z0-9._:@-]{0,14}$/, 'the name of a network interface'),
  'kms-endpoint': matching(/^unix:\/\/(\/[\w.@+-]+){2,}$/, 'a socket such as unix:///run/kms/vault.sock'),
  'kms-name': matching(/^[A-Za-z0-9][\w.-]*$/, 'a name of letters, digits, "-", "_" and "."'),
  'label-key': satisfying(isQualifiedName, 'a label key'),
  'label-value': satisfying(isLabelValue, 'a label value'),
  'node-name': checkNodeName,
  'service-account': satisfying((text) => {
    const [namespace = '', ...name] = text.split('/');
    return isDnsLabel(namespace) && isObjectName(name.join('/'));
  }, 'the namespace and name of a ServiceAccount, such as monitoring/prometheus'),
  // strict, because the host name is inserted into command lines, also by ssh_config (ProxyCommand with %h)
  'ssh-host': matching(/^[A-Za-z0-9_:[][A-Za-z0-9._:%[\]-]*$/, 'a host name'),
  'ssh-jump-host': satisfying((text) => parseJumpHost(text) !== undefined, 'a jump host such as ubuntu@203.0.113.9:22'),
  'ssh-user': matching(/^[A-Za-z0-9_][A-Za-z0-9_.@-]*$/, 'a user name'),
  'volume-name': satisfying(isDnsLabel, 'a volume name (lowercase letters, digits and "-")'),
  delay: satisfying((text) => (parseDuration(text) ?? -1) >= 0, 'a duration such as 30s or 0s'),
  duration: (text) => {
    const parsed = parseDuration(text);
    if (parsed === undefined) return `${quote(text)} is not a duration such as 8760h or 6m30s`;
    return parsed > 0 ? undefined : `${quote(text)} must be longer than 0`;
  },
  endpoint: (text) => {
    const parsed = parseEndpoint(text, 6443);
    return 'error' in parsed ? parsed.error : undefined;
  },
  ip: satisfying(isAddress, 'an IP address'),
  // ssh would expand `%h` and `${NAME}` in the file name
  'local-file': matching(/^[^\p{Cc}%$"'`\\;&|<>]+$/u, 'a file name without special characters of ssh or a shell'),
  mode: matching(/^0?[0-7]{3}$/, 'a file mode such as "0644"'),
  name: matching(
    /^[A-Za-z0-9]([-A-Za-z0-9_.]{0,251}[A-Za-z0-9])?$/,
    'a cluster name (letters, digits, "-", "_" and ".")',
  ),
  owner: matching(/^[a-z_][a-z0-9_-]*:[a-z_][a-z0-9_-]*$/, 'an owner of the form user:group'),
  'package-name': matching(/^[a-z0-9][a-z0-9+.-]*$/, 'the name of a package'),
  // strict, because the URL is written unquoted into a line of the package manager's configuration
  'package-repository': matching(
    /^https?:\/\/[\w.:[\]~%/+@-]+$/,
    'the URL of a repository such as https://pkgs.k8s.io/core:/stable:',
  ),
  // strict, because the scripts of the first boot pass the value to curl or tar
  'bundle-url': matching(/^(?:https?:\/)?\/[\w.:[\]~%/+@-]+$/, 'an http(s) URL, or an absolute path on the machine'),
  'package-version': matching(/^[0-9][A-Za-z0-9.+~-]*$/, 'a package version or its beginning'),
  path: (text) => checkPath(text),
  // allows the colon in containerd's directory for a registry with a port
  'file-path': (text) => checkPath(text, text.replace(/(?<=^\/etc\/containerd\/certs\.d\/[^/:]+):(?=\d+\/)/, '')),
  quantity: satisfying((text) => isQuantity(text) && !text.startsWith('-'), 'a quantity such as 250m or 512Mi'),
  // the API server also accepts wildcards, but then it is unclear which resources are encrypted (docs/guides/encryption.md)
  resource: satisfying(
    (text) => CORE_RESOURCES.has(text) || /^[a-z][a-z0-9]*\.[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/.test(text),
    'a resource such as secrets or, with its group, ingresses.networking.k8s.io',
  ),
  san: checkSan,
  time: satisfying(
    (text) => /^\d{4}-\d\d-\d\dT/.test(text) && !Number.isNaN(Date.parse(text)),
    'a time such as 2026-12-21T20:00:00Z',
  ),
  sha256: matching(/^[0-9a-f]{64}$/, 'a SHA-256 (64 hexadecimal digits)'),
};
