import { listed } from '../../util/text.ts';
import type { Phase, Subject } from './journal.ts';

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

const OF_CAS: Partial<Record<Phase, string>> = {
  prepare: 'new CA keys and certificates are generated; nothing uses them yet',
  trust: 'all components trust the old and the new CA',
  issue: 'all certificates are issued by the new CA, including those of kubelets',
  distrust: 'only the new CA is trusted; once this phase has started, you cannot roll back',
};

const OF_KEY: Partial<Record<Phase, string>> = {
  prepare: 'a new key is generated; nothing uses it yet',
  trust: 'tokens of the old and the new key are accepted',
  sign: 'tokens are signed with the new key; tokens of the old key are still accepted',
  distrust: 'tokens of the old key are rejected; once this phase has started, you cannot roll back',
};

const OF_ENCRYPTION: Partial<Record<Phase, string>> = {
  prepare: 'a new key is generated if needed; nothing uses it yet',
  trust: 'every API server can decrypt data of the new encryption',
  encrypt: 'all data is stored with the new encryption; existing objects were rewritten',
  distrust: 'the old key is removed from the control-plane nodes; once this phase has started, you cannot roll back',
};

/** The state after a phase has finished. */
export function phaseText(phase: Phase, subjects: readonly Subject[]): string {
  if (subjects.includes('encryption')) return OF_ENCRYPTION[phase] ?? '';
  return (subjects.includes('service-account') ? OF_KEY : OF_CAS)[phase] ?? '';
}
