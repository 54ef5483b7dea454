import { splitReference } from '../kubernetes/values/image-references.ts';
import { releaseOf } from '../kubernetes/versions/version.ts';
import { suggest } from '../util/advice.ts';
import { listed } from '../util/text.ts';
import type { ProcessChange, Rejection } from './rejection.ts';
import { releaseText } from './releases.ts';
import type { Running } from './running.ts';

/** The rule for pinned images (`spec.images`), which have both a tag and a digest. */

/** The runtime ignores the tag of an image that has a digest, so an edited tag would only pretend to be another version. */
function isEditedTag(before: string, after: string): boolean {
  const old = splitReference(before);
  const edited = splitReference(after);
  if (!old.digest || old.digest !== edited.digest) return false;

  const from = releaseOf(old.tag);
  const to = releaseOf(edited.tag);
  return from !== undefined && to !== undefined && releaseText(from) !== releaseText(to);
}

/** The current and the desired images of a component or a workload. */
export interface ImageChange {
  readonly name: string;
  readonly before: readonly string[];
  readonly after: readonly string[];
}

/** Rejects pins whose tag names another version, while their digest stays the same. */
export function editedTags(images: readonly ImageChange[]): readonly Rejection[] {
  const edited = images.filter(({ before, after }) => before.some((old, i) => isEditedTag(old, after[i] ?? '')));
  const names = [...new Set(edited.map(({ name }) => name))];
  if (!names.length) return [];

  const message = `the tag of ${listed(names, names.length)} names another version, but the digest is the same, so the current version would keep running`;
  const hint = `restore the tags in spec.images, and run ${suggest('bootstrap images pin')}, which adds the pins of the new version. If a digest does belong to its tag, remove that entry for one \`apply\``;
  return [{ field: 'spec.images', message, hint }];
}

const imagesOf = ({ processes, balancerImages }: Running): ReadonlyMap<string, readonly string[]> =>
  new Map([...[...processes].map(([name, { image }]) => [name, [image]] as const), ...balancerImages]);

/** {@link editedTags} for the static pods of the control-plane nodes. */
export function editedTagsOfPods({ controlPlane }: ProcessChange): readonly Rejection[] {
  const images = controlPlane
    .filter(({ isRollback }) => !isRollback)
    .flatMap(({ now, wanted }) => {
      const desired = imagesOf(wanted);
      return [...imagesOf(now)].map(([name, before]) => ({ name, before, after: desired.get(name) ?? [] }));
    });
  return editedTags(images);
}
