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

/** The type of a field, with `!` at the end if it is required; for newer fields together with their first minor version. */
type FieldEntry = string | readonly (string | number)[];

const TYPES: Readonly<Record<string, Readonly<Record<string, FieldEntry>>>> = data.types;

const cached = newCache<ReadonlyMap<string, PodField>>();

/** The fields of a type of `k8s.io/api` by name, such as `Pod`, `Container` or `Deployment`. Empty for other types. */
export function fieldsOf(type: string): ReadonlyMap<string, PodField> {
  return cached(type, () => {
    const entries = Object.hasOwn(TYPES, type) ? Object.entries(TYPES[type] ?? {}) : [];
    return new Map(entries.map(([name, entry]) => [name, readField(name, entry)]));
  });
}

function readField(name: string, entry: FieldEntry): PodField {
  const type = typeof entry === 'string' ? entry : String(entry[0]);
  const addedIn = typeof entry === 'string' ? 0 : Number(entry[1]);
  return { name, type: type.replace(/!$/, ''), required: type.endsWith('!'), addedIn };
}
