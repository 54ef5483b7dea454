import { isIrreplaceable } from '../../pki/irreplaceable.ts';
import { AGE_SUFFIX, isEncrypted, type PkiStore } from '../../pki/store.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { Secret } from '../../util/secret.ts';
import { listed } from '../../util/text.ts';
import type { Workspace } from '../workspace.ts';

/**
 * Notices the keys that a run creates, and warns that they must be kept: a CI job, for example, would delete them with its
 * checkout.
 * @param mustBeKept whether a file matters to later runs; it is called before the file is written
 * @returns `store`: use it for all writes, so that it sees the new keys. `warnings`: call it afterwards
 */
export function trackNewKeys(store: PkiStore, mustBeKept: (path: string) => boolean) {
  const encrypted = isEncrypted(store.directory);
  const created = new Set<string>();

  const note = (path: string): void => {
    const node = /^nodes\/[^/]+/.exec(path)?.[0];
    if (isIrreplaceable(path)) created.add(encrypted ? path + AGE_SUFFIX : path);
    // encrypted keys are shared through git, and other clones need to know a new node
    else if (encrypted && node) created.add(node);
  };

  const write: PkiStore['write'] = async (files) => {
    for (const { path, content } of files)
      if (content instanceof Secret && mustBeKept(path) && !store.read(path)) note(path);
    await store.write(files);
  };

  const warnings = ({ show }: Pick<Workspace, 'show'>): readonly Diagnostic[] => {
    if (!created.size) return [];
    // the irreplaceable ones first, because the list is shortened
    const paths = [...created].sort((a, b) => Number(a.startsWith('nodes/')) - Number(b.startsWith('nodes/')));
    const files = listed(
      paths.map((path) => show(store.shown(path))),
      5,
    );
    const keep = `${encrypted ? 'commit' : 'back up'} ${show(store.directory)}/`;
    const hint = paths.some((path) => path.startsWith('encryption/'))
      ? 'without the encryption key, the Secrets in etcd and in its snapshots cannot be read'
      : 'other copies of the cluster directory would create different keys';
    // JSON has only the message, so it contains the advice
    return [warning(`new keys were created, and must not be lost: ${files}; ${keep}`, hint)];
  };

  return { store: { ...store, write }, warnings };
}
