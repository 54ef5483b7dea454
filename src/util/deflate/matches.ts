/** A repetition of earlier bytes. */
export interface Match {
  readonly length: number;
  readonly distance: number;
}

export const MIN_LENGTH = 3;
const MAX_LENGTH = 258;
const MAX_DISTANCE = 32_768;

/** Within a match that is longer than this, the match is continued without a search, which would rarely find a better one. */
const GOOD_LENGTH = 128;

/** The matches of all positions. Arrays of numbers are faster than an object for each match. */
export interface Matches {
  /** Those of a position have the indexes from `starts[position]` to before `starts[position + 1]`. */
  readonly starts: Int32Array;
  readonly lengths: readonly number[];
  readonly distances: readonly number[];
}

/**
 * For each position, the nearest matches of increasing lengths.
 * @param candidates the number of earlier positions to compare
 */
export function findMatches(data: Buffer, candidates: number): Matches {
  const earlier = earlierPositions(data);
  const matches = { starts: new Int32Array(data.length + 1), lengths: [], distances: [] };
  for (let position = 0, longest = 0; position < data.length; position++) {
    longest =
      longest > GOOD_LENGTH
        ? continueMatch(data, position, matches)
        : searchMatches(data, position, earlier, candidates, matches);
    matches.starts[position + 1] = matches.lengths.length;
  }
  return matches;
}

interface Found {
  readonly lengths: number[];
  readonly distances: number[];
}

/** Adds the last match again for the next position. @returns its length there */
function continueMatch(data: Buffer, position: number, { lengths, distances }: Found): number {
  const distance = distances.at(-1) ?? 0;
  const length = lengthAt(data, position, distance, (lengths.at(-1) ?? 0) - 1);
  lengths.push(length);
  distances.push(distance);
  return length;
}

/** Adds the matches of a position. @returns the greatest length */
function searchMatches(data: Buffer, position: number, earlier: Int32Array, candidates: number, found: Found): number {
  const first = Math.max(0, position - MAX_DISTANCE);
  let longest = MIN_LENGTH - 1;
  let candidate = earlier[position] ?? -1;
  for (let left = candidates; left > 0 && candidate >= first && position + longest < data.length; left--) {
    const mayBeLonger = data[candidate + longest] === data[position + longest];
    const length = mayBeLonger ? lengthAt(data, position, position - candidate, MIN_LENGTH) : 0;
    if (length > longest) {
      longest = length;
      found.lengths.push(length);
      found.distances.push(position - candidate);
    }
    candidate = earlier[candidate] ?? -1;
  }
  return longest;
}

/** @param known so many bytes are known to be equal */
function lengthAt(data: Buffer, position: number, distance: number, known: number): number {
  const most = Math.min(MAX_LENGTH, data.length - position);
  let length = known;
  while (length < most && data[position + length] === data[position + length - distance]) length++;
  return length;
}

/** For each position, the last one that begins with the same three bytes, or -1. */
function earlierPositions(data: Buffer): Int32Array {
  const earlier = new Int32Array(data.length).fill(-1);
  const last = new Map<number, number>();
  for (let position = 0; position + MIN_LENGTH <= data.length; position++) {
    const bytes = data.readUIntBE(position, MIN_LENGTH);
    earlier[position] = last.get(bytes) ?? -1;
    last.set(bytes, position);
  }
  return earlier;
}
