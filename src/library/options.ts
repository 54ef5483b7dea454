import { COMPRESS, USER_DATA_FORMATS } from '../output/user-data/formats/encode.ts';
import { PACKAGE_MANAGERS, PROVIDERS } from '../output/user-data/providers.ts';
import { BootstrapError } from '../util/errors.ts';
import { didYouMean } from '../util/text.ts';
import type * as Api from './api.ts';

/**
 * Validates the options of the library's functions at run time. Scripts in JavaScript have no compiler, and a mistyped `dryRun`
 * must not make a real change.
 */

/** A type, or the allowed values. */
type Kind = keyof typeof KINDS | readonly string[];

type OptionKinds<Options> = Readonly<Record<keyof Options, Kind>>;

const isText = (value: unknown): value is string => typeof value === 'string' && value !== '';

const KINDS = {
  flag: { text: 'true or false', accepts: (value: unknown) => typeof value === 'boolean' },
  text: { text: 'a string that is not empty', accepts: isText },
  list: { text: 'an array of strings', accepts: (value: unknown) => Array.isArray(value) && value.every(isText) },
  // must not be empty: the workflows would take an empty list to mean all nodes or certificates
  selection: {
    text: 'an array with at least one name',
    accepts: (value: unknown) => Array.isArray(value) && value.length > 0 && value.every(isText),
  },
};

export const CREATE: OptionKinds<Api.CreateOptions> = { trustClusterFile: 'flag' };

export const LOAD: OptionKinds<Api.LoadOptions> = { ...CREATE, file: 'text' };

export const USER_DATA: OptionKinds<Api.UserDataOptions> = {
  node: 'selection',
  workers: 'text',
  ttl: 'text',
  provider: Object.keys(PROVIDERS),
  format: USER_DATA_FORMATS,
  distribution: Object.keys(PACKAGE_MANAGERS),
  compress: COMPRESS,
  secrets: ['inline', 'none', 'fetch'],
  url: 'text',
  merge: 'list',
  dropMerged: 'list',
  allowMetadata: 'flag',
  dryRun: 'flag',
};

export const RENEW: OptionKinds<Api.RenewOptions> = {
  names: 'selection',
  node: 'selection',
  expiresWithin: 'text',
  keepKeys: 'flag',
  dryRun: 'flag',
};

export const PHASE: OptionKinds<Api.PhaseOptions> = {
  yes: 'flag',
  rollback: 'flag',
  dryRun: 'flag',
  force: 'flag',
  acceptLosses: 'flag',
  newCa: 'list',
  newCaKey: 'list',
  tokensLast: 'text',
};

/**
 * @returns a copy, because the call may wait for earlier ones while the script changes its object
 * @throws BootstrapError `usage` for an unknown option, or an invalid value
 */
export function checkOptions<Options extends object>(options: Options, kinds: OptionKinds<NoInfer<Options>>): Options {
  if (typeof options !== 'object' || options === null)
    throw new BootstrapError('usage', 'the options must be an object');

  const known = new Map<string, Kind>(Object.entries(kinds));
  for (const [name, value] of Object.entries(options)) {
    const kind = known.get(name);
    const names = [...known.keys()];
    if (!kind)
      throw new BootstrapError('usage', `unknown option ${JSON.stringify(name)}`, {
        hint: didYouMean(name, names) ?? `options: ${names.join(', ')}`,
      });
    if (value !== undefined) checkValue(name, value, kind);
  }
  return structuredClone({ ...options });
}

/** @throws BootstrapError `usage` */
export function checkValue(name: string, value: unknown, kind: Kind): void {
  const isValid = typeof kind === 'string' ? KINDS[kind].accepts(value) : kind.some((each) => each === value);
  if (isValid) return;

  const expected = typeof kind === 'string' ? KINDS[kind].text : `one of ${kind.join(', ')}`;
  throw new BootstrapError('usage', `${name} must be ${expected}`);
}

/** @throws BootstrapError `usage`: without its directory, a call would use the working directory */
export function locationOf(cluster: Api.Cluster | undefined) {
  if (!cluster || !isText(cluster.dir))
    throw new BootstrapError('usage', 'the first argument must be a cluster', {
      hint: 'pass the awaited result of createCluster or loadCluster',
    });
  return { dir: cluster.dir, file: cluster.file, trustClusterFile: cluster.trustClusterFile };
}
