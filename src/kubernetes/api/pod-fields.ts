import { newCache } from '../../util/cache.ts';
import data from '../data/pod-fields.json' with { type: 'json' };

export interface PodField {
  readonly name: string;
  /**
   * A scalar such as `string` or `int32`, `=A|B` for one of these words, the name of another type, `[]` or `{}` and the type of the items
   * of a list or map, or `any`, which is not checked.
   */
  readonly type: string;
  readonly required: boolean;
  /** The minor version that added it; 0 = 1.33 or older. */
  readonly addedIn: number;
}

const TYPES: Readonly<Record<string, Readonly<Record<string, string | readonly (string | number)[]>>>> = data.types;

const parsed = newCache<ReadonlyMap<string, PodField>>();

/** The fields of a type of `k8s.io/api` 1.36 by name, such as `Pod`, `Container` or `Deployment`. Empty for other types. */
export function fieldsOf(type: string): ReadonlyMap<string, PodField> {
  return parsed(type, () => {
    const entries = Object.hasOwn(TYPES, type) ? Object.entries(TYPES[type] ?? {}) : [];
    const pairs = entries.map(([name, entry]): [string, PodField] => {
      const [text, addedIn] = typeof entry === 'string' ? [entry, 0] : entry;
      const [, own = '', required = ''] = /^(.*?)(!?)$/.exec(String(text)) ?? [];
      return [name, { name, type: own, required: required !== '', addedIn: Number(addedIn) }];
    });
    return new Map(pairs);
  });
}
