import { hash } from 'node:crypto';

/**
 * Signs programs for macOS without an identity, which is what `codesign --sign -` does on a Mac. Apple's processors only run signed programs.
 * The format: https://github.com/apple-oss-distributions/xnu/blob/main/osfmk/kern/cs_blobs.h
 */

const SEGMENT = 0x19;
const CODE_SIGNATURE = 0x1d;
const HEADER_BYTES = 32;
/** Size of the load command that says where the signature is. */
const COMMAND_BYTES = 16;
const PAGE_BYTES = 4096;

/** Offsets of the segment's load commands, and of the signature's. */
function loadCommands(program: Buffer) {
  const segments = new Map<string, number>();
  let at = HEADER_BYTES;
  let signature: number | undefined;
  for (let left = program.readUInt32LE(16); left > 0; left--) {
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
function resize(program: Buffer, link: number, commands: 1 | -1, end: number): void {
  program.writeUInt32LE(program.readUInt32LE(16) + commands, 16);
  program.writeUInt32LE(program.readUInt32LE(20) + commands * COMMAND_BYTES, 20);
  const size = BigInt(end) - program.readBigUInt64LE(link + 40);
  program.writeBigUInt64LE(size, link + 48);
  program.writeBigUInt64LE((size + 0x3fffn) & ~0x3fffn, link + 32);
}

/** @returns the program without its signature, which is always last */
export function withoutSignature(signed: Buffer): Buffer {
  const program = Buffer.from(signed);
  const { link, signature, end } = loadCommands(program);
  if (signature === undefined) return program;
  if (signature + COMMAND_BYTES !== end) throw new Error('the signature is not the last load command');

  const start = program.readUInt32LE(signature + 8);
  program.fill(0, signature, end);
  resize(program, link, -1, start);
  return program.subarray(0, start);
}

/** @returns the program with a signature that contains a hash of each page */
export function signProgram(unsigned: Buffer, identifier: string): Buffer {
  const size = Math.ceil(unsigned.length / 16) * 16;
  const program = Buffer.concat([unsigned], size);
  const { text, link, end } = loadCommands(program);
  const pages = Math.ceil(size / PAGE_BYTES);
  const name = Buffer.from(`${identifier}\0`);
  const hashes = 88 + name.length;
  const directory = Buffer.alloc(hashes + 32 * pages);
  const signature = Buffer.alloc(20 + directory.length);

  if (program.subarray(end, end + COMMAND_BYTES).some((byte) => byte !== 0))
    throw new Error('no space for a load command');
  program.writeUInt32LE(CODE_SIGNATURE, end);
  program.writeUInt32LE(COMMAND_BYTES, end + 4);
  program.writeUInt32LE(size, end + 8);
  program.writeUInt32LE(signature.length, end + 12);
  resize(program, link, 1, size + signature.length);

  const ad_hoc = 2;
  const sha256 = 2;
  const pageBits = 12;
  const mainProgram = 1n;
  const fields = [0xfade0c02, directory.length, 0x20400, ad_hoc, hashes, 88, 0, pages, size];
  fields.forEach((value, index) => {
    directory.writeUInt32BE(value, 4 * index);
  });
  directory.set([32, sha256, 0, pageBits], 36);
  directory.writeBigUInt64BE(program.readBigUInt64LE(text + 40), 64);
  directory.writeBigUInt64BE(program.readBigUInt64LE(text + 48), 72);
  directory.writeBigUInt64BE(mainProgram, 80);
  directory.set(name, 88);
  for (let page = 0; page < pages; page++)
    directory.set(
      hash('sha256', program.subarray(page * PAGE_BYTES, (page + 1) * PAGE_BYTES), 'buffer'),
      hashes + 32 * page,
    );

  // a list with one part: type 0, after the 20 bytes of the list
  [0xfade0cc0, signature.length, 1, 0, 20].forEach((value, index) => {
    signature.writeUInt32BE(value, 4 * index);
  });
  signature.set(directory, 20);
  return Buffer.concat([program, signature]);
}
