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

const NONE: readonly Match[] = [];

/**
 * For each position, the nearest matches of increasing lengths.
 * @param candidates the number of earlier positions to compare
 */
export function findMatches(data: Buffer, candidates: number): readonly (readonly Match[])[] {
  const earlier = earlierPositions(data);
  const all: (readonly Match[])[] = [];
  const lengthAt = (position: number, distance: number, known: number): number => {
    let length = known;
    while (length < MAX_LENGTH && data[position + length] === data[position + length - distance]) length++;
    return length;
  };

  for (let position = 0; position < data.length; position++) {
    const previous = all.at(-1)?.at(-1);
    if (previous && previous.length > GOOD_LENGTH) {
      const { distance, length } = previous;
      all.push([{ length: lengthAt(position, distance, length - 1), distance }]);
      continue;
    }

    let matches = NONE;
    let longest = MIN_LENGTH - 1;
    let candidate = earlier[position] ?? -1;
    for (let left = candidates; left > 0 && candidate >= 0 && position - candidate <= MAX_DISTANCE; left--) {
      const mayBeLonger = data[candidate + longest] === data[position + longest];
      const length = mayBeLonger ? lengthAt(position, position - candidate, 0) : 0;
      if (length > longest) matches = [...matches, { length, distance: position - candidate }];
      longest = Math.max(longest, length);
      candidate = earlier[candidate] ?? -1;
    }
    all.push(matches);
  }
  return all;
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
