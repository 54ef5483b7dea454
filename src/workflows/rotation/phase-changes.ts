import { fileAt } from '../../changes/renewal.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { availablePki } from '../../pki/list.ts';
import type { KeyPair, Pki } from '../../pki/pki.ts';
import {
  changesSigner,
  currentRecord,
  enterPhase,
  JOURNAL,
  previousPhase,
  removesTrust,
} from '../../pki/rotation/journal.ts';
import { withRotation } from '../../pki/rotation/overlay.ts';
import { inMemory } from '../../pki/store.ts';
import { renderCluster } from '../../render/render.ts';
import { unlessInvalid } from '../../util/errors.ts';
import { type Pem, SecretPem } from '../../util/secret.ts';
import type { PhaseContext } from './context.ts';

/** How the current phase changes the files of a node. */
export interface PhaseChanges {
  readonly fileSet: NodeFiles;
  readonly changed: readonly NodeFile[];
}

/** Compares the files of the current phase with those of the previous one. It needs only the journal, so it can be repeated at any time. */
export function findPhaseChanges(context: PhaseContext): readonly PhaseChanges[] {
  return compareWith(context, previousIdentities(context));
}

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
  const { cluster, context: renderContext } = context.run.loaded;
  const previous = renderCluster(cluster, other, renderContext).fileSets;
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

/** The CAs and the service account keys as they were in the previous phase. */
function readPreviousPhase(context: PhaseContext): Pki {
  const { run, journal } = context;
  const inventory = pkiInventory(run.loaded.cluster);
  const content = JSON.stringify(enterPhase(journal, previousPhase(journal) ?? 'prepare', new Date()));
  const withPreviousJournal = inMemory(run.store, new Map([[JOURNAL, { path: JOURNAL, content }]]));
  // the last phase works without the certificate or public key that it removes
  return unlessInvalid(() => availablePki(inventory, withRotation(withPreviousJournal))) ?? withPlaceholders(context);
}

/** Undoes the current phase, which changes either the signer or the trusted CAs and keys. */
function previousIdentities(context: PhaseContext): Pki {
  const { journal } = context;
  const { identities } = context.rendered;
  const before = readPreviousPhase(context);
  const isSignerNew = changesSigner(journal);

  if (journal.subjects.includes('service-account')) {
    const { key, publicKeys } = before.serviceAccount;
    const previous = isSignerNew ? { key } : { publicKeys };
    return { ...identities, serviceAccount: { ...identities.serviceAccount, ...previous } };
  }

  const authorities = new Map(identities.authorities);
  for (const [name, current] of identities.authorities) {
    const previous = before.authorities.get(name);
    if (!previous || !journal.subjects.includes(name)) continue;

    const signer = isSignerNew ? previous : current;
    const trust = isSignerNew ? current : previous;
    authorities.set(name, { ...trust, certificate: signer.certificate, key: signer.key });
  }

  // the phase that removes a CA lists the leaf certificates again, because no check can detect that the user forgot to copy one earlier
  const listsLeaves = isSignerNew || removesTrust(journal, currentRecord(journal).phase);
  return { ...identities, authorities, nodes: listsLeaves ? replaceLeaves(context) : identities.nodes };
}

function replaceLeaves({ run, journal, rendered: { identities } }: PhaseContext): Pki['nodes'] {
  const nodes = new Map([...identities.nodes].map(([name, pairs]) => [name, new Map(pairs)]));
  for (const { use, authority } of pkiInventory(run.loaded.cluster).leaves)
    if (use.kind === 'node' && journal.subjects.includes(authority)) nodes.get(use.node)?.set(use.leaf, REPLACED);
  return nodes;
}
