/**
 * `certs renew` in the cluster directory only, and the summary of a renewal. ../certs/renew.ts also installs the
 * certificates over SSH.
 */

import type { RenderedCluster, RenderedDirectory } from '../../directory/cluster-directory.ts';
import { type RenderDirectoryOptions, renderClusterDirectory } from '../../directory/cluster-directory.ts';
import { warnOfCopying, warnOfKubeletRestarts } from '../../directory/delivery-warnings.ts';
import { renewServedCertificate } from '../../directory/write/served-pods.ts';
import { restartsBy } from '../../health/certificates/uses.ts';
import type { Renewal } from '../../pki/checks/assess.ts';
import type { PkiChange } from '../../pki/ensure.ts';
import { type LeafEntry, leafName, leafNode } from '../../pki/inventory.ts';
import type { Pki } from '../../pki/pki.ts';
import { readCertificate } from '../../pki/x509/certificate.ts';
import { type Caller, withLockFor } from '../../session/caller.ts';
import { ONLY_CHOSEN } from '../certs/renew.ts';
import type { RenewalSelection } from '../certs/select.ts';

/**
 * `certs renew` without `--apply`: renews certificates, and renders all files that contain them.
 * @throws BootstrapError `locked` if another command uses the directory
 */
export async function renewInDirectory(
  caller: Caller,
  selection: RenewalSelection,
  request: Pick<RenderDirectoryOptions, 'onKey'> & { readonly dryRun: boolean },
) {
  const { workspace, config, renewal } = selection;
  const { dryRun } = request;

  const renew = async () => {
    const rendered = await renderClusterDirectory(workspace, config, { ...ONLY_CHOSEN, ...request, renewal });
    // a renewal also renders pending edits of the cluster file, which may be unsafe to copy to the nodes without `apply`
    const source = { workspace, config, rendered };
    const needsApply = [...(await warnOfCopying(source)), ...warnOfKubeletRestarts(source)];
    const served = dryRun ? undefined : await renewServedCertificate(source);
    return { result: renewalResult(selection, rendered, dryRun), needsApply, served };
  };
  return dryRun ? renew() : withLockFor(caller, workspace.dir, 'bootstrap certs renew', renew);
}

export interface RenewalResult extends RenderedCluster {
  readonly renewal: Renewal;
  readonly dryRun: boolean;
  /** All certificates of the cluster, except for the CAs. */
  readonly leaves: readonly LeafEntry[];
  /** The certificates that were renewed because the user selected them. */
  readonly renewed: readonly { readonly change: PkiChange; readonly entry: LeafEntry }[];
  /** All other changes in `pki/`. */
  readonly others: readonly PkiChange[];
}

export function renewalResult(
  { workspace, config, inventory, renewal }: RenewalSelection,
  rendered: RenderedDirectory,
  dryRun: boolean,
): RenewalResult {
  const { leaves } = inventory;

  const byPath = new Map(leaves.map((entry) => [`pki/${entry.path}.crt`, entry]));
  const renewed = rendered.pki.flatMap((change) => {
    const entry = change.kind === 'renewed' ? byPath.get(change.path) : undefined;
    return entry ? [{ change, entry }] : [];
  });
  const others = rendered.pki.filter((change) => !renewed.some((each) => each.change === change));
  return { workspace, config, rendered, renewal, dryRun, leaves, renewed, others };
}

/** When a certificate expires, in milliseconds since 1970. */
export function expiryOf({ admin, superAdmin, nodes, serve }: Pki, { use }: LeafEntry): number {
  const ofNode = use.kind === 'node' ? nodes.get(use.node)?.get(use.leaf) : undefined;
  const pair = { admin, 'super-admin': superAdmin, serve: serve?.pair, node: ofNode }[use.kind];
  return pair ? readCertificate(pair.certificate).notAfter : Number.NaN;
}

/** The selected certificates that were renewed. */
export function listRenewed({ rendered, renewed }: RenewalResult) {
  return renewed.map(({ change, entry }) => ({
    name: leafName(entry),
    node: leafNode(entry),
    path: change.path,
    key: change.keptKey ? ('kept' as const) : ('new' as const),
    notAfter: new Date(expiryOf(rendered.identities, entry)).toISOString(),
    reasons: change.reasons,
  }));
}

/** What restarts on each node when the files that were changed in this run are installed, by node name. */
export function restartsOf({ fileSets, nodes }: RenderedDirectory): ReadonlyMap<string, readonly string[]> {
  const changed = new Set(nodes.changes.map(({ path }) => path));
  const found = fileSets.map(({ node, files }) => {
    const restarts = files.filter(({ path }) => changed.has(node + path)).flatMap(restartsBy);
    return [node, [...new Set(restarts)].sort()] as const;
  });
  return new Map(found.filter(([, restarts]) => restarts.length));
}
