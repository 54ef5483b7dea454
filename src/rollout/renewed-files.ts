import { isDeepStrictEqual } from 'node:util';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../health/connect/managed-node.ts';
import type { NodeFacts } from '../machines/node-facts.ts';
import { revisionFiles } from '../machines/revisions.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles, stateOf } from '../node-files/node-files.ts';
import { keepingFirstFlags } from '../render/etcd/initial-cluster.ts';
import { KUBELET_KUBECONFIG } from '../render/layout.ts';
import { otherNode } from '../rules/node.ts';
import { fileAt, isOfPki, withCertificates } from '../rules/renewal.ts';
import { RUNNING_PATHS, runningWith } from '../rules/running.ts';
import { BootstrapError } from '../util/errors.ts';
import { sha256 } from '../util/sha256.ts';
import { unconfirmedIn } from './plan/has-changes.ts';
import type { FileChange } from './plan/types.ts';

/**
 * Reads the files that a node has now, for commands that replace only its certificates and keys, and must keep all
 * other settings.
 */

/**
 * The current files of a node, with the certificates and keys of its desired file set. All other files are kept, whichever release or
 * cluster file they are from, and so are manual changes.
 * @returns undefined if nothing was ever applied to the node
 * @throws BootstrapError `refused` if the machine is a different node
 */
export async function renewedFiles(node: ManagedNode): Promise<NodeFiles | undefined> {
  const current = await currentFiles(node);
  return current && withCertificates(current, node.fileSet, userPaths(node));
}

/** The files from `spec.files`. */
export const userPaths = ({ node }: Pick<ManagedNode, 'node'>): ReadonlySet<string> =>
  new Set(node.files.map(({ path }) => path));

/**
 * The files of a node's current revision, with manual changes.
 * @returns undefined if nothing was ever applied to the node
 * @throws BootstrapError `refused` if the machine is a different node
 */
export async function currentFiles(node: ManagedNode): Promise<NodeFiles | undefined> {
  const facts = await node.agent.facts(factsRequest(node));
  if (facts.current === undefined) return undefined;

  const revision = await revisionFiles(node.agent, facts.current);
  return revision && readFilesOf(node, facts, revision);
}

/**
 * Like `currentFiles`, for a node without revisions, to which the user has copied its files.
 * @returns undefined if it has none
 */
export async function deliveredFiles(node: ManagedNode): Promise<NodeFiles | undefined> {
  const facts = await node.agent.facts(factsRequest(node));
  if (facts.files.get(KUBELET_KUBECONFIG)?.type !== 'file') return undefined;

  // missing certificates and keys are left out: a rotation phase that adds them also changes the flags that refer to them
  const files = node.fileSet.files.filter(({ path }) => !isOfPki(path) || facts.files.get(path)?.type === 'file');
  return readFilesOf(node, facts, { ...node.fileSet, files });
}

/** @param revision the files to read; missing ones keep this content */
async function readFilesOf(node: ManagedNode, facts: NodeFacts, revision: NodeFiles): Promise<NodeFiles> {
  const { agent, fileSet } = node;
  const { files: fileFacts } = facts;
  // during a transaction the node has files of two revisions, so the files on its disk are ignored then
  const isSettled = !unconfirmedIn(facts);
  const readable = revision.files.filter(({ sensitive }) => !sensitive).map(({ path }) => path);
  const contents = await agent.read([...new Set([...RUNNING_PATHS, ...readable])]);

  const actualFiles = revision.files.map((file): NodeFile => {
    const onNode = fileFacts.get(file.path);
    const { mode, owner, sha256: digest } = isSettled && onNode?.type === 'file' ? onNode : stateOf(file);
    const content = [file.content, contents.get(file.path)].find((each) => each && sha256(each) === digest);
    const common = {
      path: file.path,
      effect: file.effect,
      mode,
      owner,
      ...(file.secrets && { secrets: file.secrets }),
    };
    if (content) return { ...common, content, sensitive: file.sensitive };
    // the file differs from the revision and was not read, so only its digest is known here
    return { ...common, content: Buffer.alloc(0), sha256: digest, sensitive: true };
  });
  const current = makeNodeFiles(node.name, revision.directories, actualFiles);

  const other = otherNode(runningWith(current), runningWith(fileSet));
  if (other)
    throw new BootstrapError('refused', `the machine of ${other.to} is the node ${other.from}`, {
      hint: `correct the addresses or the ssh settings of ${other.to} in the cluster file`,
    });
  return current;
}

/** Whether this change can be part of a certificate renewal. A manifest also changes if its pod must restart for a new certificate. */
export function isRenewal({ kind, path, effect, rewritten, diff }: FileChange): boolean {
  if (kind === 'remove') return false;

  // diffs hide the digests in a manifest, so an empty diff means that only those have changed
  const onlyRestartsPod = effect.kind === 'manifest' && diff === '';
  return !rewritten || isOfPki(path) || onlyRestartsPod;
}

/** Whether `apply` would change nothing on a node with these files. */
export function hasSameFiles(found: NodeFiles, desired: NodeFiles): boolean {
  const { files } = keepingFirstFlags(desired, fileAt(found, ETCD_MANIFEST)?.content);
  return isDeepStrictEqual(files.map(fileState), found.files.map(fileState));
}

const fileState = (file: NodeFile) => ({ path: file.path, ...stateOf(file) });
