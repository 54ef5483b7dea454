import { canonicalHost, formatHostPort, type HostPort, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { PkiStore } from '../store.ts';

/** The record in `pki/` of the API's previous addresses. They stay in the API servers' certificates until no client uses them. */

/**
 * The current and previous API endpoints. Clients that still use a previous one must be able to connect.
 */
export interface Endpoints {
  readonly current: HostPort;
  /** Without duplicates. */
  readonly former: readonly FormerEndpoint[];
}

export interface FormerEndpoint extends HostPort {
  /** When it was replaced, or found to be still in use; ISO 8601. */
  readonly until: string;
  /** When it was removed; before that, its name stays in the certificates of all API servers. */
  readonly dropped?: string;
}

/**
 * Relative to `pki/`, and to the PKI directory of control-plane nodes. Missing if the endpoint has never changed.
 */
export const ENDPOINTS = 'endpoints.json';

const DEFAULT_API_PORT = 6443;

export function sameEndpoint(one: HostPort, other: HostPort): boolean {
  return one.port === other.port && canonicalHost(one.host) === canonicalHost(other.host);
}

/** Previous endpoints whose names are still in the certificates. */
export function keptEndpoints({ former }: Endpoints): readonly FormerEndpoint[] {
  return former.filter(({ dropped }) => dropped === undefined);
}

/** The endpoints after the current one changes to `next`. */
export function movedTo(known: Endpoints, next: HostPort, now: Date): Endpoints {
  if (sameEndpoint(known.current, next)) return known;
  return withFormer({ current: next, former: known.former }, [known.current], now);
}

/** Adds previous endpoints that clients still use; existing entries are unchanged. */
export function withFormer(known: Endpoints, more: readonly HostPort[], now: Date): Endpoints {
  const until = now.toISOString();
  const kept = keptEndpoints(known);
  const fresh = more.filter((each) => !kept.some((one) => sameEndpoint(one, each)));
  return {
    current: known.current,
    former: unique([...fresh.map(({ host, port }) => ({ host, port, until })), ...known.former], known),
  };
}

/** Marks endpoints as removed. */
export function withoutFormer({ current, former }: Endpoints, toDrop: readonly HostPort[], now: Date): Endpoints {
  const isToDrop = (each: HostPort) => toDrop.some((one) => sameEndpoint(one, each));
  const dropped = now.toISOString();
  return { current, former: former.map((each) => (isToDrop(each) ? { ...each, dropped } : each)) };
}

/**
 * Merges the endpoints that the control-plane nodes have. If only one side has removed an endpoint, the later change wins; otherwise
 * the entry of the nodes is used, so that their files do not change.
 */
export function mergeEndpoints(known: Endpoints, onNodes: Endpoints, now: Date): Endpoints {
  const former = known.former.map((own) => {
    const other = onNodes.former.find((each) => sameEndpoint(each, own));
    if (!other) return own;
    const isAgreed = (own.dropped === undefined) === (other.dropped === undefined);
    return isAgreed || lastChanged(other) > lastChanged(own) ? other : own;
  });

  const both = { current: known.current, former: unique([...former, ...onNodes.former], known) };
  const isKnown = [known.current, ...both.former].some((each) => sameEndpoint(each, onNodes.current));
  return isKnown ? both : withFormer(both, [onNodes.current], now);
}

const lastChanged = ({ until, dropped }: FormerEndpoint): string => dropped ?? until;

/** Removes duplicates and the current endpoint. */
function unique(all: readonly FormerEndpoint[], { current }: Endpoints): readonly FormerEndpoint[] {
  const isFirst = (each: HostPort, i: number) => all.findIndex((one) => sameEndpoint(one, each)) === i;
  return all.filter((each, i) => !sameEndpoint(each, current) && isFirst(each, i));
}

export function endpointsText({ current, former }: Endpoints): string {
  const data = {
    current: formatHostPort(current),
    former: former.map(({ until, dropped, ...place }) => ({
      endpoint: formatHostPort(place),
      until,
      ...(dropped !== undefined && { dropped }),
    })),
  };
  return `${JSON.stringify(data, undefined, 2)}\n`;
}

interface EndpointsFile {
  readonly current: string;
  readonly former: readonly { readonly endpoint: string; readonly until: string; readonly dropped?: string }[];
}

/** Parses the output of `endpointsText`; undefined if it is invalid. */
export function parseEndpoints(text: string): Endpoints | undefined {
  try {
    const { current, former } = JSON.parse(text) as EndpointsFile;
    const parseOrThrow = (endpoint: string): HostPort => {
      const found = parseEndpoint(endpoint, DEFAULT_API_PORT);
      if ('error' in found) throw new Error(found.error);
      return found;
    };

    return {
      current: parseOrThrow(current),
      former: former.map(({ endpoint, until, dropped }) => ({
        ...parseOrThrow(endpoint),
        until: new Date(until).toISOString(),
        ...(dropped !== undefined && { dropped: new Date(dropped).toISOString() }),
      })),
    };
  } catch {
    return undefined;
  }
}

/** @throws BootstrapError if the file exists but is invalid */
export function readEndpoints(store: PkiStore): Endpoints | undefined {
  const stored = store.read(ENDPOINTS);
  if (!stored) return undefined;

  const endpoints = parseEndpoints(stored.text);
  if (endpoints) return endpoints;

  throw new BootstrapError('failed', `${store.shown(ENDPOINTS)}: contains no valid API endpoints`, {
    hint: 'restore it from a copy of pki/, or remove it: bootstrap then reads it from the control-plane nodes',
  });
}
