import { isList, isMap, type Json, type JsonMap, textAt } from '../../util/json.ts';

/** Parses the references of container images, and finds them in API objects. */

const HOST = String.raw`(?:[a-z0-9-]+(?:\.[a-z0-9-]+)+|localhost)(?::\d{1,5})?`;
const PART = '[a-z0-9]+(?:[._-]+[a-z0-9]+)*';
const TAG = String.raw`:\w[\w.-]{0,127}`;
const DIGEST = '@sha256:[0-9a-f]{64}';

/** The grammar of github.com/distribution/reference. */
const REFERENCE = new RegExp(`^(?:${HOST}/)?${PART}(?:/${PART})*(?:${TAG})?(?:${DIGEST})?$`);
/** With a registry and a version, so that it is unlikely to be anything else. */
const COMPLETE = new RegExp(String.raw`^${HOST}(?:/${PART})+(?::(?:latest|[\w.-]*\d[\w.-]*)(?:${DIGEST})?|${DIGEST})$`);

/** Limits the input, because the patterns take longer than linear time. */
const MAX_LENGTH = 512;

export const isImageReference = (text: string): boolean => text.length <= MAX_LENGTH && REFERENCE.test(text);

/** `repository:tag@digest`. A missing part is ''. */
export interface ImageParts {
  /** With the registry and the image's own name: `registry.k8s.io/etcd`. */
  readonly repository: string;
  readonly tag: string;
  /** `sha256:…`. */
  readonly digest: string;
}

export function splitReference(image: string): ImageParts {
  const [, repository = image, tag = '', digest = ''] = /^(.*?)(?::([\w.-]+))?(?:@(\w+:\w+))?$/.exec(image) ?? [];
  return { repository, tag, digest };
}

export const joinReference = ({ repository, tag, digest }: ImageParts): string =>
  `${repository}${tag && `:${tag}`}${digest && `@${digest}`}`;

/** Keys, flags and variables such as `image`, `--engine-image`, `sidecarImage` and `RELATED_IMAGE_AGENT`. */
const IMAGE_KEY = /image$|^RELATED_IMAGE_/i;

/**
 * What looks like an image in an object: operators and provisioners get the images of the pods that they create from arguments,
 * environment variables, custom resources and ConfigMaps.
 */
export function guessImages(object: JsonMap): readonly string[] {
  // images in a CRD's schema are only examples, and the content of a Secret must not be printed
  if (['CustomResourceDefinition', 'Secret'].includes(textAt(object, 'kind'))) return [];
  return Object.entries(object).flatMap(([key, value]) => (key === 'metadata' ? [] : guessIn(value, key)));
}

/** @param key the name under which the value is found */
function guessIn(value: Json, key: string): readonly string[] {
  if (typeof value === 'string') return guessInText(value, key);
  // an argument may be the value of the flag before it
  if (isList(value)) return value.flatMap((item, i) => guessIn(item, textAt(value, i - 1)));
  if (!isMap(value)) return [];

  const [registry, repository, tag] = ['registry', 'repository', 'tag'].map((part) => textAt(value, part));
  // as in the values of Helm charts
  if (repository && tag) {
    const name = registry ? `${registry}/${repository}` : repository;
    return guessInText(`${name}:${tag}`, key);
  }

  // in `{name, value}`, such as an environment variable, the name serves as the key of the value
  return Object.entries(value).flatMap(([name, item]) =>
    guessIn(item, name === 'value' ? textAt(value, 'name') : name),
  );
}

/** The text may be a flag with its value, or a complete YAML or JSON document. */
function guessInText(text: string, key: string): readonly string[] {
  const words = text.split(/:?["']?\s+|[="',[\]{}]/).filter((word) => word !== '' && word !== ':');
  return words.filter((word, i) => {
    if (!isImageReference(word)) return false;

    const name = words[i - 1] ?? key;
    // a bare word such as `busybox` counts only under the key `image`, and not in a sentence
    const isBare = name === 'image' && (words.length === 1 || new RegExp(`image: ["']?${word}["']?$`, 'm').test(text));
    // A word counts if it has a registry and a version, or if it has a slash or colon and its key suggests an image.
    return COMPLETE.test(word) || isBare || (IMAGE_KEY.test(name) && /[/:]/.test(word));
  });
}
