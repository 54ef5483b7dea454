import { contains, isAddress, isLoopback, parseCidr } from './addresses.ts';

/**
 * Whether a Go program connects to a host directly, although it has a proxy (golang.org/x/net/http/httpproxy).
 * @param host DNS name or IP address
 * @param noProxy the value of NO_PROXY
 */
export function bypassesProxy(host: string, noProxy: string): boolean {
  if (isLoopback(host)) return true;

  return noProxy.split(',').some((entry) => matches(host.toLowerCase(), entry.trim().toLowerCase()));
}

function matches(host: string, entry: string): boolean {
  if (entry === '*' || entry === host) return true;

  const range = entry.includes('/') && isAddress(host) ? parseCidr(entry) : undefined;
  if (range) return !('error' in range) && contains(range, host);

  // Removes a leading `.` or `*.`, a port, and the brackets of an IPv6 address.
  const name = entry.replace(/^\*?\.|:\d+$|[[\]]/g, '');
  return name !== '' && (host === name || host.endsWith(`.${name}`));
}
