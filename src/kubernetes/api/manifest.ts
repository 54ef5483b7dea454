import { newCache } from '../../util/cache.ts';
import { isMap, type Json, type JsonMap, listAt, sameJson, textAt } from '../../util/json.ts';
import { problemText } from '../problem.ts';
import { firstDocument } from '../yaml/data.ts';

/** Reads pod manifests and the names of objects and images, as the kubelet does. */

/** The kubelet's limit is ten times as high (pkg/kubelet/config/file.go), but no real manifest is that long. */
const MAX_LENGTH = 1 << 20;

/**
 * Parses the first document of a YAML or JSON manifest like the kubelet.
 * @returns a string if it is invalid: the reason, as a continuation of `the manifest `
 */
export function parseManifest(content: string | Buffer): JsonMap | string {
  if (content.length > MAX_LENGTH) return `is longer than ${MAX_LENGTH} bytes`;

  const text = content.toString();
  return cached(text, () => {
    // true = duplicate keys are allowed
    const read = firstDocument(text, true);
    if ('problem' in read) return problemText(read.problem);
    return isMap(read.data) ? read.data : 'is not a map';
  });
}

/** Cached, because each check of a node reads its manifests again. */
const cached = newCache<JsonMap | string>();

/** Parses a manifest; undefined if it is invalid. */
export function readManifest(content: string | Buffer): JsonMap | undefined {
  const manifest = parseManifest(content);
  return typeof manifest === 'string' ? undefined : manifest;
}

/** Whether two manifests are equal for the kubelet, which compares decoded pods: comments, white space and key order do not matter. */
export function sameManifest(a: Buffer, b: Buffer): boolean {
  if (a.equals(b)) return true;
  const before = readManifest(a);
  const after = readManifest(b);
  return before !== undefined && sameJson(before, after);
}

export function nameOf(object: JsonMap): string {
  return textAt(object, 'metadata', 'name');
}

/** `default/kube-root-ca.crt`; only the name for a cluster-scoped object. */
export function fullName(object: JsonMap): string {
  const namespace = textAt(object, 'metadata', 'namespace');
  return namespace ? `${namespace}/${nameOf(object)}` : nameOf(object);
}

/** The container of a component in its pod: the one with its name, or the first. */
export function containerOf(pod: JsonMap, component: string): JsonMap | undefined {
  const containers = listAt(pod, 'spec', 'containers').filter(isMap);
  return containers.find((container) => container['name'] === component) ?? containers[0];
}

/**
 * The complete name of an image, as container runtimes store it: `nginx` is `docker.io/library/nginx:latest`. If it has a digest, a tag
 * has no effect.
 */
export function fullImageName(image: string): string {
  const [, name = image, tag = '', digest = ''] = /^(.*?)(:[\w.-]+)?(@\w+:\w+)?$/.exec(image) ?? [];
  const [first = '', ...path] = name.split('/');
  const isHost = path.length > 0 && /[.:]|^localhost$/.test(first);
  const defaultPrefix = path.length ? 'docker.io/' : 'docker.io/library/';
  const repository = isHost ? name : defaultPrefix + name;
  return repository + (digest || tag || ':latest');
}

/** The registry in a complete name. */
export const registryOf = (image: string): string => image.replace(/\/.*/, '');

/** All containers below `value`. */
export function containersIn(value: Json): readonly Json[] {
  if (typeof value !== 'object' || value === null) return [];
  return [...ownContainers(value), ...Object.values(value).flatMap(containersIn)];
}

const ownContainers = (spec: Json) => [...listAt(spec, 'initContainers'), ...listAt(spec, 'containers')];

/** The images of all containers and image volumes below `value`: in a pod, a workload, or a custom resource with a pod template. */
export function imagesIn(value: Json | undefined): readonly string[] {
  if (typeof value !== 'object' || value === null) return [];

  const own = [
    ...ownContainers(value).map((container) => textAt(container, 'image')),
    ...listAt(value, 'volumes').map((volume) => textAt(volume, 'image', 'reference')),
  ];
  return [...own.filter(Boolean), ...Object.values(value).flatMap(imagesIn)];
}
