import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { bootstrapHere, clusterDir, emptyDir } from '../support/cli.ts';
import { dayOf, desired, onDay, renewalOf, specOf } from '../support/desired-files.ts';
import { DAY } from '../support/pki-tools.ts';

beforeEach(() => void vi.useFakeTimers({ toFake: ['Date'] }));
afterEach(() => void vi.useRealTimers());

/** A copy from day 0, and a node whose CA and certificates were renewed on day 300. */
async function renewedElsewhere() {
  onDay(0);
  const [dir, copy] = [clusterDir(specOf(', caValidity: 9600h')), emptyDir()];
  await bootstrapHere(dir, 'init');
  cpSync(dir, copy, { recursive: true });

  onDay(300);
  rmSync(join(dir, 'pki/ca.crt'));
  expect(await bootstrapHere(dir, 'certs', 'renew')).toMatchObject({ status: 0 });
  return { copy, node: (await desired(dir)).files };
}

test('--frozen keeps a renewed CA certificate too', async () => {
  const { copy, node } = await renewedElsewhere();
  onDay(350);
  const { files, warnings } = await desired(copy, node, { dryRun: true }, { frozen: true });
  expect(dayOf(files, '/etc/kubernetes/pki/ca-bundle.crt')).toBe(300);
  expect(files).toEqual(node);
  expect(warnings).toContain('cp1 has a renewed certificate of the kubernetes CA');
});

test('certificates that end with an outdated CA certificate replace longer ones only on request', async () => {
  const { copy, node } = await renewedElsewhere();

  // the certificates of the copy are due, and its CA ends on day 400
  onDay(350);
  expect(dayOf((await desired(copy, node, renewalOf('apiserver', 30 * DAY))).files)).toBe(300);
  expect(dayOf((await desired(copy, node)).files)).toBe(300);
  expect(dayOf((await desired(copy, node, renewalOf('apiserver'))).files)).toBe(350);
});

test.each([{}, { frozen: true }])(
  'a stored renewal that ends early is reported, and not installed: %j',
  async (more) => {
    const { copy, node } = await renewedElsewhere();
    onDay(350);
    await bootstrapHere(copy, 'certs', 'renew');

    const { files, warnings } = await desired(copy, node, { dryRun: true }, more);
    expect(dayOf(files)).toBe(300);
    expect(warnings).toContain('are not installed, even if you have just renewed them');
  },
);
