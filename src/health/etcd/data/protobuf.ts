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

/** All values of a field in nested messages, by the numbers of the fields. */
export function valuesAt(message: Buffer, ...[first, ...rest]: readonly number[]): readonly Buffer[] {
  if (first === undefined) return [message];
  return (readFields(message) ?? []).flatMap(([number, value]) =>
    number === first && typeof value === 'object' ? valuesAt(value, ...rest) : [],
  );
}

function readFields(bytes: Buffer): readonly Field[] | undefined {
  let at = 0;
  const varint = (): number => {
    for (let [number, scale] = [0, 1]; ; scale *= 128) {
      const byte = bytes[at++] ?? 0;
      number += (byte & 127) * scale;
      if (byte < 128) return number;
    }
  };

  const fields: Field[] = [];
  while (at < bytes.length) {
    const tag = varint();
    const number = varint();
    if (tag % 8 !== 0 && tag % 8 !== 2) return undefined;
    fields.push([tag >> 3, tag % 8 ? bytes.subarray(at, at + number) : number]);
    if (tag % 8) at += number;
  }
  return at === bytes.length ? fields : undefined;
}
