import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { cloudConfig } from '../../../src/output/user-data/formats/cloud-config.ts';
import { isList } from '../../../src/util/json.ts';
import { emptyDir } from '../../support/cli.ts';

test('a machine gets the full name of its node, whether or not its distribution prefers short names', () => {
  for (const name of ['cp1', 'cp1.example.org'])
    expect(cloudConfig(name, [])).toMatchObject({ hostname: name, fqdn: name });
});

test("the user's commands are repeated at the boot after a power failure, but only once", () => {
  const { bootcmd } = cloudConfig('cp1', []);
  const [, retry] = isList(bootcmd) ? bootcmd : [];
  const root = emptyDir();
  /** Runs the command like a boot, with the machine's files below `root`. */
  const boot = () => {
    const [program = '', ...args] = (retry as readonly string[]).map((word) =>
      word.replaceAll(/\/(?:var|etc)\//g, `${root}$&`),
    );
    execFileSync(program, args, { stdio: 'ignore' });
    return readdirSync(join(root, 'var/lib/cloud/instance/sem'));
  };
  const done = ['config_package_update_upgrade_install', 'config_runcmd', 'config_scripts_user'];
  const finish = () => {
    for (const name of done) writeFileSync(join(root, 'var/lib/cloud/instance/sem', name), '');
  };
  for (const dir of ['instance/sem', 'scripts/per-boot'])
    mkdirSync(join(root, 'var/lib/cloud', dir), { recursive: true });
  mkdirSync(join(root, 'etc/bootstrap'), { recursive: true });
  finish();
  expect(boot()).toEqual(done);

  writeFileSync(join(root, 'etc/bootstrap/settings'), '');
  expect(boot()).toEqual(['config_runcmd']);
  finish();
  expect(boot()).toEqual(done);
  expect(readlinkSync(join(root, 'var/lib/cloud/scripts/per-boot/bootstrap'))).toBe(`${root}/etc/bootstrap/install.sh`);
});
