/** Characters that need no quotes, because systemd does not split, expand or unescape them (systemd.syntax(7)). */
export const PLAIN = /^[A-Za-z0-9_@/:.,=+-]+$/;

const ESCAPES: Readonly<Record<string, string>> = { '"': '\\"', '\\': '\\\\', '%': '%%', $: '$$' };

/**
 * Quotes a word of an `ExecStart=` line if needed: `%` (specifiers, systemd.unit(5)) and `$` (environment, systemd.service(5)) are
 * doubled, control characters become C escapes. NUL, which arguments cannot contain, is omitted; the check of flags reports it.
 */
export function systemdWord(text: string): string {
  if (PLAIN.test(text)) return text;
  const body = text
    .replaceAll('\0', '')
    .replace(/["\\%$]|[\u0001-\u001f\u007f]/g, (char) => ESCAPES[char] ?? hexEscape(char));
  return `"${body}"`;
}

export function hexEscape(char: string): string {
  return `\\x${char.charCodeAt(0).toString(16).padStart(2, '0')}`;
}

/** The reverse of {@link systemdWord}. */
export function readSystemdWord(word: string): string {
  const body = /^"(.*)"$/s.exec(word)?.[1] ?? word;
  return body.replace(
    /\\x([0-9a-f]{2})|\\(["\\])|%%|\$\$/g,
    (match, hex: string | undefined, char: string | undefined) => {
      if (hex !== undefined) return String.fromCharCode(Number.parseInt(hex, 16));
      return char ?? match.charAt(0);
    },
  );
}
