import { join } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { recordedDigests } from '../../output/files/rendered-index.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { withLf } from '../../util/line-ends.ts';
import { sha256 } from '../../util/sha256.ts';
import { listed } from '../../util/text.ts';

/**
 * Warns of the user's files that had LF line ends in the last render, and have CRLF now, for example because git has
 * converted them. They are installed byte for byte, so the nodes would get CRLF. Call it before `nodes/` is written.
 */
export function warnOfConvertedFiles({ workspace, config }: ClusterDirectory): readonly Diagnostic[] {
  const recorded = recordedDigests(join(workspace.dir, 'nodes'));
  const paths = allNodes(config.cluster).flatMap(({ name, files }) =>
    files
      .filter(({ path, content }) => content.includes('\r\n') && recorded[name + path] === sha256(withLf(content)))
      .map(({ path }) => path),
  );
  if (!paths.length) return [];

  const message = `${listed([...new Set(paths)], 5)} had LF line ends in the last render, and would now be installed with CRLF`;
  return [warning(message, 'if git has converted them, add `* text=auto eol=lf` to .gitattributes, and clone again')];
}
