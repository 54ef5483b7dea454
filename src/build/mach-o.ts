import { hash } from 'node:crypto';

/**
 * Signs programs for macOS without an identity, which is what `codesign --sign -` does on a Mac. Apple's processors only run signed programs.
 * The format: https://github.com/apple-oss-distributions/xnu/blob/main/osfmk/kern/cs_blobs.h
 */

/** Types of load commands, which follow the header. Each command starts with its type and its size, 4 bytes each. */
const SEGMENT = 0x19;
const CODE_SIGNATURE = 0x1d;
const HEADER_BYTES = 32;
/** Size of the load command that says where the signature is. */
const COMMAND_BYTES = 16;
const PAGE_BYTES = 4096;

/** Offsets of fields in the header, and in the load command of a segment. */
const IN_HEADER = { commandCount: 16, commandBytes: 20 };
const IN_SEGMENT = { memorySize: 32, fileOffset: 40, fileSize: 48 };

/** A signature is a list with one part, the code directory: its fixed fields, the identifier, and a hash of each page. */
const LIST_MAGIC = 0xfade0cc0;
const LIST_BYTES = 20;
const DIRECTORY_MAGIC = 0xfade0c02;
const DIRECTORY_VERSION = 0x20400;
const DIRECTORY_BYTES = 88;
const HASH_BYTES = 32;

/** The offsets of the load commands for __TEXT, __LINKEDIT (the last segment) and the signature, and the end of all load commands. */
function loadCommands(program: Buffer) {
  const segments = new Map<string, number>();
  let at = HEADER_BYTES;
  let signature: number | undefined;
  for (let left = program.readUInt32LE(IN_HEADER.commandCount); left > 0; left--) {
    const command = program.readUInt32LE(at);
    if (command === SEGMENT) segments.set(program.toString('latin1', at + 8, at + 24).replace(/\0+$/, ''), at);
    if (command === CODE_SIGNATURE) signature = at;
    at += program.readUInt32LE(at + 4);
  }

  const segment = (name: string): number => {
    const found = segments.get(name);
    if (found === undefined) throw new Error(`not a program for macOS: it has no segment ${name}`);
    return found;
  };
  return { text: segment('__TEXT'), link: segment('__LINKEDIT'), signature, end: at };
}

/** Changes the header for one load command more or less, and lets the last segment end at `end`. */
function resize(program: Buffer, link: number, addedCommands: 1 | -1, end: number): void {
  const add = (offset: number, amount: number) => program.writeUInt32LE(program.readUInt32LE(offset) + amount, offset);
  add(IN_HEADER.commandCount, addedCommands);
  add(IN_HEADER.commandBytes, addedCommands * COMMAND_BYTES);

  const size = BigInt(end) - program.readBigUInt64LE(link + IN_SEGMENT.fileOffset);
  const roundedTo16KiB = (size + 0x3fffn) & ~0x3fffn;
  program.writeBigUInt64LE(size, link + IN_SEGMENT.fileSize);
  program.writeBigUInt64LE(roundedTo16KiB, link + IN_SEGMENT.memorySize);
}

/** @returns the program without its signature, which is always last */
export function withoutSignature(signed: Buffer): Buffer {
  const program = Buffer.from(signed);
  const { link, signature, end } = loadCommands(program);
  if (signature === undefined) return program;
  if (signature + COMMAND_BYTES !== end) throw new Error('the signature is not the last load command');

  const signatureOffset = program.readUInt32LE(signature + 8);
  program.fill(0, signature, end);
  resize(program, link, -1, signatureOffset);
  return program.subarray(0, signatureOffset);
}

/** @returns the program with a signature that contains a hash of each page */
export function signProgram(unsigned: Buffer, identifier: string): Buffer {
  const paddedSize = Math.ceil(unsigned.length / 16) * 16;
  const program = Buffer.concat([unsigned], paddedSize);
  const { text, link, end } = loadCommands(program);
  const pages = Math.ceil(paddedSize / PAGE_BYTES);
  const name = Buffer.from(`${identifier}\0`);
  const hashesOffset = DIRECTORY_BYTES + name.length;
  const directory = Buffer.alloc(hashesOffset + HASH_BYTES * pages);
  const signature = Buffer.alloc(LIST_BYTES + directory.length);

  if (program.subarray(end, end + COMMAND_BYTES).some((byte) => byte !== 0))
    throw new Error('no space for a load command');
  program.writeUInt32LE(CODE_SIGNATURE, end);
  program.writeUInt32LE(COMMAND_BYTES, end + 4);
  program.writeUInt32LE(paddedSize, end + 8);
  program.writeUInt32LE(signature.length, end + 12);
  resize(program, link, 1, paddedSize + signature.length);

  // the order and the offsets of the fields are those of CS_CodeDirectory in cs_blobs.h
  const adHoc = 2;
  const sha256 = 2;
  const pageBits = 12;
  const mainProgram = 1n;
  writeWords(directory, [
    DIRECTORY_MAGIC,
    directory.length,
    DIRECTORY_VERSION,
    adHoc,
    hashesOffset,
    DIRECTORY_BYTES, // offset of the identifier
    0, // number of special slots
    pages,
    paddedSize,
  ]);
  directory.set([HASH_BYTES, sha256, 0, pageBits], 36);
  directory.writeBigUInt64BE(program.readBigUInt64LE(text + IN_SEGMENT.fileOffset), 64);
  directory.writeBigUInt64BE(program.readBigUInt64LE(text + IN_SEGMENT.fileSize), 72);
  directory.writeBigUInt64BE(mainProgram, 80);
  directory.set(name, DIRECTORY_BYTES);

  for (let page = 0; page < pages; page++) {
    const bytes = program.subarray(page * PAGE_BYTES, (page + 1) * PAGE_BYTES);
    directory.set(hash('sha256', bytes, 'buffer'), hashesOffset + HASH_BYTES * page);
  }

  // one part, of type 0, directly after the list
  writeWords(signature, [LIST_MAGIC, signature.length, 1, 0, LIST_BYTES]);
  signature.set(directory, LIST_BYTES);
  return Buffer.concat([program, signature]);
}

function writeWords(target: Buffer, words: readonly number[]): void {
  for (const [index, word] of words.entries()) target.writeUInt32BE(word, 4 * index);
}
