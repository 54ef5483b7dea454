import { readFileSync } from 'node:fs';
import { groupByKey } from '../../util/text.ts';
import type { Table } from './tables.ts';

/**
 * Reads the types that a Go program keeps for reflection, which stripped programs have too. The offsets are those of `Type`,
 * `StructType`, `StructField` and `Name` in Go's internal/abi/type.go, for 64-bit little-endian ELF files.
 */

const KIND = { bool: 1, uint8: 8, uintptr: 12, float64: 14, map: 21, pointer: 22, slice: 23, string: 24, struct: 25 };
const KIND_MASK = 31;

/** Offsets in a type. The elements of pointers and slices are at `element`. */
const IN_TYPE = { kind: 23, name: 40, element: 48, mapElement: 56, fields: 56, fieldCount: 64 };
const FIELD_BYTES = 24;

/** Types whose JSON form is not that of their Go fields. */
const MARSHALED: Table = {
  'v1.Duration': 'duration-string',
  'v1.TimeOrMetaDuration': 'duration|int',
  'v1.Time': 'object',
  'resource.Quantity': 'quantity',
  'resource.QuantityValue': 'quantity',
  'runtime.Unknown': 'any',
  'runtime.RawExtension': 'any',
};

type TypeReader = ReturnType<typeof typeReader>;

/** Looks up the structs of the Go program at `path` by name. */
export function goTypes(path: string) {
  const types = typeReader(path);
  const byName = groupByKey(types.structs.map((struct) => [types.nameOf(struct), struct] as const));

  return {
    /**
     * Field path → type, for each struct with this name. A name such as `v1.Policy` has only the last part of the package, so
     * several structs can have it.
     */
    fields: (name: string): readonly Table[] =>
      (byName.get(name) ?? []).map((struct) => Object.fromEntries(paths(types, struct, '', []))),
  };
}

/** Finds all structs of a program. A type is identified by its offset in the program's memory. */
function typeReader(path: string) {
  const { memory, start } = memoryOf(path);
  const pointer = (at: number) => wordAt(memory, at) - start;
  const kindOf = (type: number) => memory.readUInt8(type + IN_TYPE.kind) & KIND_MASK;
  const elementOf = (type: number) =>
    pointer(type + (kindOf(type) === KIND.map ? IN_TYPE.mapElement : IN_TYPE.element));
  // follows pointers: `**T` → `T`
  const target = (type: number): number => (kindOf(type) === KIND.pointer ? target(elementOf(type)) : type);
  const fieldsOf = (struct: number) =>
    Array.from({ length: wordAt(memory, struct + IN_TYPE.fieldCount) }, (_, i) => {
      const field = pointer(struct + IN_TYPE.fields) + FIELD_BYTES * i;
      return { ...nameAt(memory, pointer(field)), type: pointer(field + 8) };
    });

  // a struct type is recognized by its pointer to its fields: they follow its 80 bytes, or 16 more if it has methods
  const structs: number[] = [];
  for (let at = 0; at + 96 < memory.length; at += 8) {
    if (kindOf(at) === KIND.struct && [80, 96].includes(pointer(at + IN_TYPE.fields) - at)) structs.push(at);
  }

  // Type names are stored as offsets from a base address that stripped programs do not list. It is computed from url.Userinfo, whose
  // struct is found by its third field, and whose name is found as text, after a byte of flags and its length (0x0d).
  const userinfo = structs.find((struct) => fieldsOf(struct)[2]?.name === 'passwordSet');
  const userinfoName = memory.indexOf('\x0d*url.Userinfo') - 1;
  if (userinfo === undefined || userinfoName < 0)
    throw new Error(`${path}: no Go types found. If Go has changed their format, update go-types.ts`);

  const namesBase = userinfoName - memory.readInt32LE(userinfo + IN_TYPE.name);
  const nameOf = (type: number) =>
    nameAt(memory, namesBase + memory.readInt32LE(type + IN_TYPE.name)).name.replace(/^\*/, '');

  return { structs, kindOf, elementOf, target, fieldsOf, nameOf };
}

function typeText(types: TypeReader, declared: number): string {
  const { kindOf, elementOf, target, nameOf } = types;
  const type = target(declared);
  const kind = kindOf(type);

  if (kind === KIND.struct) return MARSHALED[nameOf(type)] ?? 'object';
  if (kind === KIND.map) return `map<string,${typeText(types, elementOf(type))}>`;
  if (kind === KIND.slice && kindOf(elementOf(type)) === KIND.uint8) return 'bytes';
  if (kind === KIND.slice) return `array<${typeText(types, elementOf(type))}>`;
  if (kind === KIND.bool) return 'boolean';
  if (kind <= KIND.uintptr) return 'integer';
  if (kind <= KIND.float64) return 'number';
  return kind === KIND.string ? 'string' : 'any';
}

/**
 * The fields as encoding/json names them.
 * @param parents ends the recursion of types that contain themselves
 */
function paths(
  types: TypeReader,
  declared: number,
  path: string,
  parents: readonly number[],
): readonly (readonly [string, string])[] {
  const { kindOf, elementOf, target, fieldsOf, nameOf } = types;
  const type = target(declared);
  if (kindOf(type) === KIND.slice) return paths(types, elementOf(type), `${path}[]`, parents);
  if (kindOf(type) !== KIND.struct || MARSHALED[nameOf(type)] || parents.includes(type)) return [];

  return fieldsOf(type).flatMap((field) => {
    const key = /\bjson:"([^",]*)/.exec(field.tag)?.[1];
    if (field.isEmbedded && !key) return paths(types, field.type, path, [...parents, type]);
    if (!field.isExported || key === '-') return [];

    const name = key || field.name;
    const fieldPath = path ? `${path}.${name}` : name;
    return [
      [fieldPath, typeText(types, field.type)] as const,
      ...paths(types, field.type, fieldPath, [...parents, type]),
    ];
  });
}

const wordAt = (bytes: Buffer, at: number) => bytes.readUInt32LE(at) + bytes.readUInt32LE(at + 4) * 2 ** 32;

/** A byte of flags, then the name and optionally the tag, each after its length as a varint. */
function nameAt(memory: Buffer, address: number) {
  const flags = memory.readUInt8(address);
  let at = address + 1;
  const text = () => {
    let length = 0;
    for (let shift = 0, more = true; more; shift += 7) {
      const byte = memory.readUInt8(at++);
      length |= (byte & 127) << shift;
      more = byte > 127;
    }
    at += length;
    return memory.toString('utf8', at - length, at);
  };

  return { name: text(), tag: flags & 2 ? text() : '', isExported: (flags & 1) > 0, isEmbedded: (flags & 8) > 0 };
}

/** The sections of an ELF file as the loader places them, from the address `start` on. */
function memoryOf(path: string) {
  const file = readFileSync(path);
  if (file.toString('latin1', 0, 6) !== '\x7fELF\x02\x01')
    throw new Error(`${path} is not a 64-bit Linux program: use the programs for amd64 or arm64`);

  // the numbers are offsets in Elf64_Ehdr (e_shoff 40, e_shnum 60), Elf64_Shdr (64 bytes) and Elf64_Rela (24 bytes); see elf(5)
  const sections = Array.from({ length: file.readUInt16LE(60) }, (_, i) => {
    const at = wordAt(file, 40) + 64 * i;
    const address = wordAt(file, at + 16);
    const offset = wordAt(file, at + 24);
    const size = wordAt(file, at + 32);
    return { type: file.readUInt32LE(at + 4), address, bytes: file.subarray(offset, offset + size) };
  });

  const PROGBITS = 1;
  const RELA = 4;
  const loaded = sections.filter(({ type, address }) => type === PROGBITS && address > 0);
  const start = Math.floor(Math.min(...loaded.map(({ address }) => address)) / 8) * 8;
  const memory = Buffer.alloc(Math.max(...loaded.map(({ address, bytes }) => address + bytes.length)) - start);
  for (const { address, bytes } of loaded) bytes.copy(memory, address - start);

  // position-independent programs have their pointers in relocations without a symbol
  for (const { bytes } of sections.filter(({ type }) => type === RELA)) {
    for (let at = 0; at < bytes.length; at += 24) {
      if (bytes.readUInt32LE(at + 12) === 0) bytes.copy(memory, wordAt(bytes, at) - start, at + 16, at + 24);
    }
  }
  return { memory, start };
}
