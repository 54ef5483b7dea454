import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import type { PkiInventory } from '../../pki/inventory.ts';
import { JOURNAL, NEW } from '../../pki/rotation/journal.ts';
import { rejectLostJournal } from '../../pki/rotation/lost-journal.ts';
import { openPlainStore, type PkiStore } from '../../pki/store.ts';
import { wasRendered } from '../../publish/directory.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { isCloneWithoutPki } from '../gitignore.ts';
import type { Workspace } from '../load-cluster.ts';
import { LossError } from '../losses.ts';
import { VERSION_FILE } from '../own-files.ts';

/**
 * Prevents the creation of new CAs after `pki/` was lost: rendering would overwrite the last copies of the running cluster's
 * keys.
 * @param founding CAs may be created: only `init` does that
 * @throws BootstrapError `refused`, or `usage` if there is no PKI yet and this command does not create one
 */
export function guardPki(
  space: Workspace,
  cluster: Cluster,
  inventory: PkiInventory,
  store: PkiStore,
  founding: boolean,
): void {
  // `init` can restore a directory from nodes that are in a rotation; it then has their generations, but no journal
  const isRestored = founding && !existsSync(store.shown(NEW));
  if (!isRestored) rejectLostJournal(openPlainStore(space.dir), cluster);

  const nodesDir = join(space.dir, 'nodes');
  const isRendered = wasRendered(nodesDir);
  // paths in pki/ without extension; 'sa' is the service-account key pair
  const roots = [...inventory.authorities.map((authority) => authority.path), 'sa'];
  // without control-plane nodes there is only one CA; the first control-plane node adds the others
  const hadOnlyWorkers = isRendered && store.read('ca.crt') !== undefined && !holdsControlPlaneNode(nodesDir);
  const expected = hadOnlyWorkers ? roots.filter((path) => path === 'ca' || path === 'sa') : roots;
  const isStored = (path: string) => ['key', 'crt', 'pub'].some((extension) => store.read(`${path}.${extension}`));
  const absent = expected.filter((path) => !isStored(path));

  const renderedCopies = (file: string) =>
    cluster.controlPlaneNodes
      .map((node) => join(nodesDir, node.name, 'etc/kubernetes/pki', file))
      .filter((path) => existsSync(path));

  if (absent.length && isRendered) {
    const absentFiles = absent.map((path) => `pki/${path}${path === 'sa' ? '.key' : '.crt'}`).join(', ');
    const keyCopies = [...renderedCopies('ca.key'), ...renderedCopies('sa.key')].map(space.show);
    const message = `${absentFiles} ${absent.length > 1 ? 'are' : 'is'} missing, but ${space.show(nodesDir)} was rendered with it`;
    const copiesHint = keyCopies.length ? `; ${keyCopies.join(', ')} contain some of its keys` : '';
    const hint = `restore pki/ from a backup, from the nodes with \`bootstrap init --from-cluster\`, or import it with \`bootstrap init --pki DIR\`${copiesHint}. To create a new cluster here, remove nodes/ too, and run \`bootstrap init --accept-losses\``;
    throw new BootstrapError('refused', message, { hint });
  }

  if (absent.length && !founding) {
    const hint = missingPkiHint(space);
    throw new BootstrapError('usage', `${space.show(join(space.dir, 'pki'))} does not contain a PKI yet`, { hint });
  }

  const [caKeyCopy] = renderedCopies('ca.key');
  // during a rotation to an external CA, the control-plane nodes may still have the key of the old one
  if (store.read(JOURNAL)) return;
  if (caKeyCopy && store.read('ca.crt') && !store.read('ca.key')) {
    const message = `${space.show(store.shown('ca.key'))} is missing, but ${space.show(caKeyCopy)} is still there`;
    const hint = 'copy it back; or, if the key should only be stored externally, remove it from nodes/ too';
    throw new BootstrapError('refused', message, { hint });
  }
}

const GET_PKI =
  'copy pki/ from the directory that created it, or from a backup: git ignores pki/ until its keys are encrypted';

/** What to do about an empty `pki/`. In a clone, `init` would create a second cluster. */
export const missingPkiHint = (space: Workspace): string =>
  otherPkiHint(space) ??
  `if the cluster already exists, ${GET_PKI}.\n  Only for a new cluster: \`bootstrap init\` creates new CAs, and \`bootstrap init --pki DIR\` imports yours`;

/** Whether this cluster has keys, but in another copy of its directory. */
export const hasKeysElsewhere = (dir: string): boolean =>
  isCloneWithoutPki(dir) || (existsSync(join(dir, VERSION_FILE)) && !existsSync(join(dir, 'pki/ca.crt')));

/**
 * Call this before a command starts a new `pki/`.
 * @throws LossError if this is a clone that lacks the keys of its cluster
 */
export function rejectSecondPki(space: Workspace): void {
  if (space.acceptsLosses || !hasKeysElsewhere(space.dir)) return;

  const [pki, version] = ['pki', VERSION_FILE].map((name) => shellQuoted(space.show(join(space.dir, name))));
  const what = `${pki} lacks the keys that were generated for this cluster: its machines and clients would not trust new ones`;
  const save = otherPkiHint(space) ?? `${GET_PKI}. \`bootstrap init --from-cluster\` restores it from the nodes`;
  throw new LossError([{ what, save }], `to start a new cluster here: \`mkdir -p ${pki} && rm -f ${version}\``);
}

/** A hint if the keys are next to the cluster file. */
function otherPkiHint({ dir, clusterFile, show }: Workspace): string | undefined {
  const other = dirname(clusterFile);
  return other !== dir && existsSync(join(other, 'pki/ca.crt'))
    ? `--file selects only the cluster file; to use the keys next to it, add --dir ${shellQuoted(show(other))}`
    : undefined;
}

/** Whether the rendered files include a current or previous control-plane node. */
const holdsControlPlaneNode = (nodesDir: string): boolean =>
  readdirSync(nodesDir).some((name) => existsSync(join(nodesDir, name, 'etc/kubernetes/pki/ca.crt')));
