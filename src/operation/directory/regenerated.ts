import { type ChangedFile, explainManifests, type ManifestChange } from '../../changes/manifest-reasons.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { RenderedDirectory } from '../cluster-directory.ts';

/** The reasons for the manifests that a rendering changes in `nodes/`. The manifests of a new node need none. */
export function explainRegenerated({ fileSets, placed, nodes }: RenderedDirectory): readonly ManifestChange[] {
  const changes = new Map(nodes.changes.map((change) => [change.path, change]));
  const placedPaths = new Set(placed.flatMap(({ node, files }) => files.map(({ path }) => node + path)));

  const changedIn = ({ node, files }: NodeFiles) =>
    files.flatMap((file): readonly ChangedFile[] => {
      const change = changes.get(node + file.path);
      if (change?.after) {
        const before = change.before ?? change.recorded ?? 'missing';
        // a recorded text has digests instead of the secrets, so the secret flags would seem to change
        const isSecret = change.sensitive || change.recorded !== undefined;
        // a renewal writes only a part of the rendered changes
        return [{ file: { ...file, content: change.after }, before, isSecret }];
      }

      const certificate = node + file.path.replace(/\.key$/, '.crt');
      const isCompared = placedPaths.has(node + file.path) || placedPaths.has(certificate);
      return isCompared ? [] : [{ file, before: 'unknown', isSecret: true }];
    });

  return fileSets.flatMap((fileSet) => {
    const changed = changedIn(fileSet);
    const isNew = changed.length === fileSet.files.length && changed.every(({ before }) => typeof before === 'string');
    return isNew ? [] : explainManifests(fileSet.node, changed);
  });
}
