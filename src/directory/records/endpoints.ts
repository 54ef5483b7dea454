import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { formatHostPort, type HostPort, parseEndpoint } from '../../kubernetes/values/addresses.ts';
import {
  ENDPOINTS,
  type Endpoints,
  keptEndpoints,
  movedTo,
  readEndpoints,
  sameEndpoint,
} from '../../pki/records/endpoints.ts';
import { type PkiStore, readStored } from '../../pki/store.ts';
import { serverIn } from '../../render/credentials/kubeconfig.ts';
import { API_SERVER_CERTIFICATE } from '../../render/layout.ts';
import { apiPlace, hasApi } from '../../render/view/common.ts';
import { isFor, reachableBy } from '../../rules/reachable.ts';
import { suggest } from '../../util/advice.ts';
import { writeFilesAtomic } from '../../util/atomic-file.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { ignoreSecretFiles } from '../git/gitignore.ts';
import type { Workspace } from '../workspace.ts';

/**
 * Tracks changes of the API endpoint. Clients may still use a previous endpoint, so it stays in the API servers' certificates, unless it
 * was never applied.
 */

/** This file contains an API endpoint that was rendered, but not applied yet. Without the file, clients may already use the endpoint. */
const UNAPPLIED = '.bootstrap-unapplied';

function isUnapplied(dir: string, place: HostPort): boolean {
  const recorded = parseEndpoint(readStored(join(dir, UNAPPLIED))?.text.trim() ?? '', 0);
  return !('error' in recorded) && sameEndpoint(recorded, place);
}

export async function recordUnapplied({ dir }: Workspace, place: HostPort): Promise<void> {
  const path = join(dir, UNAPPLIED);
  await writeFilesAtomic([{ path, content: `${formatHostPort(place)}\n`, mode: 0o644 }], { durable: false });
  if (existsSync(join(dir, '.gitignore'))) await ignoreSecretFiles(dir, path);
}

export const forgottenEndpoint = (place: HostPort): Diagnostic =>
  warningAt(
    undefined,
    `the previous endpoint ${formatHostPort(place)} was never applied from this directory, so the new certificates do not include it`,
    `${suggest('bootstrap apply')} keeps it if the nodes have it; if you install nodes in another way, add ${place.host} to spec.apiServer.certSANs`,
  );

export interface KnownEndpoints {
  /** Undefined if the endpoint has never changed. */
  readonly endpoints: Endpoints | undefined;
  /** Set if this run changes the endpoint: to a new one, or back to one that clients may use. */
  readonly move?: 'new' | 'back';
  /** The previous endpoint, if no client can use it. */
  readonly forgotten?: HostPort;
}

/**
 * The current API endpoint, which is set in the cluster file, and the previous ones. `pki/` records endpoints only after the first
 * change, so that change is detected by comparing the cluster file with the server in `admin.conf`.
 */
export function knownEndpoints(
  { dir }: Pick<Workspace, 'dir'>,
  cluster: Cluster,
  store: PkiStore,
  now: Date,
): KnownEndpoints {
  const recorded = readEndpoints(store);
  if (!hasApi(cluster) || !store.read('ca.crt')) return { endpoints: recorded };

  const server = serverIn(readStored(join(dir, 'admin.conf'))?.text ?? '');
  // the user may have edited admin.conf, for example to use a tunnel
  const ofKubeconfig = server && isServed(server, cluster, store) ? { current: server, former: [] } : undefined;
  const known = recorded ?? ofKubeconfig;
  const next = apiPlace(cluster);
  if (!known || sameEndpoint(known.current, next)) return { endpoints: recorded };

  const move = keptEndpoints(known).some((each) => sameEndpoint(each, next)) ? 'back' : 'new';
  const moved = movedTo(known, next, now);
  if (!isUnapplied(dir, known.current)) return { endpoints: moved, move };

  // no client can use an endpoint that was never applied
  const former = moved.former.filter((each) => !sameEndpoint(each, known.current));
  return { endpoints: former.length ? { ...moved, former } : undefined, move, forgotten: known.current };
}

/**
 * The endpoints for a run whose options, such as `--set`, override the cluster file. They do not depend on files that git
 * ignores.
 * @param plain the cluster without the overrides
 * @returns undefined if the endpoint is the same, or the API server's certificate is not valid for the previous one
 */
export function overriddenEndpoints(
  plain: Cluster,
  overridden: Cluster,
  store: PkiStore,
  now: Date,
): Endpoints | undefined {
  if (!hasApi(plain) || !hasApi(overridden)) return undefined;

  const known = readEndpoints(store) ?? { current: apiPlace(plain), former: [] };
  const next = apiPlace(overridden);
  if (sameEndpoint(known.current, next) || !isServed(known.current, plain, store)) return undefined;
  return movedTo(known, next, now);
}

/** Whether the first node's API server certificate is valid for this host. Also true if this copy of the directory lacks it. */
function isServed({ host }: HostPort, { controlPlaneNodes: [node] }: Cluster, store: PkiStore): boolean {
  const text = store.read(`nodes/${node?.name}/apiserver.crt`)?.text;
  const names = text === undefined ? [] : reachableBy([{ path: API_SERVER_CERTIFICATE, text }]).names;
  return !names.length || isFor(names, host);
}

export const isMarkedUnapplied = ({ dir }: Pick<Workspace, 'dir'>): boolean => existsSync(join(dir, UNAPPLIED));

/**
 * Whether machines may run this cluster. False only if its endpoint was never applied, and no earlier endpoint is recorded
 * either.
 */
export const mayHaveMachines = (workspace: Pick<Workspace, 'dir'>): boolean =>
  !isMarkedUnapplied(workspace) || existsSync(join(workspace.dir, 'pki', ENDPOINTS));

/** Clients may use the rendered endpoint from now on. */
export const markApplied = ({ dir }: Workspace): void => rmSync(join(dir, UNAPPLIED), { force: true });
