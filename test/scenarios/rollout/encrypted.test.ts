import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { newIdentity, open } from '../../../src/pki/age/age.ts';
import { filesOf, inGit } from '../../support/cli.ts';
import { filesWith, lineOf, secretsIn, secretsInProcesses } from '../../support/secrets.ts';
import { needTool } from '../../support/tools.ts';
import { begin, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 40 s
const me = await newIdentity();

/** Keys that no node gets. */
const DIRECTORY_ONLY = /^(etcd\/ca|front-proxy-ca|admin|super-admin)\.key\.age$/;

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a control plane with an encrypted cluster directory',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    beforeAll(() => {
      vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', me.secret.reveal());
      run(given().dir, ['pki', 'encrypt'], { status: 0 });
    });
    afterAll(() => void vi.unstubAllEnvs());

    /** Lines of all keys that there have been, by the age files of each. */
    const lines = new Map<string, { readonly path: string; readonly line: string }>();
    const learn = async () => {
      const pki = join(given().dir, 'pki');
      for (const path of filesOf(pki).filter((name) => name.endsWith('.key.age'))) {
        // the command may have moved it in the meantime
        if (!existsSync(join(pki, path))) continue;
        const encrypted = readFileSync(join(pki, path), 'utf8');
        if (!lines.has(encrypted)) lines.set(encrypted, { path, line: lineOf((await open(encrypted, [me])) ?? '') });
      }
    };
    const known = (only = /./) => [...lines.values()].filter(({ path }) => only.test(path)).map(({ line }) => line);

    test.each([
      'apply --yes',
      'status',
      'certs list --live',
      'certs renew --apply --yes',
      'etcd snapshot',
      'certs rotate-ca front-proxy --apply --yes --settle 1s',
      'plan',
    ])('has no unencrypted key in its files or in a command line during `%s`', async (words) => {
      const { dir, node } = given();
      const placed = () => filesWith(dir, (text) => secretsIn(text, known()).length > 0);
      const running = begin(dir, words.split(' '));
      const found = new Set<string>();
      while (running.isRunning()) {
        await learn();
        for (const each of [...secretsInProcesses(known()), ...placed()]) found.add(each);
        await delay(200);
      }
      const { status, stdout, stderr } = await running.ended;
      await learn();
      const ours = known(DIRECTORY_ONLY);
      expect(ours.length).toBeGreaterThan(3);
      const onNode = filesWith(node('cp1').root, (text) => ours.some((line) => text.includes(line)));
      expect([...found, ...placed(), ...onNode]).toEqual([]);
      expect([0, 2], stdout + stderr).toContain(status);
    });

    test('encrypts its snapshots, wherever they are written, and can restore one', () => {
      const { dir } = given();
      const ran = run(dir, ['etcd', 'snapshot', '--out', 'saved', '-o', 'json'], { status: 0 });
      expect(JSON.parse(ran.stdout)).toMatchObject({ proven: true });
      const taken = filesOf(join(dir, 'snapshots')).filter((path) => path.includes('.db'));
      for (const path of ['saved', ...taken.map((name) => join('snapshots', name))])
        expect(readFileSync(join(dir, path), 'latin1')).toMatch(/^age-encryption\.org\/v1\n/);
      expect(taken).toEqual([
        expect.stringMatching(/^automatic\/.*Z\.db\.age$/),
        expect.stringMatching(/^kubernetes.*Z\.db\.age$/),
      ]);
      // it is too large for git, and where keys are in plain it is too
      const offered = inGit(dir);
      expect([offered.includes('cluster.yaml'), offered.includes('saved')]).toEqual([true, false]);
      run(dir, ['etcd', 'restore', 'saved', '--yes'], { status: 0 });
    });
  },
);
