import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { wasRendered } from '../../output/files/nodes-directory.ts';
import type { PkiSource } from '../../pki/import.ts';
import type { PkiInventory } from '../../pki/inventory.ts';
import { findMissingFiles, type MissingFile } from '../../pki/irreplaceable.ts';
import { GENERATIONS } from '../../pki/records/generation.ts';
import { NEW } from '../../pki/rotation/journal.ts';
import { rejectLostJournal } from '../../pki/rotation/lost-journal.ts';
import { openPlainStore, type PkiStore } from '../../pki/store.ts';
import { installsSettings } from '../../render/context.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';
import { isCloneWithoutPki } from '../git/gitignore.ts';
import { LossError } from '../losses.ts';
import { VERSION_FILE } from '../own-files.ts';
import { mayHaveMachines } from '../records/endpoints.ts';
import type { Workspace } from '../workspace.ts';

/**
 * A run normally generates whatever `pki/` lacks. For a running cluster, a new CA or key would be harmful, so these checks stop the
 * command instead.
 */

/** What a command may do about absent keys. */
export interface KeyOptions {
  /** Allow the creation of CAs: only `init` starts a cluster. */
  readonly founding?: boolean;
  /** Import the CAs and the service-account key from here first. */
  readonly importFrom?: PkiSource | undefined;
  /** The user has asked to remove the keys of CAs. */
  readonly removesKeys?: boolean;
  /**
   * If the key for Secrets is missing: the user has asked to `replace` it; the command can `ignore` it, because it neither saves nor
   * installs files; or it will `ask the nodes` whether they have one. Default: stop.
   */
  readonly withoutEncryptionKey?: 'replace' | 'ignore' | 'ask the nodes' | undefined;
}

/** The keys that have disappeared since the last run, and without which this one continues. */
export interface AbsentKeys {
  readonly ofCas: readonly MissingFile[];
  /**
   * The user has decided to keep these CA keys outside of the directory ("external CA"). Otherwise they are missing by mistake.
   */
  readonly areExternal: boolean;
  /** The key that encrypts Secrets is missing, and this run uses a temporary key in its place. */
  readonly hasPlaceholder: boolean;
}

/**
 * Stops a command before it replaces a missing key, or overwrites the last copies of that key.
 * @param store without the overlay of a rotation, and with the files of an import
 * @throws BootstrapError `refused`, or `usage` if there is no PKI yet and this command does not create one
 */
export function guardPki(
  { workspace, config }: ClusterDirectory,
  inventory: PkiInventory,
  store: PkiStore,
  options: KeyOptions,
): AbsentKeys {
  const { cluster, context } = config;
  const { founding, importFrom, withoutEncryptionKey } = options;
  // `init` can restore a directory from nodes that are in a rotation; it then has their generations, but no journal
  const isRestored = founding && !existsSync(store.shown(NEW));
  if (!isRestored) rejectLostJournal(openPlainStore(workspace.dir), cluster);

  const root = join(workspace.dir, 'nodes');
  const nodes = wasRendered(root) ? root : undefined;
  const missing = findMissingFiles({ store, cluster, inventory, nodes, show: workspace.show });

  const areExternal = Boolean(importFrom || options.removesKeys || workspace.acceptsLosses);
  // A command that installs no new settings, such as a renewal or a recovery, may continue without the key of a CA. That does not
  // apply with `extendOnNodes`, where the nodes need the CA keys to extend their own certificates.
  const skipsCaKeys = areExternal || (!installsSettings(context) && !cluster.pki.extendOnNodes);
  // `alternative` is what could replace a missing file; a file without one always stops the command
  const isSkipped = ({ alternative, isUncertain }: MissingFile) => {
    if (alternative === 'external CA') return skipsCaKeys;
    if (alternative !== 'new key') return false;
    // a cluster that has never booted can do without encryption
    const isUnneeded = !cluster.encryption.length && !mayHaveMachines(workspace);
    if (isUnneeded || withoutEncryptionKey === 'replace' || withoutEncryptionKey === 'ignore') return true;
    // if it is not certain that the key has ever existed, the nodes or the imported files can settle that later
    return isUncertain && (withoutEncryptionKey === 'ask the nodes' || importFrom?.leaves !== undefined);
  };
  rejectMissingFiles(missing.filter((file) => !isSkipped(file)));

  const isStored = (path: string) => ['key', 'crt'].some((extension) => store.read(`${path}.${extension}`));
  const isComplete = isStored('sa') && inventory.authorities.every(({ path }) => isStored(path));
  if (!founding && !isComplete && nodes === undefined && !store.read(GENERATIONS)) {
    const hint = missingPkiHint(workspace);
    throw new BootstrapError('usage', `${workspace.show(join(workspace.dir, 'pki'))} does not contain a PKI yet`, {
      hint,
    });
  }

  // an import reports the keys that it lacks
  const ofCas = importFrom ? [] : missing.filter(({ alternative }) => alternative === 'external CA');
  const hasPlaceholder = withoutEncryptionKey === 'ignore' && missing.some(({ subject }) => subject === 'encryption');
  return { ofCas, areExternal, hasPlaceholder };
}

function rejectMissingFiles(missing: readonly MissingFile[]): void {
  if (!missing.length) return;

  const lines = [...Map.groupBy(missing, ({ evidence }) => evidence)].map(([evidence, files]) => {
    const names = files.map(({ file }) => file);
    return `${listed(names, 7)} ${names.length > 1 ? 'are' : 'is'} missing, but ${evidence}`;
  });
  // if a CA certificate is missing, its advice restores all of pki/, so the advice for single keys is left out
  const first = missing.filter(({ file }) => file.endsWith('.crt'));
  const advised = first.length ? first : missing;
  const advice = new Set([...advised.map(({ restore }) => restore), ...advised.map(({ otherwise }) => otherwise)]);
  throw new BootstrapError('refused', lines.join('\n  '), { hint: [...advice].join('\n  ') });
}

const GET_PKI =
  'copy pki/ from the directory that created it, or from a backup: git ignores pki/ until its keys are encrypted';

/** What to do about an empty `pki/`. In a clone, `init` would create a second cluster. */
export const missingPkiHint = (workspace: Workspace): string =>
  otherPkiHint(workspace) ??
  `if the cluster already exists, ${GET_PKI}.\n  Only for a new cluster: ${suggest('bootstrap init')} creates new CAs, and ${suggest('bootstrap init --pki DIR')} imports yours`;

/** Whether this cluster has keys, but in another copy of its directory. */
export const hasKeysElsewhere = (dir: string): boolean =>
  isCloneWithoutPki(dir) || (existsSync(join(dir, VERSION_FILE)) && !existsSync(join(dir, 'pki/ca.crt')));

/**
 * Call this before a command starts a new `pki/`.
 * @throws LossError if this is a clone that lacks the keys of its cluster
 */
export function rejectSecondPki(workspace: Workspace): void {
  if (workspace.acceptsLosses || !hasKeysElsewhere(workspace.dir)) return;

  const [pki, version] = ['pki', VERSION_FILE].map((name) => shellQuoted(workspace.show(join(workspace.dir, name))));
  const message = `${pki} lacks the keys that were generated for this cluster: its machines and clients would not trust new ones`;
  const hint =
    otherPkiHint(workspace) ?? `${GET_PKI}. ${suggest('bootstrap init --from-cluster')} restores it from the nodes`;
  throw new LossError([{ message, hint }], `to start a new cluster here: \`mkdir -p ${pki} && rm -f ${version}\``);
}

/** A hint if the keys are next to the cluster file. */
function otherPkiHint({ dir, clusterFile, show }: Workspace): string | undefined {
  const other = dirname(clusterFile);
  return other !== dir && existsSync(join(other, 'pki/ca.crt'))
    ? `--file selects only the cluster file; to use the keys next to it, add --dir ${shellQuoted(show(other))}`
    : undefined;
}
