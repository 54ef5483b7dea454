import { type Block, blockOf, codedDistance, codedLength, type Token, writeBlock } from './block.ts';
import type { CodeLengths, WriteBits } from './huffman.ts';
import { findMatches, type Matches, MIN_LENGTH } from './matches.ts';

/** Larger data gets less effort. */
const SMALL_BYTES = 128 * 1024;

/** Up to this length, every shortened form of a match is tried. Above it, only the full length is. */
const SHORT_MATCH = 34;

/** The estimate for a symbol that has no code yet. */
const UNUSED_BITS = 11;

type Codes = Pick<Block, 'literals' | 'distances'>;

/**
 * Compresses as RFC 1951 specifies. Unlike that of node:zlib, the result does not depend on the version of Node.js or on the CPU. It is
 * also about 2 % smaller: like Zopfli, this searches for the cheapest sequence of matches.
 * @param boundaries ascending offsets at which the kind of content changes, so that new Huffman codes pay off
 */
export function deflate(data: Buffer, boundaries: readonly number[]): Buffer {
  const effort = data.length <= SMALL_BYTES ? { candidates: 128, rounds: 3 } : { candidates: 16, rounds: 1 };
  const matches = findMatches(data, effort.candidates);

  const bytes: number[] = [];
  let pending = 0;
  let pendingBits = 0;
  const write: WriteBits = (value, bits) => {
    pending |= value << pendingBits;
    for (pendingBits += bits; pendingBits >= 8; pendingBits -= 8) {
      bytes.push(pending & 0xff);
      pending >>= 8;
    }
  };

  for (const [i, from] of [0, ...boundaries].entries()) {
    const to = boundaries[i];
    const inBlock = { ...matches, starts: matches.starts.subarray(from) };
    writeBlock(smallestBlock(data.subarray(from, to), inBlock, effort.rounds), to === undefined, write);
  }
  if (pendingBits) bytes.push(pending);
  return Buffer.from(bytes);
}

/** The best tokens depend on the Huffman codes and vice versa, so this starts with guessed codes and refines them in each round. */
function smallestBlock(data: Buffer, matches: Matches, rounds: number): Block {
  // a block of only literals can be the smallest: base64 of compressed data has no useful repetitions
  const withoutMatches = blockOf(Array.from(data));
  // guess 5 bits for each of the 29 length symbols, and 4 bits for each of the 30 distance symbols
  const guess = {
    literals: [...withoutMatches.literals, ...new Array<number>(29).fill(5)],
    distances: new Array<number>(30).fill(4),
  };

  let block = blockOf(cheapestTokens(data, matches, guess));
  for (let round = 1; round < rounds; round++) block = blockOf(cheapestTokens(data, matches, block));
  return bitsOf(block) < bitsOf(withoutMatches) ? block : withoutMatches;
}

function bitsOf(block: Block): number {
  let total = 0;
  writeBlock(block, false, (_, bits) => {
    total += bits;
  });
  return total;
}

/** For each position, the token that begins the cheapest way to the end. The length 1 means a literal. */
interface Choices {
  readonly bitsToEnd: Int32Array;
  readonly lengths: Uint16Array;
  readonly distances: Uint16Array;
}

/** Bits by the value of a literal, the length of a match, and the symbol of its distance. */
type Costs = Readonly<Record<'literals' | 'lengths' | 'distances', Int32Array>>;

function costsOf(codes: Codes): Costs {
  const bitsIn = (code: CodeLengths, symbol: number) => code[symbol] || UNUSED_BITS;
  return {
    literals: new Int32Array(256).map((_, byte) => bitsIn(codes.literals, byte)),
    lengths: new Int32Array(256).map((_, i) => {
      const { symbol, bits } = codedLength(MIN_LENGTH + i);
      return bitsIn(codes.literals, symbol) + bits;
    }),
    distances: new Int32Array(30).map((_, symbol) => bitsIn(codes.distances, symbol)),
  };
}

const at = (numbers: Int32Array, index: number): number => numbers[index] ?? 0;

function costOfDistance(distance: number, costs: Costs): number {
  const { symbol, bits } = codedDistance(distance);
  return at(costs.distances, symbol) + bits;
}

/** Finds the cheapest way from each position to the end, beginning with the last position. */
function cheapestTokens(data: Buffer, matches: Matches, codes: Codes): readonly Token[] {
  const costs = costsOf(codes);
  const choices = {
    bitsToEnd: new Int32Array(data.length + 1),
    lengths: new Uint16Array(data.length).fill(1),
    distances: new Uint16Array(data.length),
  };
  for (let position = data.length - 1; position >= 0; position--) choose(data, position, matches, costs, choices);
  return chosenTokens(data, choices);
}

/** Chooses the token at a position. A match wins if it is at least as cheap as the best choice so far. */
function choose(data: Buffer, position: number, matches: Matches, costs: Costs, choices: Choices): void {
  const { bitsToEnd } = choices;
  let best = at(costs.literals, data[position] ?? 0) + at(bitsToEnd, position + 1);

  let length = MIN_LENGTH;
  for (let i = at(matches.starts, position); i < at(matches.starts, position + 1); i++) {
    const longest = Math.min(matches.lengths[i] ?? 0, data.length - position);
    const distance = matches.distances[i] ?? 0;
    const distanceCost = costOfDistance(distance, costs);

    for (; length <= longest; length++) {
      if (length > SHORT_MATCH) length = longest;
      const bits = at(costs.lengths, length - MIN_LENGTH) + distanceCost + at(bitsToEnd, position + length);
      if (bits > best) continue;

      best = bits;
      choices.lengths[position] = length;
      choices.distances[position] = distance;
    }
  }
  bitsToEnd[position] = best;
}

/** Follows the choices from the first position on. */
function chosenTokens(data: Buffer, { lengths, distances }: Choices): readonly Token[] {
  const tokens: Token[] = [];
  for (let position = 0; position < data.length; ) {
    const length = lengths[position] ?? 1;
    tokens.push(length === 1 ? (data[position] ?? 0) : { length, distance: distances[position] ?? 0 });
    position += length;
  }
  return tokens;
}
