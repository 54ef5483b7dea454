import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 60 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'commands that change a cluster',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const words = (command: string) => command.split(' ');
    const ok = (command: string) => run(given().dir, words(command), { status: 0 }).stdout;
    const history = () => ok('history -o json');
    const lastCommand = () => [...history().matchAll(/"command": "(.*)"/g)].at(-1)?.[1];
    let outdated = '';

    beforeAll(async () => {
      const world = given();
      await world.host('w1');
      world.clusterFile();
      ok('apply --yes');
      ok('etcd snapshot --out old.db');
      outdated = `${world.dir}-outdated`;
      cpSync(world.dir, outdated, { recursive: true });
      ok('certs rotate-ca front-proxy --apply --yes --settle 1s');
      // something for `preflight --fix`
      mkdirSync(join(world.node('w1').root, 'proc'), { recursive: true });
      writeFileSync(join(world.node('w1').root, 'proc/swaps'), 'Filename Type\n/swapfile file\n');
    }, TIMEOUT_MS);

    test.each([
      'apply --yes',
      'apply --objects --yes',
      'rollback --yes',
      'upgrade --to 1.37 --yes',
      'recover --yes',
      'preflight --fix --yes',
      'reset --node w1 --yes',
      'nodes remove w1 --yes',
      'nodes drain w1',
      'nodes uncordon w1',
      'nodes reboot w1 --yes',
      'nodes update w1 --yes',
      'certs renew --apply --yes',
      'certs rotate-ca etcd --apply --yes',
      'certs rotate-sa-key --apply --yes',
      'encryption rotate --apply --yes --set spec.encryption.provider=secretbox',
      'etcd defrag',
      'etcd alarms --disarm',
      'etcd restore old.db --yes',
      'token create',
      'token delete abcdef',
      'user-data --workers general',
      'export kubeadm --yes',
    ])('`%s` rejects an outdated cluster directory', (command) => {
      const copy = emptyDir();
      cpSync(outdated, copy, { recursive: true });
      expect(run(copy, words(command), { status: 76 }).stderr).toMatch(
        /directory is out of date|a different copy of this/,
      );
    });

    test('`token delete` is in the history without the secret of the token', () => {
      const { token, id } = JSON.parse(ok('token create -o json'));
      expect(lastCommand()).toBe('token create');
      ok(`token delete ${token}`);
      expect(lastCommand()).toBe(`token delete ${id}`);
      expect(history()).not.toContain(token.split('.')[1]);
    });

    test.each([
      'etcd defrag',
      'etcd alarms --disarm',
      'nodes drain w1',
      'nodes uncordon w1',
      'certs renew --apply --yes',
      'user-data --workers general',
      'preflight --fix --yes',
      'reset --node w1 --yes',
    ])('`%s` adds an entry to the history', (command) => {
      // `preflight` still finds the swap of the simulated machine
      expect([0, 2]).toContain(run(given().dir, words(command)).status);
      expect(lastCommand()).toBe(command.replace(/ --.*/, ''));
    });

    test('`reset --all` adds an entry to the history in the data that it keeps, as finished', () => {
      const { cluster, changes } = JSON.parse(history());
      ok(`reset --all --confirm ${cluster} --keep-data`);
      ok('apply --yes --node cp1');
      expect(JSON.parse(history()).changes.slice(changes.length)).toContainEqual(
        expect.objectContaining({ command: 'reset', ended: expect.any(String) }),
      );
    });
  },
);
