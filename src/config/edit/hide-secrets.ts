import { countSecrets, HIDDEN, HIDDEN_OTHER, hideSecrets } from '../../util/known-secrets.ts';
import { SecretSearch } from '../../util/secret-search.ts';
import { SECRET_WORD as NAME } from '../secrecy/names.ts';
import { secretsInText } from '../secrecy/secrecy.ts';
import { maskedTexts, withoutLogin } from './masked.ts';

/** Hides secrets in the texts of files: those that `secrecy/` finds, known ones, and the rest of a line after a secret name. */

/**
 * The texts that announce a secret. The rest of the line is then hidden, unless it is `true`, `false`, or starts a YAML block.
 */
const BEFORE_SECRET = [
  // `--token=…`, `password = …`, `token: …`
  String.raw`${NAME}["']?[ \t]{0,20}[=:][ \t]*`,
  // the next argument, on the same line or as the next item of a list
  String.raw`--${NAME}(?:"?\n[ \t]*- | +)(?!"?--)`,
  // a flag in the configuration of kubeadm
  String.raw`name: "?${NAME}"?\n[ \t]*value: `,
  // keepalived.conf, .netrc and HAProxy
  String.raw`\b(?:auth_pass|password|stats auth) +(?![=:])`,
];
const SECRET = new RegExp(String.raw`(?<![\w.-])(${BEFORE_SECRET.join('|')})(?!(?:true|false|[|>]-?)"?$)(\S.*)`, 'gim');

const SECRET_FLAG = new RegExp(`(?<![\\w.-])--${NAME}$`, 'i');

/** @param name with its dashes, and optionally the name of its container: `app: --token` */
export const isSecretFlag = (name: string): boolean => SECRET_FLAG.test(name);

/**
 * Hides three things: the rest of a line after a secret name, passwords in URLs, and the values that `secrecy/` finds in the
 * text.
 * @param placeholderOf returns the text that is shown instead of a secret
 */
function replaceSecrets(text: string, placeholderOf: (secret: string) => string): string {
  const lines = text
    .replace(SECRET, (_, before: string, secret: string) => {
      // the text must remain valid YAML, so a quoted argument keeps its last quote
      const closesQuote = secret.endsWith('"') && !secret.startsWith('"');
      return `${before}${placeholderOf(secret)}${closesQuote ? '"' : ''}`;
    })
    .split('\n');
  const hideLogin = (line: string) => {
    const hidden = withoutLogin(line);
    return hidden === line ? line : hidden.replace(HIDDEN, placeholderOf(line.slice(hidden.indexOf(HIDDEN))));
  };
  const rest = lines.map((line) => (/\/\/\S*@/.test(line) ? hideLogin(line) : line)).join('\n');

  const found = secretsInText(text, true);
  return found.length ? new SecretSearch(found).replace(rest, 'asValues', placeholderOf) : rest;
}

export const settingWithoutSecrets = (text: string): string => replaceSecrets(text, () => HIDDEN);

/** The start of a line up to its value: `  - --dsn=`. */
const KEY = /^\s*(?:- )?["']?[\w.-]+["']?\s*[:=]\s*/;

/**
 * Hides the secrets in two texts that will be compared. A changed secret is shown as `[another secret]`.
 * @returns undefined if a text that may contain secrets cannot be parsed
 */
export function textsWithoutSecrets(before: string, after: string): readonly [string, string] | undefined {
  const masked = maskedTexts(before, after);
  if (!masked) return undefined;

  // the secrets that were hidden in the old text
  const known = new Set<string>();
  const hide = (text: string, placeholderOf: (secret: string) => string) =>
    hideSecrets(replaceSecrets(text, placeholderOf), 'asValues', placeholderOf);
  const old = hide(masked[0], (secret) => {
    known.add(secret);
    return HIDDEN;
  });
  // If the old text has fewer of the cluster's current secrets than the new one, it may have an earlier value of one of them.
  const hasEarlierSecret = before !== '' && countSecrets(before) < countSecrets(after);
  // if the old text had no secret at all, a secret in the new one is not "another" one
  const hadNoSecret = !known.size && !hasEarlierSecret;
  const next = hide(masked[1], (secret) => (known.has(secret) || hadNoSecret ? HIDDEN : HIDDEN_OTHER));
  if (!hasEarlierSecret) return [old, next];

  // The earlier value cannot be recognized, so every line that only the old text has is hidden. Its key is still shown if the new
  // text has the same key.
  const kept = new Set(next.split('\n'));
  const keys = new Set([...kept].map((line) => KEY.exec(line)?.[0]));
  const lines = old.split('\n').map((line) => {
    const key = KEY.exec(line)?.[0];
    return kept.has(line) || !line ? line : `${key && keys.has(key) ? key : ''}${HIDDEN}`;
  });
  return [lines.join('\n'), next];
}

/** Like `settingWithoutSecrets`, but also hides the values that are known to be secrets of this cluster. */
export const lineWithoutSecrets = (line: string): string => hideSecrets(settingWithoutSecrets(line), 'asValues');
