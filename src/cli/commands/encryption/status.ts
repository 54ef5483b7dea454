import { readJournal } from '../../../pki/rotation/overlay.ts';
import { IDENTITY } from '../../../pki/secrets/encryption.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { suggest } from '../../../util/advice.ts';
import { EXIT_STATUS } from '../../../util/errors.ts';
import { encryptsItself, type ObjectsByProvider, storedIn } from '../../../workflows/encryption-status.ts';
import type { CommonOptions } from '../../command-parts.ts';
import { table } from '../../output/format.ts';
import { rotationText } from '../../output/rotation-text.ts';
import { onEtcd } from '../etcd/connect.ts';

/** `encryption status`: counts the stored objects by their key. Returns 2 if some must be rewritten, or during a rotation. */
export function encryptionStatus(options: CommonOptions): Promise<number> {
  return onEtcd(
    options,
    'encryption status',
    { isChange: false },
    async (run, { connections, rendered }, { io, workspace, cluster }) => {
      const providerLists = rendered.identities.encryption?.providers ?? new Map();
      const found = await run.step('reading stored objects from etcd', () =>
        storedIn(connections, cluster, providerLists, run.signal),
      );

      // `isPresent`: the objects are stored with the provider that new objects get. That is unknown (null) with a custom configuration.
      const hasCustomConfig = encryptsItself(rendered);
      const rows = found.map((each) => ({ ...each, isPresent: hasCustomConfig ? null : each.isPresent }));
      const journal = readJournal(openPlainStore(workspace.dir));
      const rotation = journal?.encryption ? journal : undefined;
      const stored = rows.map((each) => ({ ...each, objects: each.objects.length }));
      io.result({ stored, rotation: rotation?.records.at(-1)?.phase }, () =>
        table(['RESOURCE', 'OBJECTS', 'STORED WITH', ''], rows.map(row)),
      );

      const needsRewrite = rows.some(({ isPresent }) => isPresent === false);
      if (rotation) io.note(rotationText(rotation, io));
      else if (needsRewrite) io.note(`${suggest('bootstrap encryption rotate --apply')} rewrites them`);
      return needsRewrite || rotation ? EXIT_STATUS.difference : 0;
    },
  );
}

type Row = Omit<ObjectsByProvider, 'isPresent'> & { readonly isPresent: boolean | null };

function row({ resource, objects, provider, isPresent }: Row): readonly string[] {
  const how = provider === IDENTITY ? 'not encrypted' : provider.replace(':', ', key ');
  return [resource, String(objects.length), how, isPresent === false ? 'does not match the cluster file' : ''];
}
