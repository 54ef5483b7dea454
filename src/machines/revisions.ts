/** Reads the revisions that a node has stored. A revision is a set of files that was installed there, and is kept for rollbacks. */

import { type FileEffect, makeNodeFiles, type NodeFile, type NodeFiles } from '../node-files/node-files.ts';
import { type IndexEntry, readDirectoryLine, readIndex } from '../node-files/revision-index.ts';
import { KUBELET_CONFIG } from '../render/layout.ts';
import { podOfFile } from '../render/static-pods/static-pod.ts';
import type { NodeAgent } from './agent.ts';

/** The directory of revisions on a node (templates/node/node.sh). */
export const REVISIONS = '/var/lib/bootstrap/revisions';

/**
 * Reads a revision from a node as a file set. Contents that only root may read stay on the node, because they can be compared by their
 * SHA-256. Plans and health checks need the manifests and the kubelet's configuration.
 * @returns undefined if the node has no such revision
 */
export async function revisionFiles(agent: NodeAgent, revision: number): Promise<NodeFiles | undefined> {
  const base = `${REVISIONS}/${revision}`;
  const index = (await agent.read([`${base}/index`])).get(`${base}/index`);
  if (!index) return undefined;

  const lines = index.toString().split('\n');
  const entries = readIndex(lines);
  const directories = lines.flatMap((line) => readDirectoryLine(line) ?? []);

  const storedPath = ({ path }: IndexEntry) => `${base}/files${path}`;
  const needed = entries.filter((entry) => mayLeaveNode(entry) || entry.path === KUBELET_CONFIG);
  const contents = await agent.read(needed.map(storedPath));

  const files = entries.map((entry) => fileOf(entry, contents.get(storedPath(entry))));
  return makeNodeFiles(agent.node, directories, files);
}

function fileOf(entry: IndexEntry, content: Buffer | undefined): NodeFile {
  const { path, sha256, mode, owner, secrets } = entry;
  const common = { path, mode, owner, effect: effectOf(entry), ...(secrets && { secrets }) };

  // the kubelet's configuration contains a secret only if it sets staticPodURLHeader
  const isPlainConfig = path === KUBELET_CONFIG && !content?.includes('staticPodURLHeader');
  if (content && (mayLeaveNode(entry) || isPlainConfig)) return { ...common, content, sensitive: false };
  // A sensitive file is represented by its SHA-256. Its content is empty if it was not read.
  return { ...common, content: content ?? Buffer.alloc(0), sha256, sensitive: true };
}

/** Whether the content may leave the node: it is readable by other users, or a manifest, which health checks need. */
const mayLeaveNode = ({ mode, effect }: IndexEntry): boolean => effect === 'manifest' || (mode & 0o004) !== 0;

function effectOf({ effect, path }: IndexEntry): FileEffect {
  switch (effect) {
    case 'manifest':
      return { kind: 'manifest', pod: podOfFile(path) };
    case 'pods':
      return { kind: 'pods', pods: [] };
    case 'pods+kubelet':
      return { kind: 'pods', pods: [], kubelet: true };
    case 'runtime':
    case 'kubelet':
    case 'kubelet-unit':
      return { kind: effect };
    default:
      return { kind: 'none' };
  }
}

/** One line for each step of activating a revision (templates/node/node.sh). */
const JOURNAL = '/var/lib/bootstrap/transaction/changes';

/** '' if no revision is being activated. */
export const transactionJournal = async (agent: Pick<NodeAgent, 'read'>): Promise<string> =>
  (await agent.read([JOURNAL])).get(JOURNAL)?.toString() ?? '';
