/**
 * What the rollback of an unconfirmed revision must respect. The names are stored on nodes (templates/node/parts/guards.sh).
 * "The API server has served" means that it may have written data with the settings of that revision.
 */
export interface RollbackGuards {
  /** Files that were only renewed, and are kept. */
  readonly certificates?: readonly string[] | undefined;
  /** The EncryptionConfiguration, which is kept if the API server has served. */
  readonly keyFile?: string | undefined;
  /** Why there must be no rollback if the API server has served. */
  readonly rejections?: readonly string[];
  /** Assume that the API server has served, even if the revision starts no new one. */
  readonly isInUse?: boolean;
  /** The prefixes of values that are encrypted with the new keys. If `etcdDataDir` contains one, the API server has served. */
  readonly prefixes?: readonly string[];
  readonly etcdDataDir?: string;
  /** Decide only by `prefixes` whether the API server has served, provided that the node can stop it and search `etcdDataDir`. */
  readonly etcdDecides?: boolean;
  /** The revision changes only certificates, so its commit keeps the record of the last rollback. */
  readonly isRenewal?: boolean;
}

export interface RollbackResult {
  /** Why the node has kept its revision, which is still unconfirmed. */
  readonly rejection?: string | undefined;
  /** Files that were not restored. */
  readonly kept: readonly string[];
}

/** The arguments `NAME:VALUE` for the script on the node: one for each item of a list, and none for a guard that is off. */
export function formatGuards(guards: RollbackGuards = {}): readonly string[] {
  const active = Object.entries(guards).filter(([, value]) => value);
  return active.flatMap(([name, value]) => {
    const items = Array.isArray(value) ? value : [value];
    return items.map((item) => `${name}:${item}`);
  });
}
