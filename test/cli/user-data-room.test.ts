import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';

// @module-tag slow: 15 s

const AWS_LIMIT = 16_384;
/** Other keys change the size by less than this. */
const MARGIN = 100;

const SHORT_NAMES = [1, 2, 3].map((i) => ({ name: `cp${i}`, address: `192.0.2.1${i}` }));
const AWS_NAMES = [1, 2, 3].map((i) => ({
  name: `ip-10-20-${i}-11.eu-central-1.compute.internal`,
  address: `10.20.${i}.11`,
}));
type Nodes = typeof SHORT_NAMES;

const noise = (bytes: number) => createHash('shake256', { outputLength: bytes }).digest('base64');

function readmeCluster(nodes: Nodes): string {
  const dir = emptyDir();
  const options = ['--profile', 'ha', '--endpoint', 'api.example.com', '--install-packages'];
  const listed = nodes.flatMap(({ name, address }) => ['--node', `${name}=${address}`]);
  expect(bootstrap(dir, 'init', ...options, ...listed).status).toBe(0);
  return dir;
}

/** Writes the record of `nodes replace --user-data` for the second node. @returns the options that select it */
function beginReplacement(dir: string, nodes: Nodes): readonly string[] {
  const node = nodes[1]?.name ?? '';
  const initialCluster = nodes.map(({ name, address }) => `${name}=https://${address}:2380`);
  writeFileSync(join(dir, 'pki/replacement.json'), JSON.stringify({ node, oldMemberId: '123456789', initialCluster }));
  return ['--node', node];
}

function documents(dir: string, ...args: readonly string[]): readonly Buffer[] {
  const { status, stdout, stderr } = bootstrap(dir, 'user-data', '--provider', 'aws', '-o', 'json', ...args);
  expect(status, stderr).toBe(0);
  return JSON.parse(stdout).nodes.map(({ file }: { file: string }) => readFileSync(resolve(dir, file)));
}

describe("the user-data of the README's cluster for AWS", { timeout: 120_000 }, () => {
  test.for([1, 2, 3])('has room to spare for a replacement, with the keys of draw %i', () => {
    const dir = readmeCluster(SHORT_NAMES);
    documents(dir);

    const [replacement] = documents(dir, ...beginReplacement(dir, SHORT_NAMES));
    expect(replacement?.length).toBeLessThan(AWS_LIMIT - MARGIN);
  });

  test("fits with an SSH key, AWS's node names and a distribution, also for a replacement", () => {
    const dir = readmeCluster(AWS_NAMES);
    const key = `ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI${noise(32)} ann@laptop`;
    writeFileSync(join(dir, 'key.yaml'), `#cloud-config\nssh_authorized_keys:\n  - ${key}\n# ${noise(MARGIN)}\n`);
    const options = ['--merge', 'key.yaml', '--distribution', 'debian'];

    expect(documents(dir, ...options)).toHaveLength(3);
    expect(documents(dir, ...options, ...beginReplacement(dir, AWS_NAMES))).toHaveLength(1);
  });

  test('installs kernel modules with dnf unless the distribution has none', () => {
    const dir = readmeCluster(SHORT_NAMES);
    // only a cluster's first user-data must leave room for a replacement
    documents(dir, '--node', 'cp1');
    const hasDnf = (distribution: string) => {
      writeFileSync(join(dir, 'own.sh'), `#!/bin/sh\n# ${noise(500)}\n`);
      const [document = ''] = documents(dir, '--node', 'cp1', '--merge', 'own.sh', '--distribution', distribution);
      const text = String(gunzipSync(document));
      expect(text).toContain('path: /etc/bootstrap/text');
      return text.includes('kernel-modules-extra');
    };
    expect([hasDnf('rhel'), hasDnf('debian')]).toEqual([true, false]);
  });
});
