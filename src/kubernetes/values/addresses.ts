import { isIPv4, isIPv6 } from 'node:net';
import ipaddr from 'ipaddr.js';
import { quote } from '../../util/text.ts';
import { isDnsName } from './names.ts';

/** Parses and compares IP addresses, networks and `host:port` endpoints by the rules of Go, in which the components are written. */

/** An IP address that Go's net.ParseIP accepts: no zone, no leading zeros (`010.0.0.1`). */
export function isAddress(text: string): boolean {
  return isIPv4(text) || (/:.*:/.test(text) && isIPv6(text) && !text.includes('%'));
}

/**
 * Normalizes an IP address for comparisons and certificates; undefined for anything else. Like Go's net.ParseIP, it converts
 * IPv4-mapped addresses (`::ffff:10.0.0.1`) to IPv4 and rejects zones.
 *
 * It avoids `net.isIPv6`, whose first call compiles a regular expression for 4 ms: every etcd certificate contains `::1`.
 */
export function canonicalAddress(text: string): string | undefined {
  if (isIPv4(text)) return text;
  if (!text.includes(':') || text.includes('%') || !ipaddr.IPv6.isValid(text)) return undefined;

  // ipaddr.js reads the deprecated form `::10.0.0.1` as `::ffff:10.0.0.1` instead of `::a00:1`
  const address = ipaddr.process(text.replace(/^::(?=[0-9]+\.)/, '0::'));
  return address instanceof ipaddr.IPv6 ? address.toRFC5952String() : address.toString();
}

/** Normalizes an address or a DNS name for comparisons. */
export function canonicalHost(host: string): string {
  return canonicalAddress(host) ?? host.toLowerCase();
}

/** The 4 or 16 bytes of a canonical address. */
export function addressBytes(address: string): Buffer {
  return Buffer.from(ipaddr.parse(address).toByteArray());
}

export type Family = 4 | 6;

/** An IP network. `first` is the network address as a number. */
export interface Cidr {
  readonly text: string;
  readonly family: Family;
  readonly bits: number;
  readonly first: bigint;
  readonly last: bigint;
}

export function familyOf(address: string): Family {
  return address.includes(':') ? 6 : 4;
}

/** Converts a valid address to a number. */
function addressNumber(address: string): bigint {
  return addressBytes(address).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
}

/** Formats an address; IPv6 in the short form of RFC 5952. */
export function addressText(value: bigint, family: Family): string {
  const length = family === 4 ? 4 : 16;
  const bytes = Array.from({ length }, (_, i) => Number((value >> BigInt(8 * (length - 1 - i))) & 255n));
  const parsed = ipaddr.fromByteArray(bytes);
  return parsed instanceof ipaddr.IPv6 ? parsed.toRFC5952String() : parsed.toString();
}

export function parseCidr(text: string): Cidr | { readonly error: string } {
  const shown = quote(text);
  const match = /^([^/]+)\/(0|[1-9]\d{0,2})$/.exec(text);
  const address = match?.[1] ?? '';
  if (!match || !isAddress(address)) return { error: `${shown} is not an IP network such as 10.96.0.0/12` };

  const family = familyOf(address);
  const width = family === 4 ? 32 : 128;
  const bits = Number(match[2]);
  if (bits > width) return { error: `${shown}: /${bits} is more than the ${width} bits of an IPv${family} address` };

  const size = 1n << BigInt(width - bits);
  const first = (addressNumber(address) / size) * size;
  return { text, family, bits, first, last: first + size - 1n };
}

/** Parses one network, or two comma-separated networks of different families. */
export function parseCidrList(text: string): readonly Cidr[] | { readonly error: string } {
  const out: Cidr[] = [];
  for (const part of text.split(',')) {
    const cidr = parseCidr(part.trim());
    if ('error' in cidr) return cidr;
    out.push(cidr);
  }

  if (out.length > 2)
    return { error: `${JSON.stringify(text)} contains ${out.length} networks; at most one of each family is allowed` };
  if (out.length === 2 && out[0]?.family === out[1]?.family) {
    return {
      error: `${JSON.stringify(text)} contains two IPv${out[0]?.family} networks; dual stack needs one of each family`,
    };
  }
  return out;
}

/** The networks of a list that `parseCidrList` accepts; none if it is invalid. */
export function cidrsIn(text: string): readonly Cidr[] {
  const parsed = parseCidrList(text);
  return 'error' in parsed ? [] : parsed;
}

export function overlaps(a: Cidr, b: Cidr): boolean {
  return a.family === b.family && a.first <= b.last && b.first <= a.last;
}

export function contains(cidr: Cidr, address: string): boolean {
  const value = addressNumber(address);
  return familyOf(address) === cidr.family && value >= cidr.first && value <= cidr.last;
}

/** A network without the host bits of its text. */
export const networkText = ({ first, family, bits }: Cidr): string => `${addressText(first, family)}/${bits}`;

/** Parses a network, or an address as a network of its own. Undefined for other text. */
function parseRange(text: string): Cidr | undefined {
  return cidrsIn(isAddress(text) ? `${text}/${familyOf(text) === 4 ? 32 : 128}` : text)[0];
}

/** Formats a network as firewalls list it: without host bits, and a single address without a prefix length. */
export const rangeText = (range: Cidr): string =>
  range.first === range.last ? addressText(range.first, range.family) : networkText(range);

const encloses = (outer: Cidr, inner: Cidr): boolean => overlaps(outer, inner) && outer.bits <= inner.bits;

/** Whether one of these networks or addresses contains all of `text`, which is a network or an address too. */
export function isCovered(text: string, ranges: readonly string[]): boolean {
  const inner = parseRange(text);
  return inner !== undefined && ranges.map(parseRange).some((outer) => outer && encloses(outer, inner));
}

/** The networks and addresses that are not part of another one, as {@link rangeText} formats them. */
export function outermost(texts: readonly string[]): readonly string[] {
  const ranges = texts.flatMap((text) => parseRange(text) ?? []);
  const networks = ranges.filter(({ first, last }) => first < last);
  const isInner = (range: Cidr) => networks.some((other) => other.bits < range.bits && encloses(other, range));
  return [...new Set(ranges.filter((range) => !isInner(range)).map(rangeText))];
}

/** The smallest network that contains these addresses, but at least a usual subnet: /24 or /64. Other families than the first are ignored. */
export function networkOf(addresses: readonly string[]): Cidr | undefined {
  const [first = ''] = addresses;
  const family = familyOf(first);
  const ofFamily = addresses.filter((address) => familyOf(address) === family);
  for (let bits = family === 4 ? 24 : 64; bits >= 0; bits--) {
    const [network] = cidrsIn(`${first}/${bits}`);
    if (network && ofFamily.every((address) => contains(network, address)))
      return { ...network, text: networkText(network) };
  }
  return undefined;
}

export function nthAddress(cidr: Cidr, index: number): string {
  return addressText(cidr.first + BigInt(index), cidr.family);
}

/** An address in the first service subnet: 1 is the Service `kubernetes` (pkg/controlplane: ServiceIPRange), 10 is cluster DNS. */
export function serviceAddress([subnet = '']: readonly string[], index: number): string {
  const cidr = parseCidr(subnet);
  if ('error' in cidr) throw new Error(`unchecked service subnet: ${cidr.error}`);
  return nthAddress(cidr, index);
}

const UNUSABLE: Readonly<Record<string, string>> = {
  unspecified: 'the wildcard address',
  loopback: 'a loopback address',
  multicast: 'a multicast address',
  broadcast: 'the broadcast address',
  linkLocal: 'a link-local address',
  ipv4Mapped: 'an IPv4 address in IPv6 form',
};

/** Why other machines cannot connect to this address (Go: IsGlobalUnicast); undefined if they can. */
export function unusableAddress(address: string): string | undefined {
  return UNUSABLE[ipaddr.parse(address).range()];
}

export interface HostPort {
  /** DNS name or IP address, IPv6 without brackets. */
  readonly host: string;
  readonly port: number;
}

/** Parses `host`, `host:port`, `[v6]:port` or an IPv6 address without brackets. */
export function parseEndpoint(text: string, defaultPort: number): HostPort | { readonly error: string } {
  const shown = quote(text);
  if (/^[a-z]+:\/\//i.test(text)) return { error: `${shown} is a URL; write only host:port` };
  if (text.includes(':') && isAddress(text)) return { host: text, port: defaultPort };

  const match = /^(?:\[([^\]]*)\]|([^:[\]]*))(?::(.*))?$/.exec(text);
  if (!match) return { error: `${shown} does not have the form host:port (with an IPv6 address in brackets)` };

  const [, v6, plain, portText] = match;
  const host = v6 ?? plain ?? '';
  const isValidHost = v6 === undefined ? isAddress(host) || isDnsName(host) : isIPv6(v6) && isAddress(v6);
  if (!isValidHost) {
    return { error: `${shown}: ${quote(host)} is neither a DNS name nor an IP address` };
  }

  if (portText === undefined) return { host, port: defaultPort };
  const port = /^\d{1,5}$/.test(portText) ? Number(portText) : 0;
  if (port < 1 || port > 65535) return { error: `${shown}: ${quote(portText)} is not a port (1 to 65535)` };
  return { host, port };
}

/** `host:port` with IPv6 in brackets. */
export function formatHostPort({ host, port }: HostPort): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Parses a URL of an etcd flag: `scheme://host[:port]`; `host` has no brackets. `new URL` cannot be used, because it drops the default
 * port of the scheme.
 */
export function parseEtcdUrl(text: string) {
  const match = /^(https?):\/\/(?:\[([^\]/]+)\]|([^:[\]/]+))(?::(\d{1,5}))?\/?$/i.exec(text.trim());
  if (!match) return undefined;
  const [, scheme = '', v6, host, port] = match;
  return { scheme: scheme.toLowerCase(), host: v6 ?? host ?? '', port: port === undefined ? undefined : Number(port) };
}

/** Whether this address makes a server listen on all addresses of the machine. */
export function isWildcard(address: string): boolean {
  return address === '' || /^[0:.]+$/.test(address);
}

/** Whether a DNS name or an IP address means the machine itself. */
export function isLoopback(host: string): boolean {
  return /^(?:localhost$|127\.|::1$)/.test(host);
}

/** Where the machine itself can connect to a server that listens on this address. */
export function localAddress(address: string): string {
  if (!isWildcard(address)) return address;
  return address.includes(':') ? '::1' : '127.0.0.1';
}

/** Compares addresses by value: `fd00::1` equals `fd00:0::1`. */
export function sameAddress(a: string | undefined, b: string | undefined): boolean {
  return a !== undefined && b !== undefined && canonicalHost(a) === canonicalHost(b);
}
