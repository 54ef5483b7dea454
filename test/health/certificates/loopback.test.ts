import { expect, test } from 'vitest';
import { LOOPBACK_NAME, loopbackFindings, loopbackNotes } from '../../../src/health/certificates/loopback.ts';
import type { NodeState } from '../../../src/health/state/node-state.ts';

const DAY = 86_400_000;

/** Its API server has started on the first day of 1970. */
const node = (isExtendable: boolean, subject = `CN=${LOOPBACK_NAME}@0`) =>
  ({
    node: 'cp1',
    certificates: [{ isExtendable }],
    loopback: { notBefore: 0, notAfter: 1095 * DAY, x509: { subject } },
  }) as unknown as NodeState;

test('`status` announces the restart by the timer 60 days before', () => {
  expect(loopbackNotes(node(true), 669 * DAY)).toEqual([]);
  expect(loopbackNotes(node(true), 671 * DAY)).toEqual([expect.stringContaining('restarts on 1972-01-01')]);
  expect(loopbackNotes(node(false), 671 * DAY)).toEqual([]);
});

test('`status` warns 60 days before a loopback certificate expires', () => {
  expect(loopbackFindings(node(false), 1034 * DAY)).toEqual([]);
  expect(loopbackFindings(node(false), 1036 * DAY)).toMatchObject([{ cause: 'loopback-ending', node: 'cp1' }]);
  expect(loopbackFindings(node(false, 'CN=proxy'), 1036 * DAY)).toEqual([]);
});
