import { expect, test } from 'vitest';
import { formatRecordedPhase, parseRecordedPhase, type RecordedPhase } from '../../../src/pki/rotation/phases.ts';

test.each<[string, RecordedPhase]>([
  ['rotation of the CA etcd, phase trust', { subjects: ['etcd'], phase: 'trust', direction: 'forward' }],
  [
    'rollback of the rotation of the CAs kubernetes, etcd and front-proxy, phase prepare',
    { subjects: ['kubernetes', 'etcd', 'front-proxy'], phase: 'prepare', direction: 'back' },
  ],
  [
    'rotation of the service-account key, phase sign',
    { subjects: ['service-account'], phase: 'sign', direction: 'forward' },
  ],
  [
    'rotation of the encryption of what etcd stores, phase encrypt',
    { subjects: ['encryption'], phase: 'encrypt', direction: 'forward' },
  ],
])('the stored text "%s" is written and read', (text, recorded) => {
  expect(formatRecordedPhase(recorded)).toBe(text);
  expect(parseRecordedPhase(text)).toEqual(recorded);
});

test('the phase `sign` of earlier releases is read as `issue`, and other changes are no phase', () => {
  expect(parseRecordedPhase('rotation of the CA etcd, phase sign')?.phase).toBe('issue');
  expect(parseRecordedPhase('pki/etcd/ca.key was removed')).toBeUndefined();
  expect(parseRecordedPhase('rotation of the CA other, phase trust')).toBeUndefined();
});
