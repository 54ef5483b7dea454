/**
 * Turns the arguments and options of `certs renew` into the set of certificates to renew. A "leaf" is a certificate
 * that is not a CA.
 */

import type { Cluster } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { chosenNodes } from '../../directory/select-nodes.ts';
import { inventoryOf } from '../../directory/write/certificates.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import { type PkiInventory, selectLeaves } from '../../pki/inventory.ts';
import { parseTime } from '../../session/time-option.ts';
import { BootstrapError } from '../../util/errors.ts';
import { HOUR_MS } from '../../util/time-units.ts';

/** A cluster, and which of its certificates to renew. */
export interface RenewalSelection extends ClusterDirectory {
  readonly inventory: PkiInventory;
  readonly renewal: Renewal;
}

interface SelectionOptions {
  readonly node?: readonly string[] | undefined;
  readonly expiresWithin?: string | undefined;
  readonly keepKeys?: boolean | undefined;
}

/**
 * @param given names of certificates; none, or `all`, selects all
 * @throws BootstrapError `usage`
 */
export function selectRenewal(
  { workspace, config }: ClusterDirectory,
  given: readonly string[],
  options: SelectionOptions,
): RenewalSelection {
  const names = given.includes('all') ? [] : given;
  const inventory = inventoryOf(workspace, config.cluster);
  const renewal: Renewal = {
    paths: new Set(chosenLeaves(config.cluster, inventory, names, options.node).map(({ path }) => path)),
    named: names.length > 0,
    within: expiresWithin(options.expiresWithin, inventory),
    keepKeys: options.keepKeys === true,
  };
  return { workspace, config, inventory, renewal };
}

/**
 * The certificates selected by names and `--node`.
 * @throws BootstrapError `usage` if a name is unknown
 */
export function chosenLeaves(
  cluster: Cluster,
  inventory: PkiInventory,
  names: readonly string[],
  nodes?: readonly string[],
) {
  return selectLeaves(inventory, names, nodes?.length ? chosenNodes(cluster, nodes) : undefined);
}

/**
 * `--expires-within` in milliseconds.
 * @throws BootstrapError `usage` if new certificates would expire within it too
 */
export function expiresWithin(text: string | undefined, { certValidity }: Pick<PkiInventory, 'certValidity'>) {
  if (text === undefined) return undefined;
  const within = parseTime('--expires-within', text);
  if (within < certValidity) return within;
  throw new BootstrapError('usage', `--expires-within ${text}: must be shorter than the validity of new certificates`, {
    hint: `otherwise every run would renew all of them; spec.pki.certValidity is ${certValidity / HOUR_MS}h`,
  });
}
