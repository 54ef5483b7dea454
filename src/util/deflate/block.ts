import { type CodeLengths, codeLengths, symbolWriter, type WriteBits } from './huffman.ts';
import type { Match } from './matches.ts';

/** A literal byte, or a match. */
export type Token = number | Match;

/** A block with its own Huffman codes (RFC 1951 section 3.2.7). */
export interface Block {
  readonly tokens: readonly Token[];
  /** One code for literal bytes, the end of the block, and the lengths of matches. */
  readonly literals: CodeLengths;
  readonly distances: CodeLengths;
}

/** A symbol, followed by a number with `bits` bits. */
export interface Coded {
  readonly symbol: number;
  readonly extra: number;
  readonly bits: number;
}

const END_OF_BLOCK = 256;
const DYNAMIC_CODES = 2;
/** The order in which the header lists the lengths of the code that encodes the other code lengths. */
const HEADER_ORDER = [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15];

/** The symbol (257 to 285) and extra bits for the length of a match. Computes the first table of RFC 1951 section 3.2.5. */
export function codedLength(length: number): Coded {
  if (length === 258) return { symbol: 285, extra: 0, bits: 0 };
  const value = length - 3;
  const bits = Math.max(0, 29 - Math.clz32(value));
  return { symbol: 257 + 4 * bits + (value >> bits), extra: value % (1 << bits), bits };
}

/** The symbol (0 to 29) and extra bits for the distance of a match. Computes the second table of that section. */
export function codedDistance(distance: number): Coded {
  const value = distance - 1;
  const bits = Math.max(0, 30 - Math.clz32(value));
  return { symbol: 2 * bits + (value >> bits), extra: value % (1 << bits), bits };
}

export function blockOf(tokens: readonly Token[]): Block {
  // the alphabets have 286 and 30 symbols, and a code has at most 15 bits
  const literals = new Int32Array(286);
  const distances = new Int32Array(30);
  tokens.forEach((token) => {
    count(literals, typeof token === 'number' ? token : codedLength(token.length).symbol);
    if (typeof token !== 'number') count(distances, codedDistance(token.distance).symbol);
  });
  count(literals, END_OF_BLOCK);
  return { tokens, literals: codeFor(literals, 15), distances: codeFor(distances, 15) };
}

function count(counts: Int32Array, symbol: number): void {
  counts[symbol] = (counts[symbol] ?? 0) + 1;
}

const codeFor = (counts: Int32Array, maxBits: number): CodeLengths =>
  withoutFinalZeros(codeLengths([...counts], maxBits));

function withoutFinalZeros(lengths: CodeLengths): CodeLengths {
  let end = lengths.length;
  while (lengths[end - 1] === 0) end--;
  return lengths.slice(0, end);
}

export function writeBlock(block: Block, isLast: boolean, write: WriteBits): void {
  write(Number(isLast), 1);
  write(DYNAMIC_CODES, 2);
  writeCodes(block, write);

  const writeLiteral = symbolWriter(block.literals, write);
  const writeDistance = symbolWriter(block.distances, write);
  for (const token of block.tokens) {
    if (typeof token === 'number') {
      writeLiteral(token);
      continue;
    }

    const length = codedLength(token.length);
    writeLiteral(length.symbol);
    write(length.extra, length.bits);

    const distance = codedDistance(token.distance);
    writeDistance(distance.symbol);
    write(distance.extra, distance.bits);
  }
  writeLiteral(END_OF_BLOCK);
}

function writeCodes({ literals, distances }: Block, write: WriteBits): void {
  const runs = [...runsOf([...literals, ...distances])];
  const counts = new Int32Array(HEADER_ORDER.length);
  for (const { symbol } of runs) count(counts, symbol);
  const code = codeFor(counts, 7);
  const ordered = withoutFinalZeros(HEADER_ORDER.map((symbol) => code[symbol] ?? 0));

  // HLIT, HDIST and HCLEN of section 3.2.7: each count is stored minus its minimum
  write(literals.length - 257, 5);
  write(distances.length - 1, 5);
  write(ordered.length - 4, 4);
  for (const length of ordered) write(length, 3);

  const writeSymbol = symbolWriter(code, write);
  for (const { symbol, extra, bits } of runs) {
    writeSymbol(symbol);
    write(extra, bits);
  }
}

/** The symbols 17 and 18 are runs of zeros, and 16 repeats the previous length. */
function* runsOf(lengths: CodeLengths): Generator<Coded> {
  for (let i = 0; i < lengths.length; ) {
    const length = lengths[i] ?? 0;
    const run = runAt(lengths, i);

    if (run === 1) yield { symbol: length, extra: 0, bits: 0 };
    else if (length > 0) yield { symbol: 16, extra: run - 3, bits: 2 };
    else if (run < 11) yield { symbol: 17, extra: run - 3, bits: 3 };
    else yield { symbol: 18, extra: run - 11, bits: 7 };
    i += run;
  }
}

/** How many equal lengths from this position on can be written as one symbol. */
function runAt(lengths: CodeLengths, i: number): number {
  const length = lengths[i] ?? 0;
  const isRepeatable = length === 0 || lengths[i - 1] === length;
  if (!isRepeatable) return 1;

  const most = length === 0 ? 138 : 6;
  let run = 1;
  while (run < most && lengths[i + run] === length) run++;
  return run < 3 ? 1 : run;
}
