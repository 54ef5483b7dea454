import type { NodeFile, NodeFiles } from '../node-files/node-files.ts';
import { availablePki } from '../pki/available.ts';
import { pkiInventory } from '../pki/inventory.ts';
import type { KeyPair, Pki } from '../pki/pki.ts';
import {
  changesSigner,
  currentRecord,
  enterPhase,
  JOURNAL,
  type Journal,
  previousPhase,
  removesTrust,
} from '../pki/rotation/journal.ts';
import { withRotation } from '../pki/rotation/overlay.ts';
import { previewEncryption } from '../pki/secrets/encryption.ts';
import { inMemory, type PkiStore } from '../pki/store.ts';
import { renderCluster } from '../render/render.ts';
import { type ChangedFile, explainManifests, type ManifestChange } from '../rules/manifest-reasons.ts';
import { fileAt } from '../rules/renewal.ts';
import { unlessInvalid } from '../util/errors.ts';
import { type Pem, SecretPem } from '../util/secret.ts';
import type { RenderedDirectory } from './cluster-directory.ts';
import type { CheckedCluster } from './load/load-cluster.ts';

/**
 * Finds out which files of the nodes a phase of a CA or key rotation changes. It renders the cluster with the keys of two phases,
 * and compares the results. The journal in `pki/` records the current phase. Its `subjects` are the CAs or keys that are rotated.
 * A phase changes either which of them signs, or which are trusted. "Leaves" are the certificates that a CA has issued.
 */

/** The current phase of a rotation. */
interface PhaseContext {
  /** `store` is `pki/` without the overlay of the rotation. */
  readonly run: { readonly config: CheckedCluster; readonly store: PkiStore };
  readonly journal: Journal;
  readonly rendered: Pick<RenderedDirectory, 'identities' | 'fileSets'>;
}

/** How the current phase changes the files of a node. */
export interface PhaseChanges {
  readonly fileSet: NodeFiles;
  readonly changed: readonly NodeFile[];
}

/** Compares the files of the current phase with those of the previous one. It needs only the journal, so it can be repeated at any time. */
export function findPhaseChanges(context: PhaseContext): readonly PhaseChanges[] {
  const { journal } = context;
  const previous = identitiesIn(context, previousJournal(journal), changesSigner(journal));
  // the phase that removes a CA lists the leaf certificates again, because no check can detect that the user forgot to copy one earlier
  const listsLeaves = removesTrust(journal, currentRecord(journal).phase);
  return compareWith(context, listsLeaves ? { ...previous, nodes: replaceLeaves(context) } : previous);
}

/** What a phase changes on the nodes. */
export interface PhaseEffects {
  readonly files: readonly { readonly node: string; readonly path: string }[];
  readonly manifests: readonly ManifestChange[];
}

/** The files and manifests that the current phase has changed, with the reasons. */
export function explainPhase(context: PhaseContext): PhaseEffects {
  const { journal, rendered } = context;
  const previous = identitiesIn(context, previousJournal(journal), changesSigner(journal));
  return explainStep(renderWith(context, previous), rendered.fileSets);
}

/**
 * Like {@link explainPhase}, for a phase that is not rendered yet.
 * @param next the journal after it has entered that phase
 */
export function explainNextPhase(context: PhaseContext, next: Journal): PhaseEffects {
  const { journal, rendered } = context;
  // both sides need the same placeholders for the keys for Secrets
  const before = journal.encryption ? renderWith(context, identitiesIn(context, journal, false)) : rendered.fileSets;
  return explainStep(before, renderWith(context, identitiesIn(context, next, changesSigner(next))));
}

function explainStep(before: readonly NodeFiles[], after: readonly NodeFiles[]): PhaseEffects {
  const nodes = after.map((fileSet, i) => {
    const changed = fileSet.files.flatMap((file): readonly ChangedFile[] => {
      const old = fileAt(before[i] ?? fileSet, file.path)?.content;
      return old?.equals(file.content) ? [] : [{ file, before: old ?? 'missing', isSecret: file.sensitive }];
    });
    return { node: fileSet.node, changed };
  });

  return {
    files: nodes.flatMap(({ node, changed }) => changed.map(({ file: { path } }) => ({ node, path }))),
    manifests: nodes.flatMap(({ node, changed }) => explainManifests(node, changed)),
  };
}

const renderWith = ({ run: { config } }: PhaseContext, identities: Pki): readonly NodeFiles[] =>
  renderCluster(config.cluster, identities, config.context).fileSets;

/** The files that any phase of a rotation of CAs or the service-account key changes. */
export function findRotationChanges(context: PhaseContext): readonly PhaseChanges[] {
  return compareWith(context, withPlaceholders(context));
}

/** Rendering with placeholders for the rotated keys shows which files depend on them. */
function withPlaceholders(context: PhaseContext): Pki {
  const { identities } = context.rendered;
  const { certificate, key } = REPLACED;
  if (context.journal.subjects.includes('service-account'))
    return { ...identities, serviceAccount: { key, publicKeys: certificate } };

  const authorities = new Map(identities.authorities);
  for (const [name, current] of identities.authorities) {
    if (!context.journal.subjects.includes(name)) continue;
    authorities.set(name, { ...current, certificate, bundle: certificate, key: current.key ? key : undefined });
  }
  return { ...identities, authorities, nodes: replaceLeaves(context) };
}

function compareWith(context: PhaseContext, other: Pki): readonly PhaseChanges[] {
  const previous = renderWith(context, other);
  return context.rendered.fileSets.map((fileSet, i) => {
    const before = previous[i] ?? fileSet;
    return {
      fileSet,
      changed: fileSet.files.filter(({ path, content }) => !fileAt(before, path)?.content.equals(content)),
    };
  });
}

/** A placeholder for certificates and keys whose other version is not stored. For the comparison, they only have to differ. */
const REPLACED: KeyPair = { certificate: 'replaced' as Pem, key: new SecretPem('replaced') };

/** The journal as it was in the previous phase. */
const previousJournal = (journal: Journal): Journal =>
  enterPhase(journal, previousPhase(journal) ?? 'prepare', new Date());

/** The CAs and the service account keys in the phase of another journal. */
function readPhase(context: PhaseContext, other: Journal): Pki {
  const { run } = context;
  const inventory = pkiInventory(run.config.cluster);
  const store = inMemory(run.store, new Map([[JOURNAL, { path: JOURNAL, content: JSON.stringify(other) }]]));
  // the last phase must work even if the old certificate or public key that it removes is already missing; use placeholders then
  return unlessInvalid(() => availablePki(inventory, withRotation(store))) ?? withPlaceholders(context);
}

/**
 * The certificates and keys in the phase before or after the current one.
 * @param hasOtherSigner the two phases differ in the signer, and not in the trusted CAs and keys
 */
function identitiesIn(context: PhaseContext, other: Journal, hasOtherSigner: boolean): Pki {
  const { run, journal } = context;
  const { identities } = context.rendered;
  if (journal.encryption) return { ...identities, encryption: previewEncryption(other, run.store) };

  const ofOther = readPhase(context, other);
  if (journal.subjects.includes('service-account')) {
    const differing = hasOtherSigner ? { key: REPLACED.key } : { publicKeys: ofOther.serviceAccount.publicKeys };
    return { ...identities, serviceAccount: { ...identities.serviceAccount, ...differing } };
  }

  const authorities = new Map(identities.authorities);
  for (const [name, current] of identities.authorities) {
    const ca = ofOther.authorities.get(name);
    if (!ca || !journal.subjects.includes(name)) continue;

    const signer = hasOtherSigner ? ca : current;
    const trust = hasOtherSigner ? current : ca;
    authorities.set(name, { ...trust, certificate: signer.certificate, key: signer.key });
  }
  return { ...identities, authorities, nodes: hasOtherSigner ? replaceLeaves(context) : identities.nodes };
}

/** The nodes' certificates, with a placeholder for each one that a rotated CA has issued. */
function replaceLeaves({ run, journal, rendered: { identities } }: PhaseContext): Pki['nodes'] {
  const nodes = new Map([...identities.nodes].map(([name, pairs]) => [name, new Map(pairs)]));
  for (const { use, authority } of pkiInventory(run.config.cluster).leaves)
    if (use.kind === 'node' && journal.subjects.includes(authority)) nodes.get(use.node)?.set(use.leaf, REPLACED);
  return nodes;
}
