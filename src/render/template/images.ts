import type { Cluster } from '../../config/cluster.ts';
import { isOfOtherProject } from '../../kubernetes/versions/version.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { type Filled, placeOfResultLine } from './template.ts';

/** The value of the key `image`, in block or flow style. */
const IMAGE = /(?:^ *(?:- )?|[{,] *)"?image"?: +["']?([^\s"',}]+)/;
/** In a JSON patch, the key is `value`. */
const PATCHED_IMAGE = /(?:^ *(?:- )?|[{,] *)"?value"?: +["']?((?:[\w.:-]+\/)*kube-[a-z0-9-]+:v?\d+\.[^\s"',}]+)/;
const COMPONENT = /^(?:kube-(?:apiserver|controller-manager|scheduler|proxy))(?:-[a-z0-9]+)?$/;

function splitImage(image: string) {
  const [withoutDigest = ''] = image.split('@');
  const nameAndTag = withoutDigest.split('/').at(-1) ?? '';
  const [name = '', tag = ''] = nameAndTag.split(':');
  return { name, tag };
}

/** `v3.6.4-0` → `3.6.4`. */
const releaseOf = (tag: string) => tag.replace(/^v|[-+_].*/g, '');

/**
 * Warns about images in a template of the user that do not follow the cluster's versions.
 * @param view the values for the built-in template, which include the images that it would use
 */
export function checkImages(filled: Filled, { version }: Cluster, view: object = {}): readonly Diagnostic[] {
  const used = filled.text.split('\n').flatMap((line, i) => {
    const image = (IMAGE.exec(line) ?? PATCHED_IMAGE.exec(line))?.[1];
    return image ? { image, ...splitImage(image), line: i + 1 } : [];
  });

  const desired = Object.entries(view)
    .filter(([key, image]) => /image$/i.test(key) && typeof image === 'string')
    .map(([key, image]) => ({ ...splitImage(image), form: `{{yaml ${key}}}` }));
  const unusedDesired = desired.find(({ name }) => !used.some((each) => each.name === name));

  const desiredFor = (name: string, isFirst: boolean) => {
    const sameName = desired.find((each) => each.name === name);
    if (sameName) return sameName;
    // if a desired image is not used, the first image of the template is taken for a renamed build of it
    if (isFirst && unusedDesired) return unusedDesired;
    if (!COMPONENT.test(name)) return undefined;
    return { tag: version.text, form: `{{yaml imageRepository "/${name}:" kubernetesVersion}}` };
  };

  return used.flatMap(({ image, name, tag, line }, i) => {
    const expected = desiredFor(name, i === 0);
    if (!expected || releaseOf(tag) === releaseOf(expected.tag)) return [];
    // an image of another project has its own version numbers, which need not match the Kubernetes version
    if (expected.tag === version.text && isOfOtherProject(image)) return [];

    const message = `the image ${image} does not have the cluster's version, ${expected.tag}`;
    return warningAt(placeOfResultLine(filled, line), message, `write ${expected.form}, which follows upgrades`);
  });
}
