import { HIDDEN } from '../read/read-yaml.ts';
import { withoutLogin } from './masked.ts';
import { loadUnifiedDiff, type UnifiedDiff } from './unified-diff.ts';

/** For output that is posted in reviews: hides the values of flags and settings that are named like secrets, and passwords in URLs. */

/** Matches `discovery-password` and `clientSecret`, but not `token-auth-file`. */
const NAME = String.raw`[\w.-]{0,60}(?:password|passwd|passphrase|[_-]pass|[_-]pwd|secret|token|credentials?|url-header|(?:api|access|secret)[-_]?key)`;

/** What precedes a secret. It reaches to the end of its line. */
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

const SECRET_FLAG = new RegExp(`(?<![\\w.-])--${NAME}(?=[=:])`, 'i');

const SECRET_NAME = new RegExp(
  String.raw`(?:${NAME}|(?:^|[_.-])(?:pass|pwd?)|(?:private|license|encryption|signing)[-_]?key)s?[-_]?\d*$`,
  'i',
);

/** Matches `dbPass`, `passwords` and `TOKEN_2`, but not `bypass`, `topologyKey` or `secretName`. */
export const isNamedLikeSecret = (name: string): boolean =>
  SECRET_NAME.test(name) || SECRET_NAME.test(name.replace(/([a-z\d])([A-Z])/g, '$1_$2'));

/** @param placeholderOf gets the secret */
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
  return lines.map((line) => (/\/\/\S*@/.test(line) ? hideLogin(line) : line)).join('\n');
}

/** Like `loadUnifiedDiff`. A changed secret is shown as `[another secret]`. */
export async function loadDiffWithoutSecrets(): Promise<UnifiedDiff> {
  const diff = await loadUnifiedDiff();
  return (before, after, names) => {
    const known = new Set<string>();
    const old = replaceSecrets(before, (secret) => {
      known.add(secret);
      return HIDDEN;
    });
    const next = replaceSecrets(after, (secret) => (known.has(secret) || !known.size ? HIDDEN : '[another secret]'));
    return diff(old, next, names);
  };
}

/** The reason for a restart, which may quote the old and the new value of a flag. */
export function reasonWithoutSecrets(reason: string): string {
  const flag = SECRET_FLAG.exec(reason);
  if (flag) return `${reason.slice(0, flag.index)}${flag[0]} changes`;
  return replaceSecrets(reason, () => HIDDEN);
}
