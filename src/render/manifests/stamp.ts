import { createHash } from 'node:crypto';
import { below, isList, isMap, type Json, type JsonMap, mapOf, textAt, withEntries } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { isWithin } from '../view/common.ts';

/**
 * The kubelet restarts a static pod only if its manifest changes. So a pod is "stamped" with annotations that contain digests, including
 * one of the files that it reads at startup.
 */

/** Digest of the files that the pod's process reads only at startup. */
export const INPUTS_DIGEST = 'bootstrap/inputs-digest';
/** Digest of the manifest, which identifies its pod. */
export const MANIFEST_DIGEST = 'bootstrap/manifest-digest';

interface Content {
  readonly path: string;
  readonly content: Buffer;
}

/**
 * SHA-256 (hex) of the paths and contents of the files that a process reads at startup.
 * @param starts the paths of those files, or of directories that contain them
 */
export function inputsDigest(starts: ReadonlySet<string>, files: readonly Content[]): string {
  const hash = createHash('sha256');
  const inputs = files.filter(({ path }) => isStartFile(starts, path)).sort((a, b) => (a.path < b.path ? -1 : 1));
  for (const { path, content } of inputs) hash.update(`${path}\0${content.length}\0`).update(content);
  return hash.digest('hex');
}

export function isStartFile(starts: ReadonlySet<string>, path: string): boolean {
  return starts.has(path) || starts.values().some((dir) => isWithin(path, dir));
}

/**
 * Adds the digest of its files to the pod, so that the kubelet restarts it if they change; and the digest of the manifest,
 * which distinguishes the running pod from the previous one.
 * @param identity selects the part of the pod from which the manifest digest is computed; by default, all of it
 */
export function stampPod(pod: JsonMap, inputs: string, identity = (stamped: JsonMap): Json => stamped): JsonMap {
  const stamped = annotated(pod, INPUTS_DIGEST, inputs);
  return annotated(stamped, MANIFEST_DIGEST, sha256(JSON.stringify(identity(stamped))));
}

/** Sorts the keys of all maps: for the kubelet, their order does not matter. */
export function withSortedKeys(value: Json): Json {
  if (isList(value)) return value.map(withSortedKeys);
  if (!isMap(value)) return value;
  return mapOf(
    Object.keys(value)
      .sort()
      .map((key) => [key, withSortedKeys(value[key] ?? null)]),
  );
}

/** Removes the digest of the manifest, and keeps the digest of its files. */
export function unstampedPod(pod: JsonMap): JsonMap {
  return annotated(pod, MANIFEST_DIGEST, undefined);
}

/** Updates the digest of a changed pod. */
export function restampPod(pod: JsonMap): JsonMap {
  return stampPod(unstampedPod(pod), textAt(pod, 'metadata', 'annotations', INPUTS_DIGEST));
}

/** Adds the digest of files to a workload, so that its pods restart when the files change. */
export function stampTemplate(workload: JsonMap, inputs: string): JsonMap {
  const spec = workload['spec'];
  const template = below(spec, 'template');
  if (!isMap(spec) || !isMap(template)) return workload;
  return withEntries(workload, { spec: withEntries(spec, { template: annotated(template, INPUTS_DIGEST, inputs) }) });
}

function annotated(pod: JsonMap, name: string, value: string | undefined): JsonMap {
  const metadata = pod['metadata'];
  if (!isMap(metadata)) return pod;
  const annotations = isMap(metadata['annotations']) ? metadata['annotations'] : {};
  return withEntries(pod, {
    metadata: withEntries(metadata, { annotations: withEntries(annotations, { [name]: value }) }),
  });
}

const DIGESTS = new RegExp(`^(\\s*(?:${INPUTS_DIGEST}|${MANIFEST_DIGEST}): )"?[0-9a-f]{64}"?$`, 'gm');

/** Digests are meaningless to readers, and differ between nodes. */
export const withoutDigests = (text: string): string => text.replace(DIGESTS, '$1…');
