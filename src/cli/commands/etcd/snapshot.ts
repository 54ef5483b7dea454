import { rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { BootstrapError } from '../../../util/errors.ts';
import { noteFile, saveSnapshot, snapshotFile, snapshotText } from '../../../workflows/backup/snapshot.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { ETCD_SNAPSHOT_OPTIONS } from '../../definitions/etcd.ts';
import { processIo } from '../../io.ts';
import { workspaceFor } from '../../workspace.ts';
import { onEtcd } from './connect.ts';

/** `etcd snapshot`: saves a snapshot to a file, or with `--out -` to stdout. */
export async function etcdSnapshot(options: OptionsOf<typeof ETCD_SNAPSHOT_OPTIONS>): Promise<number> {
  const { out } = options;
  const isPiped = out === '-';
  const io = processIo(options);
  const { dir, show } = workspaceFor(options);
  if (isPiped && (process.stdout.isTTY || io.isData)) {
    const why = io.isData ? 'stdout is already used for the snapshot' : 'stdout is a terminal';
    throw new BootstrapError('usage', `--out -: ${why}`, { hint: 'use a file, or a pipe: `… --out - | restic …`' });
  }

  const { file, note, hasEncryptionKeys } = await onEtcd(
    options,
    'etcd snapshot',
    { isChange: false, fallsBackToApi: true },
    async (run, etcd, { config }) => {
      const to = out === undefined || isPiped ? snapshotFile(etcd) : resolve(out);
      const saved = await run.step('taking a snapshot of etcd', () => saveSnapshot(run, etcd, to));
      return { file: to, note: saved, hasEncryptionKeys: config.cluster.encryption.length > 0 };
    },
  );

  if (hasEncryptionKeys) io.note(`back up ${show(join(dir, 'pki'))}/ with it: only its keys can decrypt the Secrets`);
  if (isPiped) {
    // write only complete and verified snapshots to stdout
    await io.copy(file).finally(() => rmSync(file, { force: true }));
    io.note(`${snapshotText(note)}; its details are in ${show(noteFile(file))}`);
    return 0;
  }
  io.result({ file, ...note }, () => `${show(file)}: ${snapshotText(note)}`);
  return 0;
}
