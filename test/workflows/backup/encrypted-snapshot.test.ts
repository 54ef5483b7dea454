import { spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createReadStream, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import type { Cluster, EncryptionSettings } from '../../../src/config/cluster.ts';
import { contentsOf } from '../../../src/health/etcd/data/contents.ts';
import { snapshotWrittenWith } from '../../../src/health/etcd/stored-encryption.ts';
import type { Pki } from '../../../src/pki/pki.ts';
import { beginJournal } from '../../../src/pki/rotation/journal.ts';
import { ensureEncryption, keyNameOf, readAlso, retireOthers, writingOf } from '../../../src/pki/secrets/encryption.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { readSnapshotFile } from '../../../src/workflows/backup/check-snapshot.ts';
import { unreadable } from '../../../src/workflows/encryption-status.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';
import { needTool } from '../../support/tools.ts';

const [OLD, NEW] = ['k8s:enc:secretbox:v1:3f2a91bc:', 'k8s:enc:kms:v2:vault:'];

interface Etcd {
  /** Commands of etcdctl's txn, such as `put KEY VALUE`. */
  write(lines: readonly string[]): void;
  /** Removes all old revisions. */
  compact(): void;
  /** @returns the path of the file */
  snapshot(): string;
}

/** Runs a real etcd during the test. */
async function withEtcd(work: (etcd: Etcd) => Promise<void>): Promise<void> {
  const dir = temporaryDirectory();
  const [client, peer] = ['unix://client:0', 'unix://peer:0'];
  const urls = [`--listen-client-urls=${client}`, `--advertise-client-urls=${client}`, `--listen-peer-urls=${peer}`];
  const member = [`--initial-advertise-peer-urls=${peer}`, `--initial-cluster=default=${peer}`];
  const etcd = spawn('etcd', ['--data-dir=data', ...urls, ...member], { cwd: dir, stdio: 'ignore' });
  const ctl = (args: readonly string[], input?: string) =>
    spawnSync('etcdctl', [`--endpoints=${client}`, ...args], { cwd: dir, encoding: 'utf8', input });
  const done = (args: readonly string[], input?: string): string => {
    const { status, stdout, stderr } = ctl(args, input);
    expect(status, stderr).toBe(0);
    return stdout;
  };
  let taken = 0;
  try {
    for (let i = 0; i < 200 && ctl(['get', 'x']).status !== 0; i++) await delay(100);
    await work({
      write(lines) {
        // the maximum number of operations in one transaction
        for (let i = 0; i < lines.length; i += 100) done(['txn'], `\n${lines.slice(i, i + 100).join('\n')}\n\n\n`);
      },
      compact() {
        const [, revision = ''] = /"Revision" : (\d+)/.exec(done(['get', 'x', '-w', 'fields'])) ?? [];
        done(['compact', revision, '--physical']);
      },
      snapshot() {
        const file = join(dir, `${++taken}.db`);
        done(['snapshot', 'save', file]);
        return file;
      },
    });
  } finally {
    etcd.kill('SIGKILL');
    await once(etcd, 'exit');
  }
}

const put = (key: string, value: string) => `put /registry/${key} "${value}"`;

describe.runIf(needTool('etcd') && needTool('etcdctl'))('a snapshot', () => {
  test('shows which provider has encrypted its objects, without those that were overwritten or deleted since', () =>
    withEtcd(async (etcd) => {
      const written = async (file = etcd.snapshot()) => {
        // the old text is still in the file
        expect(readFileSync(file, 'latin1').split(OLD).length).toBeGreaterThan(20);
        const known = ['secrets', 'ingresses.networking.k8s.io'];
        const found = snapshotWrittenWith(await contentsOf({ read: () => createReadStream(file) }), '/registry', known);
        return Object.fromEntries([...found].map(([provider, resources]) => [provider, [...resources].sort()]));
      };
      const names = Array.from({ length: 600 }, (_, i) => `secrets/default/s${i}`);
      const large = 'x'.repeat(20_000);
      etcd.write(names.map((name) => put(name, `${OLD}${'x'.repeat(300)}`)));
      expect(await written()).toEqual({ 'secretbox:3f2a91bc': ['secrets'] });

      // delete half of them, and encrypt the others with a different key
      etcd.write(names.slice(300).map((name) => `del /registry/${name}`));
      etcd.write(names.slice(0, 300).map((name) => put(name, `${NEW}${'y'.repeat(300)}`)));
      etcd.write([put('configmaps/default/notes', `keys begin with ${OLD}`), put('pods/default/p', large)]);
      expect(await written()).toEqual({ 'kms:vault': ['secrets'] });

      // deleted keys are removed from the index, but their free pages still contain the data
      etcd.compact();
      etcd.write([put('ingress/default/i', `${NEW}${large}`), put('example.com/widgets/default/w', `${OLD}1`)]);
      expect(await written()).toEqual({
        'kms:vault': ['ingresses.networking.k8s.io', 'secrets'],
        'secretbox:3f2a91bc': ['widgets.example.com'],
      });
    }));

  test('can be decrypted by new machines, even if spec.encryption has changed without a rotation', () =>
    withEtcd(async (etcd) => {
      const store = openPlainStore(temporaryDirectory());
      const secretbox: EncryptionSettings = { provider: 'secretbox', resources: ['secrets'], kms: undefined };
      const { provider } = await writingOf(secretbox, store, randomBytes);
      const [, name] = provider.split(':');
      etcd.write(
        [0, 1, 2, 3].map((i) => put(`secrets/default/s${i}`, `k8s:enc:secretbox:v1:${name}:${'x'.repeat(500)}`)),
      );
      const file = etcd.snapshot();
      const cluster = { common: { apiServer: { extraArgs: [] } }, controlPlaneNodes: [] } as unknown as Cluster;
      const snapshot = await readSnapshotFile(file, file, async () => []);
      const kms = { name: 'vault', endpoint: 'unix:///run/kms/vault.sock' };
      for (const wanted of [
        [],
        [{ ...secretbox, provider: 'aescbc' }],
        [{ ...secretbox, provider: 'kms', kms }],
      ] as const) {
        const lists = async () => (await ensureEncryption(wanted, undefined, store, randomBytes)).providers;
        const rendered = { fileSets: [], identities: {} as Pki };
        const unread = await unreadable(cluster, rendered, snapshot, [await lists()]);
        expect(unread).toEqual([{ provider, resources: ['secrets'] }]);
        const forget = await readAlso(store, unread);
        expect((await lists()).get('secrets')).toContain(provider);
        expect(await unreadable(cluster, rendered, snapshot, [await lists()])).toEqual([]);
        await forget();
      }
    }));

  test('contains API groups with their names at that time, and no names that are unknown to API servers', () =>
    withEtcd(async (etcd) => {
      const store = openPlainStore(temporaryDirectory());
      const resources = ['deployments.apps', 'secrets'];
      const settings: EncryptionSettings = { provider: 'secretbox', resources, kms: undefined };
      const from = await writingOf(settings, store, randomBytes);
      etcd.write([
        put('deployments/default/web', `k8s:enc:secretbox:v1:${keyNameOf(from.provider)}:${'x'.repeat(2000)}`),
      ]);
      const file = etcd.snapshot();
      const snapshot = await readSnapshotFile(file, file, async () => []);
      const cluster = { common: { apiServer: { extraArgs: [] } }, controlPlaneNodes: [] } as unknown as Cluster;
      const unread = async () => {
        const encryption = await ensureEncryption([], beginJournal(['encryption'], new Date(), {}), store, randomBytes);
        const rendered = { fileSets: [], identities: { encryption } as unknown as Pki };
        return unreadable(cluster, rendered, snapshot, [encryption.providers]);
      };
      await expect(unread()).rejects.toThrow(
        'the snapshot contains encrypted deployments, and their API group is unknown',
      );
      await retireOthers(store, beginJournal(['encryption'], new Date(), { from }));
      expect(await unread()).toEqual([{ provider: from.provider, resources: ['deployments.apps'] }]);
    }));
});
