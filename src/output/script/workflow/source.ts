import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Workspace } from '../../../directory/workspace.ts';
import { makeNodeFiles, type NodeFiles } from '../../../node-files/node-files.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { sha256 } from '../../../util/sha256.ts';
import { DELIVERY, renderedFile } from '../../files/nodes-directory.ts';
import { recordedDigests } from '../../files/rendered-index.ts';
import { CONTROL_PLANE_LIST } from '../files.ts';

/** Reads the rendered files that a delivery script copies to the nodes, and their lists in `.delivery/`. */

/** The files that a script delivers: those of `nodes/` or `render --out`, or with encrypted keys, in memory. */
export interface DeliverySource {
  /** For messages: `nodes/`. */
  readonly shown: string;
  /** The command that updates them. */
  readonly renderCommand: string;
  /** They are from `render --out`, so commands that update `nodes/` do not update them. */
  readonly isCopy: boolean;
  /** @param folder the name of a node, or `DELIVERY` */
  read(folder: string, path: string): Buffer | undefined;
  /** Whether this file has the content that it was rendered with. */
  isAsRendered(node: string, path: string): boolean;
}

/** Whether a directory has all files of its nodes. With encrypted keys, `nodes/` has not. */
export const isComplete = (root: string): boolean => existsSync(join(root, DELIVERY, CONTROL_PLANE_LIST));

export function sourceOnDisk(workspace: Workspace, root = join(workspace.dir, 'nodes')): DeliverySource {
  const digests = recordedDigests(root);
  const shown = workspace.show(root);
  const isCopy = root !== join(workspace.dir, 'nodes');
  return {
    shown: `${shown}/`,
    renderCommand: isCopy ? `bootstrap render --out ${shellQuoted(shown)}` : 'bootstrap render',
    isCopy,
    read: (folder, path) => renderedFile(root, folder, path),
    isAsRendered(node, path) {
      const content = renderedFile(root, node, path);
      const recorded = digests[node + path];
      // an archive of the directory may lack the hidden index
      return content !== undefined && (recorded === undefined || recorded === sha256(content));
    },
  };
}

/** @param files see `readCompleteFiles` */
export const sourceInMemory = (files: ReadonlyMap<string, Buffer>): DeliverySource => ({
  shown: 'nodes/',
  renderCommand: 'bootstrap render',
  isCopy: false,
  read: (folder, path) => files.get(join(folder, path)),
  isAsRendered: () => true,
});

/** @throws BootstrapError `usage` if `.delivery/` lacks the file */
function readText(source: DeliverySource, name: string): string {
  const content = source.read(DELIVERY, name);
  if (content) return String(content);
  throw new BootstrapError('usage', `${source.shown}${DELIVERY}/${name} does not exist`, {
    hint: `check the names of the nodes, and run ${suggest(source.renderCommand)}`,
  });
}

export const readList = (source: DeliverySource, name: string): readonly string[] =>
  readText(source, name).split(/\s+/).filter(Boolean);

/** The files of a node. One that is missing has no content; `rejectStaleFiles` reports it. */
export function readFileSet(source: DeliverySource, node: string): NodeFiles {
  const { directories, files }: NodeFiles = JSON.parse(readText(source, `${node}.json`));
  const withContents = files.map((file) => ({ ...file, content: source.read(node, file.path) ?? Buffer.alloc(0) }));
  return makeNodeFiles(node, directories, withContents);
}
