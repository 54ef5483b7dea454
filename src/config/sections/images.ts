import { type ImageParts, splitReference } from '../../kubernetes/values/image-references.ts';
import type { ImageName } from '../../kubernetes/versions/default-versions.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { asList, asText, at, entriesOf, type Tree } from '../tree.ts';

/**
 * `spec.images` pins the images that bootstrap selects: a "pin" is a full reference with a digest, `REGISTRY/NAME:TAG@sha256:…`.
 */

/** The keys of `spec.images`: the images that bootstrap itself selects. */
export type OwnImageName =
  | ImageName
  | 'kube-apiserver'
  | 'kube-controller-manager'
  | 'kube-scheduler'
  | 'kube-proxy'
  | 'etcd'
  | 'coredns'
  | 'pause';

/** `spec.images`: the references of each image, at most one for each tag. */
export type ImagePins = ReadonlyMap<OwnImageName, readonly ImageParts[]>;

const referencesIn = (entry: Tree): readonly Tree[] => (entry.kind === 'list' ? asList(entry) : [entry]);

export function buildImagePins(spec: Tree): ImagePins {
  const entries = entriesOf(at(spec, ['images'])).map(([name, entry]) => {
    const pins = referencesIn(entry).flatMap((each) => asText(each) ?? []);
    return [name as OwnImageName, pins.map(splitReference)] as const;
  });
  return new Map(entries.filter(([, pins]) => pins.length));
}

export function* checkImagePins(spec: Tree): Generator<Diagnostic> {
  for (const [, entry] of entriesOf(at(spec, ['images']))) {
    const tags = new Set<string>();
    for (const reference of referencesIn(entry)) {
      const { tag } = splitReference(asText(reference) ?? '');
      if (tags.has(tag)) yield errorAt(reference, `is the second pin for the tag ${tag}`, 'remove one of them');
      tags.add(tag);
    }
  }
}
