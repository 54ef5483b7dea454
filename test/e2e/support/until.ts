/** Calls a function every half second until it returns a value. @throws Error with the description after `seconds` */
export async function until<T>(what: string, look: () => Promise<T | undefined>, seconds = 180): Promise<T> {
  const end = performance.now() + seconds * 1000;
  let last: unknown;
  for (;;) {
    try {
      const found = await look();
      if (found !== undefined) return found;
    } catch (error) {
      last = error;
    }
    if (performance.now() > end) throw new Error(`timed out after ${seconds} s: ${what}`, { cause: last });
    await new Promise((resolve) => setTimeout(resolve, 500));
  }
}
