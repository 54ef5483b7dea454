import { listed } from '../../util/text.ts';
import type { AuthorityName } from '../pki.ts';

/**
 * A rotation replaces a CA or key without downtime, in phases that each reach all nodes before the next begins: first the new one is
 * trusted, then it is used, and then the old one is no longer trusted. This file names the phases; `journal.ts` records the progress.
 */

/** What a rotation replaces: CAs, the key that signs service account tokens, or the encryption of resources in etcd. */
export type Subject = AuthorityName | 'service-account' | 'encryption';

export const CAS: readonly AuthorityName[] = ['kubernetes', 'etcd', 'front-proxy'];
export const SUBJECTS: readonly Subject[] = [...CAS, 'service-account', 'encryption'];

/** The subjects with a key pair. */
export type Rotated = Exclude<Subject, 'encryption'>;

export const rotatedIn = (subjects: readonly Subject[]): readonly Rotated[] =>
  subjects.filter((subject) => subject !== 'encryption');

/** Only CAs can be rotated together. */
export type RotationKind = 'cas' | 'service-account' | 'encryption';

export function kindOf(subjects: readonly Subject[]): RotationKind {
  return subjects.find((subject) => subject === 'encryption' || subject === 'service-account') ?? 'cas';
}

const PHASES = ['prepare', 'trust', 'issue', 'sign', 'encrypt', 'distrust'] as const;

export type Phase = (typeof PHASES)[number];

/** The phases of each kind of rotation, with the state after each. */
const PHASE_TEXTS: Readonly<Record<RotationKind, Partial<Record<Phase, string>>>> = {
  cas: {
    prepare: 'new CA keys and certificates are generated; nothing uses them yet',
    trust: 'all components trust the old and the new CA',
    issue: 'all certificates are issued by the new CA, including those of kubelets',
    distrust: 'only the new CA is trusted; once this phase has started, you cannot roll back',
  },
  'service-account': {
    prepare: 'a new key is generated; nothing uses it yet',
    trust: 'tokens of the old and the new key are accepted',
    sign: 'tokens are signed with the new key; tokens of the old key are still accepted',
    distrust: 'tokens of the old key are rejected; once this phase has started, you cannot roll back',
  },
  encryption: {
    prepare: 'a new key is generated if needed; nothing uses it yet',
    trust: 'every API server can decrypt data of the new encryption',
    encrypt: 'all data is stored with the new encryption; existing objects were rewritten',
    distrust: 'the old key is removed from the control-plane nodes; once this phase has started, you cannot roll back',
  },
};

/** The phases of a rotation of these subjects, in order. */
export function phasesOf(subjects: readonly Subject[]): readonly Phase[] {
  return PHASES.filter((phase) => phase in PHASE_TEXTS[kindOf(subjects)]);
}

/** The state after a phase has finished. */
export function phaseText(phase: Phase, subjects: readonly Subject[]): string {
  return PHASE_TEXTS[kindOf(subjects)][phase] ?? '';
}

/** Whether `phase` is `other` or a later one. */
export function hasReached(phase: Phase, other: Phase): boolean {
  return PHASES.indexOf(phase) >= PHASES.indexOf(other);
}

/** `the CA etcd`, `the CAs kubernetes and etcd`, `the service-account key`. */
export function subjectsText(subjects: readonly Subject[]): string {
  if (subjects.includes('encryption')) return 'the encryption of what etcd stores';
  if (subjects.includes('service-account')) return 'the service-account key';
  return `the CA${subjects.length === 1 ? '' : 's'} ${listed(subjects)}`;
}

/** The command that starts and continues the rotation. */
export function commandOf(subjects: readonly Subject[]): string {
  if (subjects.includes('encryption')) return 'bootstrap encryption rotate';
  if (subjects.includes('service-account')) return 'bootstrap certs rotate-sa-key';
  return `bootstrap certs rotate-ca ${subjects.length > 2 ? 'all' : subjects.join()}`;
}

/** A phase of a rotation, as a generation records it. */
export interface RecordedPhase {
  readonly subjects: readonly Subject[];
  readonly phase: Phase;
  readonly direction: 'forward' | 'back';
}

/** The description of a generation. It is the only record of the phase, and all releases parse it, so its words must not change. */
export function formatRecordedPhase({ subjects, phase, direction }: RecordedPhase): string {
  return `${direction === 'back' ? 'rollback of the ' : ''}rotation of ${subjectsText(subjects)}, phase ${phase}`;
}

/** The reverse of {@link formatRecordedPhase}; undefined for a generation that records another change. */
export function parseRecordedPhase(description: string): RecordedPhase | undefined {
  const [, rollback, names = '', name] = /^(rollback of the )?rotation of (.+), phase (\w+)$/.exec(description) ?? [];
  const named = names.split(/,? /).flatMap((word) => SUBJECTS.filter((subject) => subject === word));
  const kind = kindOf(named);
  const subjects = kind === 'cas' ? named : [kind];
  if (!subjects.length || names !== subjectsText(subjects)) return undefined;

  // a stored generation can name a phase `sign` for CAs, which is now part of `issue`
  const currentName = name === 'sign' && kind === 'cas' ? 'issue' : name;
  const phase = phasesOf(subjects).find((each) => each === currentName);
  return phase && { subjects, phase, direction: rollback ? 'back' : 'forward' };
}

/** Whether the phase removes trust: in the old CA or key, or in the new one during a rollback. */
export const isRemoval = ({ phase, direction }: Omit<RecordedPhase, 'subjects'>): boolean =>
  phase === 'distrust' || (direction === 'back' && phase === 'prepare');
