/** What the name of a flag, a field or a variable says about its value. `secrecy.ts` draws the conclusions. */

const SECRET_END =
  '(?:password|passwd|passphrase|[_-]pass|[_-]pwd|secret|token|credentials?|url-?header|(?:api|access|secret|private|preshared|account|auth|license|encryption|signing)[-_]?key|key-data)';

/**
 * A regular expression for the name of a secret, to embed in other patterns. It matches `discovery-password` and `clientSecret`,
 * but not `token-auth-file`.
 */
export const SECRET_WORD = String.raw`[\w.-]{0,60}${SECRET_END}`;

/**
 * Creates a test that also tries a name with its words separated: `db_Pass` for `dbPass`. The results are cached, because a large
 * file repeats its names thousands of times.
 */
function matcher(pattern: RegExp): (name: string) => boolean {
  const results = new Map<string, boolean>();
  const matches = (name: string) => pattern.test(name) || pattern.test(name.replace(/([a-z\d])([A-Z])/g, '$1_$2'));
  return (name) => results.getOrInsertComputed(name, matches);
}

/** Matches `dbPass`, `passwords` and `TOKEN_2`, but not `bypass`, `topologyKey` or `secretName`. */
export const isNamedLikeSecret = matcher(
  new RegExp(String.raw`(?:${SECRET_END}|(?:^|[_.-])(?:pass|pwd?|psk))s?[-_]?\d*$`, 'i'),
);

/** Names that secrets have, but other settings too. */
export const mayNameSecret = matcher(
  /(?:^|[_.-])(?:keys?|auth|authorization|secret|token|password|salt|seed|dsn|sas|webhook)(?:$|[_.-])/i,
);

/**
 * Names whose values are not secret, even if they contain a word such as `secret` or `key`: references to secrets, public keys,
 * identifiers and checksums.
 */
export const namesNoSecret = matcher(
  /^existing|pull_?secrets?$|^nopasswd$|^(?:load|import)credential$|pub(?:lic)?[-_]?keys?$|(?:authorized|host|gpg)[-_]?keys?$|(?:^|[_.-])(?:name|ref|(?<!secret[-_])id|uu?id|sha\d*|(?:check|sha\d*)?sum|digest|commit|revision|fingerprint|image|tag|ca|cert|crt|certificate)$/i,
);

/**
 * Whether a field of an API object or a chart may contain only the name of a Secret, or of a key in it: `secret: webhook-cert`.
 */
export const mayNameObject = (name: string): boolean =>
  /(?<!client.?|jwt.?|shared.?)secrets?(?:[-_]?key)?$|credentials?$/i.test(name);

/** Variables of the Go runtime, which profiles set. */
export const GO_RUNTIME = /^GO(?:DEBUG|GC|MAXPROCS|MEMLIMIT)$/;

const PLAIN_VARIABLE =
  /(?:^|_)(?:LOG_?LEVEL|LEVEL|LOG|FORMAT|VERBOSE|VERBOSITY|DEBUG|MODE|ENABLED?|DISABLED?|PORT|TIMEOUT|INTERVAL|SECONDS|RETRIES|LIMIT|SIZE|COUNT|THREADS|WORKERS|DIR|PATH|FILE|NAMESPACE|REGION|ZONE|VERSION|ENV|ENVIRONMENT|TZ|LANG|LC_ALL|NO_PROXY)$/i;

/** Whether an environment variable is known to be harmless, such as `LOG_LEVEL`. Any other variable may contain a password. */
export const isPlainVariableName = (name: string): boolean =>
  GO_RUNTIME.test(name) || (PLAIN_VARIABLE.test(name) && !/pass|secret|token|key|cred|auth/i.test(name));

const namesCredentials = matcher(/(?:^|[_.-])(?:key|kube_?config|(?:token|basic)-auth|(?:cloud|webhook)[-_]config)$/i);

/** Whether the path in this flag, field or variable leads to credentials: `token-auth-file`, `RESTIC_PASSWORD_FILE`, `kubeconfig`. */
export function namesCredentialFile(name: string): boolean {
  const subject = name.replace(/[-_]?(?:file|path)$/i, '');
  return (namesCredentials(subject) || isNamedLikeSecret(subject)) && !namesNoSecret(subject);
}
