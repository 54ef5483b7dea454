import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { openPackages } from '../../src/machines/packages.ts';
import { makeAptBox, sha256Of } from '../support/apt-box.ts';
import { PACKAGE } from '../support/node-box.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 5 s

describe.runIf(needTool('apt-get') && needTool('gpg') && needTool('curl'))('a repository whose key has expired', () => {
  let home: string;
  const keys = { expired: '', extended: '', other: '' };
  const gpg = (year: number, args: readonly string[], input = '') =>
    execFileSync(
      'gpg',
      ['--homedir', home, '--batch', '--passphrase=', `--faked-system-time=${year}0101T000000`, ...args],
      { input, encoding: 'utf8', stdio: 'pipe' },
    );

  beforeAll(() => {
    home = mkdtempSync(join(tmpdir(), 'gpg-'));
    gpg(2020, ['--quick-gen-key', 'packages@example.com', 'ed25519', 'sign', '2y']);
    keys.expired = gpg(2020, ['--armor', '--export']);
    const [fingerprint = ''] = /[0-9A-F]{40}/.exec(gpg(2020, ['--with-colons', '--list-keys'])) ?? [];
    gpg(2021, ['--quick-set-expire', fingerprint, 'never']);
    keys.extended = gpg(2021, ['--armor', '--export']);
    gpg(2021, ['--quick-gen-key', 'other@example.com', 'ed25519', 'sign', 'never']);
    keys.other = gpg(2021, ['--armor', '--export', 'other@example.com']);
  });

  afterAll(() => {
    execFileSync('gpgconf', ['--homedir', home, '--kill', 'gpg-agent']);
    rmSync(home, { recursive: true, force: true });
  });

  /** Serves kubelet 1.33.4 with the expired key. @param newerKey the key of the repository of 1.36, if that exists */
  async function nodeWithRepository(newerKey?: string) {
    const box = makeAptBox();
    box.write('/etc/apt/sources.list', '');
    box.publish(box.packageOf('kubelet', '1.33.4-1.1', 'Kubernetes v1.33.4'));
    const index = join(box.shelf, 'Packages');
    const sum = `${sha256Of(readFileSync(index))} ${statSync(index).size}`;
    const release = `Date: Sun, 01 Jan 2023 00:00:00 UTC\nSHA256:\n ${sum} Packages\n`;
    writeFileSync(join(box.shelf, 'InRelease'), gpg(2023, ['-u', 'packages@example.com', '--clearsign'], release));
    writeFileSync(join(box.shelf, 'Release.key'), keys.expired);
    const server = createServer(({ url = '' }, response) => {
      const file = join(box.shelf, basename(url));
      if (url.startsWith('/v1.33/deb/') && existsSync(file)) response.end(readFileSync(file));
      else if (url === '/v1.36/deb/Release.key' && newerKey) response.end(newerKey);
      else response.writeHead(404).end();
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    onTestFinished(() => {
      server.close();
      box.remove();
    });
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const signal = new AbortController().signal;
    const packages = openPackages(box.transport(box.env), { packageDir: PACKAGE, signal });
    const prepare = (key = '') =>
      packages.prepare('kubelet', '1.33.4', { kind: 'repository', name: 'kubelet', url, key });
    return { box, prepare };
  }

  test('works with the key of a newer minor version', async () => {
    const { box, prepare } = await nodeWithRepository(keys.extended);
    await prepare();
    expect(box.read('/var/lib/bootstrap/packages/kubelet.next')).toContain('kubelet=1.33.4-1.1');
  });

  test('extends the key of the cluster file, and trusts no other key', async () => {
    const { box, prepare } = await nodeWithRepository(keys.other + keys.extended);
    await prepare(keys.expired);
    const trusted = gpg(2023, ['--show-keys'], box.read('/etc/apt/keyrings/kubernetes-apt-keyring.asc'));
    expect(trusted.match(/\w+@example\.com/g)).toEqual(['packages@example.com']);
  });

  test('is rejected without a valid key, with the setting that helps', async () => {
    const { prepare } = await nodeWithRepository();
    await expect(prepare()).rejects.toThrow(/the key of http.*v1\.33 has expired.*set spec\.packages\.key/);
    await expect(prepare(keys.expired)).rejects.toThrow('the key in spec.packages.key has expired: replace the file');
  });
});
