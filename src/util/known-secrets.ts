/**
 * Finds secrets in texts. `config/secrets.ts` decides what is secret; loading a cluster notes its secrets here, and all output for
 * people, logs and records passes through {@link hideSecrets}.
 */

export const HIDDEN = '[secret]';
/** In a comparison, a secret that replaces another one. */
export const HIDDEN_OTHER = '[another secret]';

/** Shorter texts, such as `eu` or `80`, are everywhere by chance. */
const MIN_LENGTH = 4;
/** Messages cut long values, but not before this many characters. */
const CUT_LENGTH = 16;
/** Keeps a pattern below the limit of the regular expression engine. */
const MAX_LENGTH = 4000;

/** False for texts that output has for other reasons too: `admin`, `kube-system`, `8080`, `/etc/ssl`. */
function isDistinctive(text: string): boolean {
  if (text.length < 6) return false;
  const isLong = text.length >= 12 || /^\d{8,}$/.test(text);
  return isLong || !/^(?:[a-z_./:-]+|[A-Z][a-z]+|[\d.:/]+)$/.test(text);
}

const escaped = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

const inJson = (text: string): string => JSON.stringify(text).slice(1, -1);

/** As the helpers of templates, YAML, JSON, shells and systemd write a text. Its lines may be indented. */
function spellingsOf(secret: string): readonly string[] {
  const quoted = [inJson(secret), secret.replaceAll("'", "''"), secret.replaceAll("'", `'\\''`)];
  const inUnits = [secret, inJson(secret)].map((text) => text.replaceAll('%', '%%'));
  const all = [secret, ...quoted, ...inUnits, ...inUnits.map((text) => text.replaceAll('$', '$$$$'))];
  return [...new Set([...all, ...all.map(inJson)])].map((text) => escaped(text.trim()).replace(/\s*\n\s*/g, '\\s+'));
}

/**
 * `everywhere` matches the distinctive secrets. `asValues` also matches the others, where they are a complete word.
 */
export function secretPatterns(secrets: Iterable<string>) {
  const texts = [...new Set(secrets)]
    .flatMap((text) => text.match(new RegExp(`.{1,${MAX_LENGTH}}`, 'gs')) ?? [])
    .filter((text) => text.trim().length >= MIN_LENGTH && !/^(?:true|false|null)$/.test(text))
    .sort((a, b) => b.length - a.length);
  const distinctive = texts.filter(isDistinctive);
  const anywhere = [
    ...distinctive.flatMap((text) => [...spellingsOf(text), escaped(Buffer.from(text).toString('base64'))]),
    ...distinctive.flatMap((text) =>
      text.length > CUT_LENGTH ? `${escaped(inJson(text.slice(0, CUT_LENGTH)))}.{0,300}?(?=\\.\\.\\.|…)` : [],
    ),
  ];
  const words = texts.filter((text) => !isDistinctive(text)).map(escaped);
  const asValue = words.length ? [`(?<![\\w./-])(?:${words.join('|')})(?![\\w/-]|\\.\\w|: )`] : [];

  // `(?!)` matches nothing
  const patternOf = (parts: readonly string[]) => new RegExp(parts.join('|') || '(?!)', 'gm');
  return { everywhere: patternOf(anywhere), asValues: patternOf([...anywhere, ...asValue]) };
}

export type SecretScope = keyof ReturnType<typeof secretPatterns>;

export const countMatches = (text: string, pattern: RegExp): number => text.match(pattern)?.length ?? 0;

const known = { values: new Set<string>(), all: new Set<string>() };
let patterns: Readonly<Record<keyof typeof known, ReturnType<typeof secretPatterns>>> | undefined;

function knownPatterns() {
  patterns ??= { values: secretPatterns(known.values), all: secretPatterns(known.all) };
  return patterns;
}

/**
 * @param values the secrets that templates can insert
 * @param others secrets that are only hidden
 */
export function noteSecrets(values: readonly string[], others: readonly string[] = []): void {
  const before = known.values.size + known.all.size;
  for (const text of values) known.values.add(text);
  for (const text of [...values, ...others]) known.all.add(text);
  if (known.values.size + known.all.size > before) patterns = undefined;
}

export function forgetSecrets(): void {
  known.values.clear();
  known.all.clear();
  patterns = undefined;
}

export function hideSecrets(
  text: string,
  scope: SecretScope = 'everywhere',
  placeholderOf: (secret: string) => string = () => HIDDEN,
): string {
  return known.all.size ? text.replace(knownPatterns().all[scope], (secret) => placeholderOf(secret)) : text;
}

/** How often a text has one of the secret values. A text with fewer than it was rendered with has earlier ones, which are unknown. */
export const countSecrets = (text: Buffer | string): number =>
  known.values.size ? countMatches(text.toString(), knownPatterns().values.asValues) : 0;
