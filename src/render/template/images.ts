import type { Cluster } from '../../config/cluster.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { type Filled, templatePlace } from './template.ts';

const IMAGE = /(?:^ *(?:- )?|[{,] *)"?image"?: +["']?([^\s"',}]+)/;
/** In a JSON patch, the key is `value`. */
const PATCHED_IMAGE = /(?:^ *(?:- )?|[{,] *)"?value"?: +["']?((?:[\w.:-]+\/)*kube-[a-z0-9-]+:v?\d+\.[^\s"',}]+)/;
const COMPONENT = /^(?:kube-(?:apiserver|controller-manager|scheduler|proxy))(?:-[a-z0-9]+)?$/;

function splitImage(image: string) {
  const [name = '', tag = ''] = (image.split('@')[0]?.split('/').at(-1) ?? '').split(':');
  return { name, tag };
}

/**
 * Warns about images in a template of the user that do not follow the cluster's versions.
 * @param view of a built-in template, with the images that it would use
 */
export function checkImages(
  { file, text, lines }: Filled,
  { version }: Cluster,
  view: object = {},
): readonly Diagnostic[] {
  const used = text.split('\n').flatMap((line, i) => {
    const image = (IMAGE.exec(line) ?? PATCHED_IMAGE.exec(line))?.[1];
    return image ? { image, ...splitImage(image), line: lines[i] ?? 1 } : [];
  });

  const desired = Object.entries(view).flatMap(([key, image]) =>
    /image$/i.test(key) && typeof image === 'string' ? { ...splitImage(image), form: `{{yaml ${key}}}` } : [],
  );
  // the component's image may have a different name
  const absent = desired.find(({ name }) => !used.some((each) => each.name === name));

  return used.flatMap(({ image, name, tag, line }, i) => {
    const ofKubernetes = { tag: version.text, form: `{{yaml imageRepository "/${name}:" kubernetesVersion}}` };
    const wanted =
      desired.find((each) => each.name === name) || (i === 0 && absent) || (COMPONENT.test(name) && ofKubernetes);
    const release = (each: string) => each.replace(/^v|[-+_].*/g, '');
    if (!wanted || release(tag) === release(wanted.tag)) return [];
    const message = `the image ${image} does not have the cluster's version, ${wanted.tag}`;
    return warningAt(templatePlace(file, line, 1), message, `write ${wanted.form}, which follows upgrades`);
  });
}
