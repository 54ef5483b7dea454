import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { bootstrapHere, clusterDir, emptyDir } from '../support/cli.ts';
import { DAY } from '../support/pki-tools.ts';
import { dayOf, desired, onDay, renewalOf, specOf } from './desired-files.ts';

beforeEach(() => void vi.useFakeTimers({ toFake: ['Date'] }));
afterEach(() => void vi.useRealTimers());

test('certificates that end with an outdated CA certificate replace longer ones only on request', async () => {
  onDay(0);
  const [dir, copy] = [clusterDir(specOf(', caValidity: 9600h')), emptyDir()];
  await bootstrapHere(dir, 'init');
  cpSync(dir, copy, { recursive: true });

  onDay(300);
  rmSync(join(dir, 'pki/ca.crt'));
  expect(await bootstrapHere(dir, 'certs', 'renew')).toMatchObject({ status: 0 });
  const node = (await desired(dir)).files;

  // the certificates of the copy are due, and its CA ends on day 400
  onDay(350);
  expect(dayOf((await desired(copy, node, renewalOf('apiserver', 30 * DAY))).files)).toBe(300);
  expect(dayOf((await desired(copy, node)).files)).toBe(300);
  expect(dayOf((await desired(copy, node, renewalOf('apiserver'))).files)).toBe(350);
});
