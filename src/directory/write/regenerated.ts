import { readManifest } from '../../kubernetes/api/manifest.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import type { DirectoryChange } from '../../output/files/nodes-directory.ts';
import { MANIFEST_DIGEST } from '../../render/manifests/stamp.ts';
import { type ChangedFile, explainManifests, type ManifestChange } from '../../rules/manifest-reasons.ts';
import { textAt } from '../../util/json.ts';
import type { RenderedDirectory } from '../cluster-directory.ts';

/** The reasons for the manifests that a rendering changes in `nodes/`. The manifests of a new node need none. */
export function explainRegenerated({ fileSets, placed, nodes }: RenderedDirectory): readonly ManifestChange[] {
  const changes = new Map(nodes.changes.map((change) => [change.path, change]));
  const placedPaths = new Set(placed.flatMap(({ node, files }) => files.map(({ path }) => node + path)));

  const changedIn = ({ node, files }: NodeFiles) =>
    files.flatMap((file): readonly ChangedFile[] => {
      const change = changes.get(node + file.path);
      // a renewal writes only a part of the rendered changes
      if (change?.after)
        return [{ file: { ...file, content: change.after }, before: previousOf(change), isSecret: change.sensitive }];

      // With encrypted keys, `nodes/` lacks the secret files, so it is unknown whether they have changed. A key is the exception
      // if its certificate is there, because that shows the change.
      const certificate = node + file.path.replace(/\.key$/, '.crt');
      const isCompared = placedPaths.has(node + file.path) || placedPaths.has(certificate);
      return isCompared ? [] : [{ file, before: 'unknown', isSecret: true }];
    });

  return fileSets.flatMap((fileSet) => {
    const changed = changedIn(fileSet);
    // a node is new if none of its files has a previous content; `before` is then a word such as 'missing'
    const isNew = changed.length === fileSet.files.length && changed.every(({ before }) => typeof before === 'string');
    return isNew ? [] : explainManifests(fileSet.node, changed);
  });
}

/**
 * The previous content of a file. If that is not available: `missing` for a new file; `unread` if it has certainly changed; and
 * `unknown` if it may have.
 */
function previousOf({ before, after, recorded }: DirectoryChange): ChangedFile['before'] {
  if (before || !recorded) return before ?? 'missing';

  // a clone has only a text without the secrets, so only the digest of a manifest shows a change
  const digestIn = (content: Buffer | undefined) =>
    textAt(readManifest(content ?? ''), 'metadata', 'annotations', MANIFEST_DIGEST);
  return digestIn(recorded) === digestIn(after) ? 'unknown' : 'unread';
}
