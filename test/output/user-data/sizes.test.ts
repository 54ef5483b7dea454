import { randomBytes } from 'node:crypto';
import { beforeAll, describe, expect, test } from 'vitest';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import type { UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { clusterOf, file } from '../../support/spec.ts';
import { realBundles, userDataFor } from '../../support/user-data-machine.ts';

// @module-tag slow: 10 s

const KEYS = {
  rsa: ['RSA-2048', 'RSA-2048'],
  ecdsa: ['ECDSA-P256', 'RSA-2048'],
} as const;
type Keys = keyof typeof KEYS;

function specOf(keys: Keys): string {
  const [algorithm, serviceAccountAlgorithm] = KEYS[keys];
  return `
profiles: [ha]
kubernetesVersion: v1.36.2
controlPlaneEndpoint: api.example.com
pki: {algorithm: ${algorithm}, serviceAccountAlgorithm: ${serviceAccountAlgorithm}}
files: [{path: /etc/motd, content: hello}]
nodes: [{name: cp1, addresses: [10.0.0.11]}, {name: cp2, addresses: [10.0.0.12]}, {name: cp3, addresses: [10.0.0.13]}]`;
}

const bundles = new Map<Keys, NodeFiles>();
beforeAll(async () => {
  for (const keys of Object.keys(KEYS) as Keys[]) {
    const [fileSet] = await realBundles(specOf(keys));
    if (fileSet) bundles.set(keys, fileSet);
  }
});

function bundleOf(keys: Keys): NodeFiles {
  const fileSet = bundles.get(keys);
  if (!fileSet) throw new Error('no bundle');
  return fileSet;
}

const WISH: UserDataSettings = {
  format: 'cloud-config',
  provider: 'aws',
  compress: 'auto',
  secrets: { kind: 'inline' },
  own: [],
};

async function made(keys: Keys, wish: Partial<UserDataSettings>) {
  const cluster = clusterOf(file(specOf(keys)));
  const [node] = cluster.controlPlaneNodes;
  if (!node) throw new Error('no node');
  return userDataFor(cluster, node, bundleOf(keys), { ...WISH, ...wish });
}

async function refused(keys: Keys, wish: Partial<UserDataSettings> = {}): Promise<BootstrapError> {
  const error: unknown = await made(keys, wish).then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  if (!(error instanceof BootstrapError)) throw new Error(`not refused: ${String(error)}`);
  return error;
}

const fetch = { kind: 'fetch', url: 'https://files.example.com/' } as const;

describe('user-data that is too large', () => {
  test('is rejected with the node, the size, the limit and the excess', async () => {
    const { code, message, hint } = await refused('rsa');
    const [, bytes = '', over = ''] =
      /^cp1: (\d+) bytes of user-data, (\d+) more than the limit of AWS EC2: 16384$/.exec(message) ?? [];
    expect(code).toBe('cluster-file');
    expect(Number(bytes) - 16_384).toBe(Number(over));
    expect(hint).toContain('spec.userData.url');
  });

  test('reports if the limit applies to base64, and what else it includes', async () => {
    expect((await refused('rsa', { provider: 'oracle' })).message).toMatch(
      /bytes of user-data in base64, \d+ more than the limit of Oracle Cloud: 31000 \(of 32000 for all metadata, .*\)$/,
    );
  });

  test('is small enough after following the advice', async () => {
    for (const provider of ['aws', 'oracle'] as const) {
      expect((await made('ecdsa', { provider })).upkeep).toBe('included');
      expect((await made('rsa', { provider, secrets: fetch })).upkeep).toBe('included');
    }
  });

  test('gets the advice to download its files only if that fits, and no advice that is already followed', async () => {
    expect((await refused('rsa', { compress: 'none' })).hint).toMatch(/spec.userData.s3.*spec.userData.url/);
    const script = `#!/bin/sh\n# ${randomBytes(14_500).toString('base64')}\n`;
    const own = { file: 'own.sh', type: 'text/x-shellscript', content: script, warnings: [], lines: [] } as const;
    expect((await refused('ecdsa', { own: [own] })).hint).toBe(
      'most effective: a smaller --merge, or a provider with a higher limit',
    );
    expect((await refused('rsa', { own: [own], secrets: fetch })).hint).toBe(
      'most effective: a smaller --merge, or a provider with a higher limit',
    );
  });

  test('is blamed on a merged file that cannot fit by itself', async () => {
    const own = [readOwn('own.sh', Buffer.from(`#!/bin/sh\n# ${randomBytes(40_000).toString('base64')}\n`))];
    expect((await refused('ecdsa', { own })).hint).toContain('a smaller --merge');
  });
});
