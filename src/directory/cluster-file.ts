import { chownSync, existsSync, readFileSync, realpathSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { ClusterFileText } from '../config/edit/edit-lists.ts';
import { readTextFile } from '../config/read/read-file.ts';
import { editorSchemaText, SCHEMA_FILE, SCHEMA_LINE } from '../config/schema/editor-schema.ts';
import { type AtomicFile, makeDirectory, writeFileAtomic, writeFilesAtomic } from '../util/atomic-file.ts';
import { BootstrapError } from '../util/errors.ts';
import { withHint } from './load/load-cluster.ts';
import type { Workspace } from './workspace.ts';

/** Reads and writes the text of the cluster file, for commands that edit it. `load/` turns that text into a `Cluster`. */

/** The exact content of the cluster file. */
export interface CurrentFile extends ClusterFileText {
  readonly bytes: Buffer;
}

/** Normalizes the text of the cluster file: no byte-order mark, LF line endings. */
export const asRead = (text: string): string => text.replace(/^\ufeff/, '').replace(/\r\n/g, '\n');

/** @throws BootstrapError like every command that reads the cluster file */
export function readCurrent(workspace: Workspace): CurrentFile {
  const { clusterFile } = workspace;
  const shown = workspace.show(clusterFile);
  // reports the same errors as every command that reads the file
  const text = withHint(workspace, () => readTextFile(clusterFile, shown));
  const bytes = readFileSync(clusterFile);
  const asWritten = bytes.toString('utf8');
  // keep a byte-order mark and CRLF; a file in another encoding is saved as UTF-8
  const isKept = asRead(asWritten) === text;
  return { shown, bytes, text: isKept ? asWritten : text };
}

/**
 * Writes a changed cluster file after the new files that it refers to. The caller must hold the lock of the cluster directory.
 * @throws BootstrapError `locked` if the cluster file was changed, or one of the new files created, since they were read
 */
export async function writeCurrent(
  { clusterFile }: Workspace,
  current: CurrentFile,
  text: string,
  files: readonly AtomicFile[],
): Promise<void> {
  if (!existsSync(clusterFile) || !readFileSync(clusterFile).equals(current.bytes))
    throw concurrentChangeError(current.shown);
  for (const { path, content } of files) {
    if (existsSync(path) && !readFileSync(path).equals(Buffer.from(content))) throw concurrentChangeError(path);
    await makeDirectory(dirname(path), 0o755);
  }

  // write to the target of a symbolic link, so that the link is kept
  const path = realpathSync(clusterFile);
  const { mode, uid, gid } = statSync(path);
  await writeFilesAtomic([...files, { path, content: text, mode: mode & 0o7777 }]);

  // under sudo, keep the user as the owner
  const written = statSync(path);
  if (written.uid !== uid || written.gid !== gid) chownSync(path, uid, gid);
}

function concurrentChangeError(what: string): BootstrapError {
  return new BootstrapError('locked', `${what} was changed by another process in the meantime; nothing was written`, {
    hint: 'run the command again',
  });
}

/** Writes the schema for editors, if this text of the cluster file names it. */
export async function writeEditorSchema({ clusterFile }: Workspace, text: string): Promise<void> {
  if (text.includes(SCHEMA_LINE))
    await writeFileAtomic(join(dirname(clusterFile), SCHEMA_FILE), `${editorSchemaText()}\n`, 0o644);
}
