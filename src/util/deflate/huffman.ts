/** The number of bits for each symbol; 0 if it is not used. */
export type CodeLengths = readonly number[];

/** The Huffman code for symbols with these frequencies. It has at least two symbols, because decoders reject incomplete codes. */
export function codeLengths(counts: readonly number[], maxBits: number): CodeLengths {
  const lengths = counts.map(() => 0);
  const leaves = counts.map((count, symbol) => ({ count, symbols: [symbol] })).sort((a, b) => b.count - a.count);
  const trees = leaves.filter(({ count }, i) => count > 0 || i < 2);
  for (;;) {
    const rarest = trees.pop();
    const next = trees.pop();
    if (!rarest || !next) break;

    const joined = { count: rarest.count + next.count, symbols: rarest.symbols.concat(next.symbols) };
    for (const symbol of joined.symbols) lengths[symbol] = (lengths[symbol] ?? 0) + 1;
    const place = trees.findIndex(({ count }) => count <= joined.count);
    trees.splice(place < 0 ? trees.length : place, 0, joined);
  }
  if (Math.max(...lengths) <= maxBits) return lengths;

  // a code is too long: halving the counts evens them out, which makes the tree flatter
  const flatter = counts.map((count) => Math.ceil(count / 2));
  return codeLengths(flatter, maxBits);
}

/** Writes a number with this many bits, the lowest one first. */
export type WriteBits = (value: number, bits: number) => void;

/** Assigns the codes as in RFC 1951 section 3.2.2. */
export function symbolWriter(lengths: CodeLengths, write: WriteBits): (symbol: number) => void {
  const codes = lengths.map(() => 0);
  const longest = Math.max(...lengths);
  let code = 0;
  for (let bits = 1; bits <= longest; bits++) {
    for (let symbol = 0; symbol < lengths.length; symbol++)
      if (lengths[symbol] === bits) codes[symbol] = reversed(code++, bits);
    code *= 2;
  }
  return (symbol) => write(codes[symbol] ?? 0, lengths[symbol] ?? 0);
}

function reversed(code: number, bits: number): number {
  let result = 0;
  for (let bit = 0; bit < bits; bit++) result = (result << 1) | ((code >> bit) & 1);
  return result;
}
