/**
 * Finds given secrets in texts, also if they are quoted, indented, cut off or in base64.
 *
 * One regular expression for thousands of secrets would be too large. So a small one finds the positions where a secret could
 * begin, and only the secrets with those first characters are tried there.
 */

/**
 * `everywhere` finds only secrets that cannot be mistaken for ordinary text (see `isDistinctive`). `asValues` also finds secrets
 * such as `admin`, but only as a complete word.
 */
export type SecretScope = 'everywhere' | 'asValues';

/** Shorter texts, such as `eu` or `80`, are everywhere by chance. */
const MIN_LENGTH = 4;
/** Messages cut long values, but not before this many characters. */
const CUT_LENGTH = 16;
/** Keeps the pattern for one secret below the limit of the regular expression engine. */
const MAX_LENGTH = 4000;

/** False for texts that also appear in output for other reasons: `admin`, `kube-system`, `8080`, `/etc/ssl`. */
function isDistinctive(text: string): boolean {
  if (text.length < 6) return false;
  const isLong = text.length >= 12 || /^\d{8,}$/.test(text);
  return isLong || !/^(?:[a-z_./:-]+|[A-Z][a-z]+|[\d.:/]+)$/.test(text);
}

const inJson = (text: string): string => JSON.stringify(text).slice(1, -1);

/** The ways in which templates, YAML, JSON, shells and systemd escape a text. */
function spellingsOf(secret: string): readonly string[] {
  if (/^[\w+/=.-]+$/.test(secret)) return [secret];

  const quoted = [inJson(secret), secret.replaceAll("'", "''"), secret.replaceAll("'", `'\\''`)];
  const inUnits = [secret, inJson(secret)].map((text) => text.replaceAll('%', '%%'));
  const all = [secret, ...quoted, ...inUnits, ...inUnits.map((text) => text.replaceAll('$', '$$$$'))];
  return [...new Set([...all, ...all.map(inJson)])].map((text) => text.trim());
}

/**
 * One way in which a secret can appear. `complete`: anywhere in a text. `cut`: its beginning, followed by an ellipsis. `word`: a
 * secret that is not distinctive, as a word of its own.
 */
interface Form {
  readonly kind: 'complete' | 'cut' | 'word';
  readonly text: string;
  /** Compiled on first use. */
  pattern?: RegExp;
}

function patternOf({ kind, text }: Form): RegExp {
  // the lines of a text may be indented
  const literal = text
    .split(/\s*\n\s*/)
    .map(RegExp.escape)
    .join('\\s+');
  if (kind === 'cut') return new RegExp(`${literal}.{0,300}?(?=\\.\\.\\.|…)`, 'y');
  return new RegExp(kind === 'word' ? `(?<![\\w./-])${literal}(?![\\w/-]|\\.\\w|: )` : literal, 'y');
}

/** In the order in which they are tried: a long secret can begin with a short one. */
function formsOf(secrets: Iterable<string>): readonly Form[] {
  const texts = [...new Set(secrets)]
    .flatMap((text) => (text.length > MAX_LENGTH ? (text.match(new RegExp(`.{1,${MAX_LENGTH}}`, 'gs')) ?? []) : text))
    .filter((text) => text.trim().length >= MIN_LENGTH && !/^(?:true|false|null)$/.test(text))
    .sort((a, b) => b.length - a.length);
  const distinctive = texts.filter(isDistinctive);

  const complete = distinctive.flatMap((text) => [...spellingsOf(text), Buffer.from(text).toString('base64')]);
  const cut = distinctive.filter(({ length }) => length > CUT_LENGTH).map((text) => inJson(text.slice(0, CUT_LENGTH)));
  const words = texts.filter((text) => !isDistinctive(text));
  return [
    ...complete.map((text): Form => ({ kind: 'complete', text })),
    ...cut.map((text): Form => ({ kind: 'cut', text })),
    ...words.map((text): Form => ({ kind: 'word', text: text.trim() })),
  ];
}

/** The key for looking up a secret: its first characters. It ends at white space, which indentation can change. */
const startOf = (text: string): string => text.slice(0, MIN_LENGTH).split(/\s/)[0] ?? '';

export class SecretSearch {
  readonly #byStart: ReadonlyMap<string, readonly Form[]>;
  /** Matches at each place where a secret could begin, and at few others. */
  readonly #candidates: RegExp;

  constructor(secrets: Iterable<string>) {
    this.#byStart = Map.groupBy(formsOf(secrets), ({ text }) => startOf(text));

    const starts = [...this.#byStart.keys()];
    // One character class for each of the first positions, with the characters that any secret has there. A shorter start is
    // followed by white space; the positions after that are not restricted.
    const classes = Array.from({ length: MIN_LENGTH }, (_, i) => {
      const characters = new Set(starts.map((start) => (start.length > i ? RegExp.escape(start.charAt(i)) : '\\s')));
      return starts.some(({ length }) => length < i) ? '' : `[${[...characters].join('')}]`;
    });
    this.#candidates = new RegExp(classes.join(''), 'g');
  }

  replace(text: string, scope: SecretScope, placeholderOf: (secret: string) => string): string {
    let result = '';
    let end = 0;
    for (const { index, secret } of this.#find(text, scope)) {
      result += text.slice(end, index) + placeholderOf(secret);
      end = index + secret.length;
    }
    return result + text.slice(end);
  }

  count(text: string, scope: SecretScope): number {
    return [...this.#find(text, scope)].length;
  }

  *#find(text: string, scope: SecretScope) {
    for (let from = 0; ;) {
      this.#candidates.lastIndex = from;
      const index = this.#candidates.exec(text)?.index;
      if (index === undefined) return;

      const secret = this.#secretAt(text, index, scope);
      if (secret) yield { index, secret };
      from = index + (secret?.length ?? 1);
    }
  }

  #secretAt(text: string, index: number, scope: SecretScope): string | undefined {
    for (const form of this.#byStart.get(startOf(text.slice(index, index + MIN_LENGTH))) ?? []) {
      if (form.kind === 'word' && scope === 'everywhere') continue;

      form.pattern ??= patternOf(form);
      form.pattern.lastIndex = index;
      const [secret] = form.pattern.exec(text) ?? [];
      if (secret) return secret;
    }
    return undefined;
  }
}
