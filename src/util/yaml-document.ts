import type { Scalar, SchemaOptions, Tags } from 'yaml';

/** For a document that is parsed, edited and written again: the library would round numbers, and turn `0400` into `400`. */
export const NUMBERS_AS_WRITTEN: SchemaOptions = {
  customTags: (tags: Tags) =>
    tags.map((tag) => {
      if (typeof tag === 'string' || tag.collection || !/:(?:int|float)$/.test(tag.tag)) return tag;
      return { ...tag, stringify: ({ source, value }: Scalar) => source ?? String(value) };
    }),
};
