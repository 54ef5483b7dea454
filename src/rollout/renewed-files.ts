import { isDeepStrictEqual } from 'node:util';
import { ETCD_MANIFEST, factsRequest, type ManagedNode } from '../health/connect/managed-node.ts';
import { readManifest } from '../kubernetes/api/manifest.ts';
import type { NodeFacts } from '../machines/node-facts.ts';
import { revisionFiles } from '../machines/revisions.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../node-files/node-files.ts';
import { keepingFirstFlags } from '../render/etcd/initial-cluster.ts';
import {
  ENDPOINTS_FILE,
  ETCD_PART,
  ETCD_PKI,
  HAPROXY_DIR,
  KUBELET_KUBECONFIG,
  PKI,
  PKI_PARTS,
  POD_SERVER_CA,
} from '../render/layout.ts';
import { inputsDigest, stampPod, unstampedPod } from '../render/manifests/stamp.ts';
import { ADMIN_KUBECONFIG } from '../render/node-files.ts';
import { isWithin } from '../render/view/common.ts';
import { BootstrapError } from '../util/errors.ts';
import { type JsonMap, sameJson } from '../util/json.ts';
import { sha256 } from '../util/sha256.ts';
import { emitYaml } from '../util/yaml-emit.ts';
import { otherNode } from './changes/node.ts';
import { RUNNING_PATHS, runningWith } from './changes/running.ts';
import { stateOf } from './plan/file-changes.ts';
import { unconfirmedIn } from './plan/has-changes.ts';
import type { FileChange } from './plan/types.ts';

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
    const { path, effect } = file;
    if (content) return { path, effect, mode, owner, content, sensitive: file.sensitive };
    // only the node has the content
    return { path, effect, mode, owner, content: Buffer.alloc(0), sha256: digest, sensitive: true };
  });
  const current = makeNodeFiles(node.name, revision.directories, actualFiles);

  const other = otherNode(runningWith(current), runningWith(fileSet));
  if (other)
    throw new BootstrapError('refused', `the machine of ${other.to} is the node ${other.from}`, {
      hint: `correct the addresses or the ssh settings of ${other.to} in the cluster file`,
    });
  return current;
}

/**
 * A file set with the certificates and keys of another one. Each manifest contains a digest of its "inputs", the files that its pod
 * reads only at startup. That digest is updated if an input is renewed, so that the pod restarts.
 * @param own files of the user, which are kept
 */
export function withCertificates(
  current: NodeFiles,
  desired: NodeFiles,
  own: ReadonlySet<string> = new Set(),
): NodeFiles {
  const renewed = current.files.flatMap((file) => {
    const { path, mode, owner } = file;
    if (!isOfPki(path) || own.has(path)) return [];
    const next = fileAt(desired, path) ?? fileAt(desired, originalOf(path));
    if (!next || stateOf(next).sha256 === stateOf(file).sha256) return [];
    return [{ ...next, path, mode, owner }];
  });
  const files = current.files.map((file) => renewed.find(({ path }) => path === file.path) ?? file);

  const withUpdatedManifests = files.map((file) => {
    const inputs = renewed.filter((each) => isReadAtStart(each, file));
    if (!inputs.length) return file;
    const digest = desiredInputsDigest(file, files, desired) ?? digestOf(inputs);
    return asDesired(file, files, desired) ?? withInputsDigest(file, digest);
  });
  return makeNodeFiles(current.node, current.directories, withUpdatedManifests);
}

/** Certificates, keys and admin.conf, and the endpoints, which are the reason for some names in the certificates. */
export function isOfPki(path: string): boolean {
  const isInPkiDirectory = [PKI, ETCD_PART, HAPROXY_DIR, POD_SERVER_CA].some((dir) => isWithin(path, dir));
  return path === ADMIN_KUBECONFIG || path === ENDPOINTS_FILE || (isInPkiDirectory && /\.(crt|key|pub)$/.test(path));
}

/** Whether a renewal may make this change. A manifest also changes if its pod must restart for a new certificate. */
export function isRenewal({ kind, path, effect, rewritten, diff }: FileChange): boolean {
  if (kind === 'remove') return false;

  const onlyRestartsPod = effect.kind === 'manifest' && diff === '';
  return !rewritten || isOfPki(path) || onlyRestartsPod;
}

/** With spec.leastPrivilege, each component has its own copies of PKI files. Returns the path of the original in `PKI`. */
export function originalOf(path: string): string {
  return isWithin(path, ETCD_PART)
    ? path.replace(ETCD_PART, ETCD_PKI)
    : path.replace(new RegExp(`^${PKI_PARTS}/[^/]+`), PKI);
}

const isReadAtStart = ({ effect }: NodeFile, manifest: NodeFile): boolean =>
  effect.kind === 'pods' && manifest.effect.kind === 'manifest' && effect.pods.includes(manifest.effect.pod);

/**
 * The desired manifest, if only its digests differ and the files that its pod reads at startup are the desired ones. Then `apply` need
 * not restart the pod again.
 * @param files all files of the node
 * @param normalize removes other parts of a pod that may differ
 */
export function asDesired(
  manifest: NodeFile,
  files: readonly NodeFile[],
  desired: NodeFiles,
  normalize = (pod: JsonMap) => pod,
): NodeFile | undefined {
  const next = fileAt(desired, manifest.path);
  if (!next) return undefined;

  const pod = readManifest(manifest.content);
  const nextPod = readManifest(next.content);
  if (!pod || !nextPod) return undefined;
  if (!sameJson(normalize(withoutDigests(pod)), normalize(withoutDigests(nextPod)))) return undefined;

  const hasDesiredInputs = desiredInputsDigest(manifest, files, desired) !== undefined;
  return hasDesiredInputs ? { ...manifest, content: next.content } : undefined;
}

/** The digest of the files that the desired pod reads at startup; undefined unless the node has exactly these files. */
function desiredInputsDigest(manifest: NodeFile, files: readonly NodeFile[], desired: NodeFiles): string | undefined {
  const inputs = desired.files.filter((file) => isReadAtStart(file, manifest));
  const isThere = (input: NodeFile) =>
    files.some((file) => file.path === input.path && stateOf(file).sha256 === stateOf(input).sha256);
  return inputs.every(isThere) ? digestOf(inputs) : undefined;
}

const digestOf = (inputs: readonly NodeFile[]): string => inputsDigest(new Set(inputs.map(({ path }) => path)), inputs);

function withInputsDigest(manifest: NodeFile, digest: string): NodeFile {
  const pod = readManifest(manifest.content);
  if (!pod) return manifest;

  const stamped = stampPod(unstampedPod(pod), digest);
  return { ...manifest, content: Buffer.from(emitYaml(stamped)) };
}

/** The pod without the digest of its manifest and with an empty digest of its inputs, for comparing its settings. */
export const withoutDigests = (pod: JsonMap): JsonMap => unstampedPod(stampPod(pod, ''));

/** Whether `apply` would change nothing on a node with these files. */
export function hasSameFiles(found: NodeFiles, desired: NodeFiles): boolean {
  const { files } = keepingFirstFlags(desired, fileAt(found, ETCD_MANIFEST)?.content);
  return isDeepStrictEqual(files.map(fileState), found.files.map(fileState));
}

export const fileAt = ({ files }: NodeFiles, wanted: string) => files.find(({ path }) => path === wanted);

const fileState = (file: NodeFile) => ({ path: file.path, ...stateOf(file) });
