import { readManifest } from '../kubernetes/api/manifest.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles, stateOf } from '../node-files/node-files.ts';
import { originalOf } from '../render/credentials/pki-parts.ts';
import { ENDPOINTS_FILE, ETCD_PART, HAPROXY_DIR, PKI, POD_SERVER_CA } from '../render/layout.ts';
import { inputsDigest, stampPod, unstampedPod } from '../render/manifests/stamp.ts';
import { ADMIN_KUBECONFIG } from '../render/node-files.ts';
import { isWithin } from '../render/view/common.ts';
import { type JsonMap, sameJson } from '../util/json.ts';
import { emitYaml } from '../util/yaml-emit.ts';

/**
 * Replaces the certificates and keys in the files of a node, and keeps all other settings. Renewals and rotations use
 * it.
 */

/**
 * A file set with the certificates and keys of another one. Each manifest contains a digest of its "inputs", the files that its pod
 * reads only at startup. That digest is updated if an input is renewed, so that the pod restarts.
 * @param userPaths files of the user, which are kept
 */
export function withCertificates(
  current: NodeFiles,
  desired: NodeFiles,
  userPaths: ReadonlySet<string> = new Set(),
): NodeFiles {
  const renewed = current.files.flatMap((file) => {
    const { path, mode, owner } = file;
    if (!isOfPki(path) || userPaths.has(path)) return [];
    // with `spec.leastPrivilege`, the file can be a copy for one component, which the desired files may have only as its
    // original
    const next = fileAt(desired, path) ?? fileAt(desired, originalOf(path));
    if (!next || stateOf(next).sha256 === stateOf(file).sha256) return [];
    return [{ ...next, path, mode, owner }];
  });
  const files = current.files.map((file) => renewed.find(({ path }) => path === file.path) ?? file);

  const withUpdatedManifests = files.map((file) => {
    const inputs = renewed.filter((each) => isReadAtStart(each, file));
    if (!inputs.length) return file;
    // if the node has other inputs than the desired ones, a digest of the renewed files is enough to restart the pod
    const digest = desiredInputsDigest(file, files, desired) ?? digestOf(inputs);
    return asDesired(file, files, desired) ?? withInputsDigest(file, digest);
  });
  return makeNodeFiles(current.node, current.directories, withUpdatedManifests);
}

/** Whether a renewal replaces this file: a certificate, a key, admin.conf, or the record of the endpoints that the certificates name. */
export function isOfPki(path: string): boolean {
  const isInPkiDirectory = [PKI, ETCD_PART, HAPROXY_DIR, POD_SERVER_CA].some((dir) => isWithin(path, dir));
  return path === ADMIN_KUBECONFIG || path === ENDPOINTS_FILE || (isInPkiDirectory && /\.(crt|key|pub)$/.test(path));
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
  const isInstalled = (input: NodeFile) =>
    files.some((file) => file.path === input.path && stateOf(file).sha256 === stateOf(input).sha256);
  return inputs.every(isInstalled) ? digestOf(inputs) : undefined;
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

export const fileAt = ({ files }: NodeFiles, filePath: string) => files.find(({ path }) => path === filePath);
