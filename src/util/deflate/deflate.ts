import { type Block, blockOf, type Coded, codedDistance, codedLength, type Token, writeBlock } from './block.ts';
import type { CodeLengths, WriteBits } from './huffman.ts';
import { findMatches, type Match, MIN_LENGTH } from './matches.ts';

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
    writeBlock(smallestBlock(data.subarray(from, to), matches.slice(from, to), effort.rounds), to === undefined, write);
  }
  if (pendingBits) bytes.push(pending);
  return Buffer.from(bytes);
}

/** The best tokens depend on the Huffman codes and vice versa, so this starts with guessed codes and refines them in each round. */
function smallestBlock(data: Buffer, matches: readonly (readonly Match[])[], rounds: number): Block {
  // a block of only literals can be the smallest: base64 of compressed data has no useful repetitions
  const withoutMatches = blockOf([...data]);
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

const costOf = (code: CodeLengths, { symbol, bits }: Coded): number => (code[symbol] || UNUSED_BITS) + bits;

/** Finds the cheapest way from each position to the end, beginning with the last position. */
function cheapestTokens(data: Buffer, matches: readonly (readonly Match[])[], codes: Codes): readonly Token[] {
  const lengthCosts = Array.from({ length: 256 }, (_, i) => costOf(codes.literals, codedLength(MIN_LENGTH + i)));
  const bitsToEnd = new Int32Array(data.length + 1);
  const lengths = new Uint16Array(data.length).fill(1);
  const distances = new Uint16Array(data.length);

  /** Chooses a match at a position, if one of these lengths is at least as cheap as the best choice so far. */
  function tryLengths(position: number, distance: number, shortest: number, longest: number): void {
    const distanceCost = costOf(codes.distances, codedDistance(distance));
    for (let length = shortest; length <= longest; length++) {
      if (length > SHORT_MATCH) length = longest;
      const bits = (lengthCosts[length - MIN_LENGTH] ?? 0) + distanceCost + (bitsToEnd[position + length] ?? 0);
      if (bits > (bitsToEnd[position] ?? 0)) continue;

      bitsToEnd[position] = bits;
      lengths[position] = length;
      distances[position] = distance;
    }
  }

  for (let position = data.length - 1; position >= 0; position--) {
    const literalCost = codes.literals[data[position] ?? 0] || UNUSED_BITS;
    bitsToEnd[position] = literalCost + (bitsToEnd[position + 1] ?? 0);

    let shortest = MIN_LENGTH;
    for (const match of matches[position] ?? []) {
      const longest = Math.min(match.length, data.length - position);
      tryLengths(position, match.distance, shortest, longest);
      shortest = Math.max(shortest, longest + 1);
    }
  }

  return chosenTokens(data, lengths, distances);
}

/** Follows the choices from the first position on. The length 1 means a literal. */
function chosenTokens(data: Buffer, lengths: Uint16Array, distances: Uint16Array): readonly Token[] {
  const tokens: Token[] = [];
  for (let position = 0; position < data.length; ) {
    const length = lengths[position] ?? 1;
    tokens.push(length === 1 ? (data[position] ?? 0) : { length, distance: distances[position] ?? 0 });
    position += length;
  }
  return tokens;
}
