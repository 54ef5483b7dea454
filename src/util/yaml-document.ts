import type { Scalar, SchemaOptions, Tags } from 'yaml';

/** Keeps the spelling of numbers in a document that is edited. Otherwise the library would round them, and turn `0400` into `400`. */
export const NUMBERS_AS_WRITTEN: SchemaOptions = {
  customTags: (tags: Tags) =>
    tags.map((tag) => {
      if (typeof tag === 'string' || tag.collection || !/:(?:int|float)$/.test(tag.tag)) return tag;
      return { ...tag, stringify: ({ source, value }: Scalar) => source ?? String(value) };
    }),
};
