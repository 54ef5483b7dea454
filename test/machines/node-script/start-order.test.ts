import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { MANIFESTS, makeBox, program } from '../../support/node-box.ts';

// from `curl -sv` 8.14
const REFUSED = '* connect to 10.99.0.11 port 2380 from 10.99.0.12 port 40524 failed: Connection refused';
const SILENT = '* Operation timed out after 2002 milliseconds with 0 bytes received';
const OFF = '* Connection timed out after 1001 milliseconds';

/**
 * Boots the node of the member `name`. Each call of curl fails with the next of these errors; the last one repeats, and '' succeeds.
 * @returns the hosts that it has asked
 */
async function boot(name: string, errors: readonly string[]): Promise<readonly string[]> {
  const box = makeBox();
  onTestFinished(() => box.remove());
  const members = ['cp3', 'cp1', 'cp2'].map((each) => `${each}=https://${each}.test:2380`);
  box.write(`${MANIFESTS}/etcd.yaml`, `    - --initial-cluster=${members}\n    - --name=${name}\n`);
  box.write('/var/lib/bootstrap/generations', '');
  box.write('/asked', '');
  box.write('/errors', `${errors.join('\n')}\n`);
  const [asked, left] = [box.at('/asked'), box.at('/errors')];
  program(
    join(box.dir, 'bin', 'curl'),
    `for url; do :; done; echo "$url" >>'${asked}'
read -r error <'${left}'; [ "$(wc -l <'${left}')" = 1 ] || sed -i 1d '${left}'
[ -z "$error" ] || { echo "$error" >&2; exit 7; }`,
  );
  expect(await box.own('recover')).toMatchObject({ status: 0, stderr: '' });
  return readFileSync(asked, 'utf8').match(/cp\d/g) ?? [];
}

test('at boot, an etcd member waits until those with earlier names respond', async () => {
  expect(await boot('cp3', [REFUSED, SILENT, '', REFUSED, ''])).toEqual(['cp1', 'cp1', 'cp1', 'cp2', 'cp2']);
  expect(await boot('cp1', [REFUSED])).toEqual([]);
});

test('it does not wait for a machine that is off', async () => {
  expect(await boot('cp3', [OFF])).toEqual(['cp1', 'cp2']);
});

test('it starts anyway if an earlier member never does', async () => {
  expect(new Set(await boot('cp2', [REFUSED]))).toEqual(new Set(['cp1']));
});
