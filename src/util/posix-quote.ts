// zsh expands a leading =
const PLAIN = /^[\w@%+:,./-][\w@%+=:,./-]*$/;

/**
 * Quotes a word for any login shell. Backslashes are outside of the quotes, because fish interprets some of them inside.
 */
export function posixQuoted(word: string): string {
  return PLAIN.test(word) ? word : `'${word.replace(/['\\]/g, "'\\$&'")}'`;
}

/** Quotes a word in a command that is shown to the user; a leading `~/` keeps its meaning. */
export function shellQuoted(word: string): string {
  if (word === '~/') return word;
  if (word.startsWith('~/')) return `~/${posixQuoted(word.slice(2))}`;
  return posixQuoted(word);
}
