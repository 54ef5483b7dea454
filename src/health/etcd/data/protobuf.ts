/** A minimal protobuf reader without a schema, for the values in an etcd database. */

type Field = readonly [number: number, value: number | Buffer];
type Fields = ReadonlyMap<number, number | Buffer>;

export function bytesAt(fields: Fields | undefined, field: number): Buffer {
  const value = fields?.get(field);
  return typeof value === 'object' ? value : Buffer.alloc(0);
}

/** The fields of a protobuf message that has only integers and bytes; undefined if it is not such a message. */
export function fieldsIn(bytes: Buffer): Fields | undefined {
  const fields = readFields(bytes);
  return fields && new Map(fields);
}

/** All values at a path of field numbers: `valuesAt(message, 2, 7)` is each field 7 of each message in field 2. */
export function valuesAt(message: Buffer, ...[first, ...rest]: readonly number[]): readonly Buffer[] {
  if (first === undefined) return [message];
  return (readFields(message) ?? []).flatMap(([number, value]) =>
    number === first && typeof value === 'object' ? valuesAt(value, ...rest) : [],
  );
}

/** The wire types, which are the lowest three bits of a tag. */
const VARINT = 0;
const LENGTH_DELIMITED = 2;

function readFields(bytes: Buffer): readonly Field[] | undefined {
  let at = 0;

  // seven bits in each byte, the lowest first; the eighth bit is set if more follow
  const varint = (): number => {
    let number = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = bytes[at++] ?? 0;
      number += (byte & 127) * scale;
      if (byte < 128) return number;
    }
  };

  const fields: Field[] = [];
  while (at < bytes.length) {
    const tag = varint();
    const field = tag >> 3;
    const wireType = tag % 8;

    if (wireType === VARINT) {
      fields.push([field, varint()]);
    } else if (wireType === LENGTH_DELIMITED) {
      const length = varint();
      fields.push([field, bytes.subarray(at, at + length)]);
      at += length;
    } else {
      return undefined;
    }
  }
  return at === bytes.length ? fields : undefined;
}
