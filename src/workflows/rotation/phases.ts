/**
 * The table of rotations: for CAs, the service-account key and the key for Secrets, the steps around each phase.
 * rotate.ts runs them.
 */

import { isRollback, type Journal, removesTrust } from '../../pki/rotation/journal.ts';
import { kindOf, type Phase, type RotationKind } from '../../pki/rotation/phases.ts';
import { rejectIfUnhealthy } from './apply-phase.ts';
import { uploadNewKeys } from './backup.ts';
import { awaitOldCaUnpublished, awaitPublishedCas, checkBeforeDistrust, checkBeforeIssue } from './cas.ts';
import { awaitConnectivity } from './connectivity.ts';
import type { RotationContext } from './context.ts';
import { findUnreadableData } from './encryption.ts';
import { awaitOldClientsRejected } from './old-clients.ts';
import { awaitPodCas } from './pod-cas.ts';
import { checkPodServer } from './pod-server.ts';
import { awaitKeysLoaded, reencrypt, retireOldKeys, verifyOldKeysUnused } from './reencrypt.ts';
import { checkOldTokens, pauseForOldTokens, verifyNewTokens, verifyOldTokensRejected } from './service-account.ts';
import { renewServingCertificates } from './serving-certificates.ts';

/** @throws BootstrapError if the rotation cannot continue */
type Step = (context: RotationContext) => Promise<void>;

/** What a phase does besides installing its files. An interrupted run repeats the steps that it has not finished. */
interface PhaseSteps {
  readonly phase: Phase;
  /** Why the phase cannot start for a long time; undefined if it can. */
  readonly pause?: (context: RotationContext) => string | undefined;
  /**
   * Waits until the previous phase has taken effect, before `pause` and `before`.
   * @returns the updated journal
   */
  readonly awaits?: (context: RotationContext) => Promise<Journal>;
  /** Ensures that no client loses access. Runs while the nodes still have the files of the previous phase. */
  readonly before?: readonly Step[];
  /** Runs when all control-plane nodes have the files of the phase, before the workers get them. */
  readonly verify: readonly Step[];
}

interface Rotation {
  /** Runs whenever the cluster is opened for a phase. */
  readonly always?: Step;
  /** After `prepare`, which changes no node: trust the new CA or key, use it, stop trusting the old one. */
  readonly phases: readonly [trust: PhaseSteps, use: PhaseSteps, distrust: PhaseSteps];
}

const ROTATIONS: Readonly<Record<RotationKind, Rotation>> = {
  cas: {
    phases: [
      {
        phase: 'trust',
        before: [rejectIfUnhealthy, checkPodServer, uploadNewKeys],
        verify: [awaitPublishedCas, awaitConnectivity],
      },
      {
        phase: 'issue',
        awaits: awaitPodCas,
        before: [checkBeforeIssue, checkPodServer, uploadNewKeys],
        verify: [awaitPublishedCas, awaitConnectivity],
      },
      {
        phase: 'distrust',
        before: [renewServingCertificates, checkBeforeDistrust, checkPodServer],
        verify: [awaitOldCaUnpublished, awaitConnectivity, awaitOldClientsRejected],
      },
    ],
  },
  'service-account': {
    phases: [
      { phase: 'trust', before: [rejectIfUnhealthy, uploadNewKeys], verify: [awaitConnectivity, verifyNewTokens] },
      { phase: 'sign', before: [uploadNewKeys], verify: [awaitConnectivity, verifyNewTokens] },
      {
        phase: 'distrust',
        pause: pauseForOldTokens,
        before: [checkOldTokens],
        verify: [awaitConnectivity, verifyNewTokens, verifyOldTokensRejected],
      },
    ],
  },
  encryption: {
    always: findUnreadableData,
    phases: [
      { phase: 'trust', before: [rejectIfUnhealthy, uploadNewKeys], verify: [awaitKeysLoaded] },
      { phase: 'encrypt', before: [uploadNewKeys], verify: [reencrypt] },
      { phase: 'distrust', before: [retireOldKeys], verify: [verifyOldKeysUnused] },
    ],
  },
};

/**
 * The steps of a phase. A rollback works like a rotation back to the original CA or key, which is still trusted everywhere. Returning to
 * `trust` makes the cluster use it again, and returning to `prepare` removes the trust in the new one. In the names of the steps, "old"
 * therefore means the CA or key that is being removed.
 */
export function stepsOf(journal: Journal, phase: Phase): PhaseSteps & Pick<Rotation, 'always'> {
  const { phases, ...common } = ROTATIONS[kindOf(journal.subjects)];
  const [trust, use, distrust] = phases;
  if (removesTrust(journal, phase)) return { ...common, ...distrust };
  if (isRollback(journal)) return { ...common, phase, verify: use.verify };
  return { ...common, ...(phase === use.phase ? use : trust) };
}
