/** Drafts the cluster file of `init` for callers of the library, which pass its content as an object. */

import { Document } from 'yaml';
import { checkNewClusterFile } from '../../config/read/read-file.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { FILE_HEAD } from '../../config/schema/editor-schema.ts';
import { toJson } from '../../config/tree.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { BootstrapError, errorText, type Origin } from '../../util/errors.ts';
import { isMap, type Json, sameJson } from '../../util/json.ts';
import type { Draft } from './draft.ts';
import { draftFromFile, hasClusterFile } from './from-file.ts';

/**
 * The cluster file with this content. It keeps the order of keys, which is the order of the flags in `extraArgs`.
 * @throws BootstrapError `usage` unless the content is an object that JSON can represent
 */
export function clusterFileText(content: unknown): string {
  let data: Json;
  try {
    data = JSON.parse(JSON.stringify(content) ?? 'null');
  } catch (error) {
    throw new BootstrapError('usage', `the cluster file must contain only plain data: ${errorText(error)}`);
  }
  if (!isMap(data)) throw new BootstrapError('usage', 'the cluster file must be an object');

  // with `compat`, strings such as `yes` and `0600` are quoted for YAML 1.1 too
  const document = new Document(data, { compat: 'yaml-1.1' });
  document.commentBefore = FILE_HEAD.map((line) => ` ${line}`).join('\n');
  return document.toString({ lineWidth: 0 });
}

/** @throws BootstrapError `usage` if the directory has a cluster file with other content */
export function draftFromObject(workspace: Workspace, text: string): Draft {
  const shown = workspace.show(workspace.clusterFile);
  checkNewClusterFile(text, shown);

  const origin: Origin = { kind: 'option', text: 'createCluster' };
  const { documents, diagnostics } = readYaml({ file: shown, text, origin: () => origin });
  const [tree] = documents;
  if (!tree) throw new BootstrapError('cluster-file', 'the new cluster file cannot be read', { diagnostics });

  if (!hasClusterFile(workspace)) {
    const file = { kind: 'generated', text, sourceName: 'the new cluster', tree, sourceErrors: [] } as const;
    return { file, origin: { kind: 'created' }, settings: [], notes: [] };
  }

  const draft = draftFromFile(workspace, {});
  const [existing] = readYaml({ file: shown, text: draft.file.text }).documents;
  if (existing && sameJson(toJson(existing), toJson(tree))) return draft;
  throw new BootstrapError('usage', `${shown} already exists, and has other content`, {
    hint: 'edit that file and call loadCluster, or choose a different directory',
  });
}
