import { allNodes } from '../../config/cluster.ts';
import { lifeState } from '../../pki/checks/life.ts';
import {
  type ReplacedCertificate,
  readReplaced,
  undeliveredByNode,
  writeReplaced,
} from '../../pki/records/undelivered.ts';
import { JOURNAL } from '../../pki/rotation/journal.ts';
import type { PkiFile, PkiStore } from '../../pki/store.ts';
import { type Certificate, certificatesIn } from '../../pki/x509/certificate.ts';
import { draftCluster, selfRotatingKubelets } from '../../render/draft-node.ts';
import { DAY_MS } from '../../util/time-units.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';

/**
 * Tracks renewed certificates until they are delivered, because a node keeps using the old one until then. An "extendable"
 * certificate is one that its node extends itself, with a systemd timer (`spec.pki.extendOnNodes`). The timer is installed
 * together with the node's first extendable certificates.
 */

interface TrackingOptions {
  readonly now: Date;
  readonly dryRun?: boolean | undefined;
  /** The user has asked for a renewal. */
  readonly isRequested: boolean;
  /** No files have left the cluster directory yet. */
  readonly isNew?: boolean;
}

/** A certificate of a node that is about to be overwritten. */
interface Overwritten extends Pick<ReplacedCertificate, 'node' | 'name'> {
  readonly before: Certificate;
  readonly after: Certificate;
}

/** The OID of authorityKeyIdentifier in DER. */
const AUTHORITY_KEY = '551d23';

/**
 * Records the expiry dates of the certificates that nodes still use. After a renewal, `pki/` alone would show only the new dates.
 * @returns `store`, which records each node certificate before overwriting it, and `undelivered`, which lists the nodes that may still
 * use an overwritten certificate
 */
export function trackRenewals(store: PkiStore, config: CheckedCluster, options: TrackingOptions) {
  const { now, dryRun } = options;
  const nodes = new Set(allNodes(config.cluster).map(({ name }) => name));
  const replaced = new Map(
    readReplaced(store)
      .filter(({ node }) => nodes.has(node))
      .map((each) => [keyOf(each), each]),
  );

  const record = (overwritten: Overwritten) => {
    const { node, name, before } = overwritten;
    const key = keyOf(overwritten);
    // a CA rotation is in progress. It verifies the delivery of its certificates itself, so they need no record
    if (hasNewIssuer(overwritten) && store.read(JOURNAL)) {
      // An earlier record is removed too, unless the stored certificate is extendable. That record then means that the node still
      // lacks the timer, which a rotation does not install.
      if (!before.isExtendable) replaced.delete(key);
      return;
    }

    // after two renewals without a delivery, the node still has the oldest certificate
    if (replaced.has(key) || !needsDelivery(overwritten, options)) return;
    if (name === 'kubelet' && renewsItself(node, config, store)) return;

    replaced.set(key, { node, name, notBefore: before.notBefore, notAfter: before.notAfter });
  };

  const write = async (files: readonly PkiFile[]) => {
    for (const overwritten of files.flatMap((file) => overwrittenBy(file, store) ?? [])) record(overwritten);
    if (!dryRun) await writeReplaced(store, [...replaced.values()]);
    await store.write(files);
  };

  return { store: { ...store, write }, undelivered: () => undeliveredByNode([...replaced.values()], now) };
}

const keyOf = ({ node, name }: Pick<ReplacedCertificate, 'node' | 'name'>): string => `${node}/${name}`;

function overwrittenBy({ path, content }: PkiFile, store: PkiStore): Overwritten | undefined {
  const [, node, name] = /^nodes\/([^/]+)\/(.+)\.crt$/.exec(path) ?? [];
  if (!node || !name || typeof content !== 'string') return undefined;
  const stored = store.read(path);
  if (!stored) return undefined;

  const [before] = certificatesIn(stored.text);
  const [after] = certificatesIn(content);
  if (!before || !after) return undefined;
  return { node, name, before, after };
}

const issuerKeyOf = ({ extensions }: Certificate) => extensions.get(AUTHORITY_KEY)?.toString('hex');

const hasNewIssuer = ({ before, after }: Overwritten): boolean => issuerKeyOf(before) !== issuerKeyOf(after);

/**
 * Whether the node will be in trouble if it does not get the new certificate. False for a reissue that hardly changes the expiry
 * date, for example with another name on the certificate's first day.
 */
function needsDelivery({ before, after }: Overwritten, { now, isRequested, isNew }: TrackingOptions): boolean {
  // the node extends its current certificate itself, so that one does not expire
  if (before.isExtendable) return false;
  // A renewal that the user has asked for always counts. So does the first extendable certificate of an existing node, because
  // the node has no timer until the delivery.
  if (isRequested || (after.isExtendable && !isNew)) return true;

  const wasDue = lifeState(before, now.getTime()) !== 'ok';
  const isExtended = after.notAfter - before.notAfter > DAY_MS;
  return wasDue || isExtended;
}

/** Whether the node's kubelet renews its own certificate. It then needs the one from `pki/` only for its first login. */
function renewsItself(node: string, { cluster, context }: CheckedCluster, store: PkiStore): boolean {
  const hasCaKey = store.read('ca.key') !== undefined;
  return selfRotatingKubelets(draftCluster(cluster, context, hasCaKey)).has(node);
}
